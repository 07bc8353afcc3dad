//! `basalt-install up`.

use anyhow::{Context, Result, ensure};
use k8s_openapi::api::core::v1::Secret;
use kube::{
    Api, ResourceExt,
    api::{DeleteParams, ListParams, Patch, PatchParams},
};

use crate::{
    adapter::Adapter,
    checks::Checks,
    configuration::shell_word,
    folder::{self, CLUSTER_FILE, SITE_FILE},
    handover, import,
    installation::Installation,
    kubernetes::Kubernetes,
    logins::Logins,
    node_image, providers, report,
    session::Session,
    state::{Origin, Phase},
    waiting::{self, Goal},
};

pub async fn run(installation: &Installation) -> Result<()> {
    let Installation {
        settings,
        screen,
        folder,
        ..
    } = installation;
    let mut session = Session::new(installation)?;
    let mut logins = None;
    if matches!(
        session.state.phase,
        Phase::Preparing | Phase::Creating | Phase::MovingIn
    ) {
        if let Some(origin) = &session.state.origin {
            ensure_same(origin, &installation.origin())?;
        }
        logins =
            Some(Logins::ask(settings)?.with_pull_user(settings.registry.pull_user.as_deref())?);
    }
    session.hide(logins.iter().flat_map(Logins::all));
    let work = async |session: &mut Session<'_>| {
        handover::recover(session).await?;
        ensure!(
            session.state.phase != Phase::Deleting,
            "`down` has begun to delete the cluster; run it again first"
        );
        if let Some(logins) = &logins
            && session.state.phase != Phase::SelfManaged
        {
            prepare(session, logins).await?;
            install(session, logins).await?;
        }
        session.erase_temporary().await?;
        let own = Kubernetes::own(installation).await?;
        screen
            .stage(
                "Waiting until the cluster manages itself",
                waiting::until(&own, Goal::Done),
            )
            .await
    };
    session.run(work).await?;
    folder::remove(&folder.path.join(report::FILE))?;
    screen.print(&next_steps(installation));
    Ok(())
}

/// clusterctl does not change providers that an earlier run has installed.
fn ensure_same(origin: &Origin, now: &Origin) -> Result<()> {
    ensure!(
        origin.providers == now.providers,
        "continue with the bundle that has {}, or run `down` first",
        origin.providers.join(", ")
    );
    ensure!(
        origin.share == now.share,
        "{SITE_FILE}: continue with the share {}, or run `down` first",
        origin.share
    );
    Ok(())
}

/// The stages before the cluster exists.
async fn prepare(session: &mut Session<'_>, logins: &Logins) -> Result<()> {
    let installation = session.installation;
    let Installation {
        screen,
        cluster,
        bundle,
        ..
    } = installation;
    let checked = async {
        let mut checks = Checks::of_import(session, logins).await?;
        checks.add_cluster(session, logins).await;
        checks.finish()
    };
    let inventory = screen.stage("Checking", checked).await?;
    import::publish_release(installation, logins).await?;
    let adapter = Adapter::new(installation, &logins.site);
    if cluster.vm_template() == Some(&bundle.node_image) {
        screen
            .stage(
                "Importing the node image",
                node_image::import(&adapter, &inventory),
            )
            .await?;
    }
    // Later, a machine may have the address of the test VM.
    if session.state.phase == Phase::Preparing {
        screen
            .stage(
                "Trying one VM",
                node_image::try_vm(&adapter, &mut session.state),
            )
            .await?;
    }
    Ok(())
}

async fn install(session: &mut Session<'_>, logins: &Logins) -> Result<()> {
    let installation = session.installation;
    let Installation {
        screen, cluster, ..
    } = installation;
    let of_site = Adapter::new(installation, &logins.site).secret;
    let of_registry = logins
        .pull
        .as_ref()
        .zip(cluster.registry_login_secret())
        .map(|(login, name)| login.registry_secret(name));
    let temporary = session.active_temporary().await?;
    for secret in [&of_site].into_iter().chain(&of_registry) {
        let parameters = PatchParams::apply("basalt-install").force();
        temporary
            .secrets()
            .patch(&secret.name_any(), &parameters, &Patch::Apply(secret))
            .await?;
    }
    session.state.origin = Some(installation.origin());
    session.enter(Phase::Creating)?;
    let created = session.temporary().await?.while_running(create(&temporary));
    let own = screen.stage("Creating the cluster", created).await?;
    screen
        .stage("Installing the providers", providers::install(&own))
        .await?;
    screen
        .stage(
            "Checking the site and the share from the cluster",
            providers::check_adapter(&own, &of_site),
        )
        .await?;
    screen
        .stage("Moving the objects", handover::move_in(session, &own))
        .await
}

/// Applies the file as the user will later, and returns access to the finished cluster.
async fn create<'a>(temporary: &Kubernetes<'a>) -> Result<Kubernetes<'a>> {
    let installation = temporary.installation;
    temporary
        .kubectl(&["apply", "--filename", CLUSTER_FILE], None)
        .await?;
    waiting::until(temporary, Goal::Done).await?;
    let secret = temporary
        .secrets()
        .get(&format!("{}-kubeconfig", installation.cluster.name))
        .await?;
    let kubeconfig = secret
        .data
        .unwrap_or_default()
        .remove("value")
        .context("the cluster has no kubeconfig")?;
    folder::replace(&installation.folder.kubeconfig(), kubeconfig.0)?;

    // All machines have joined, and their tokens would remain valid for days.
    let own = Kubernetes::own(installation).await?;
    let tokens = ListParams::default().fields("type=bootstrap.kubernetes.io/token");
    Api::<Secret>::namespaced(own.client.clone(), "kube-system")
        .delete_collection(&DeleteParams::default(), &tokens)
        .await?;
    Ok(own)
}

fn next_steps(installation: &Installation) -> String {
    let name = &installation.cluster.name;
    let folder = shell_word(&installation.folder.shown);
    let manual = shell_word(&installation.bundle.root.join("docs"));
    format!(
        "
{name} manages itself, and no longer needs this computer. Keep a copy of the folder {folder}.
{folder}/private/kubeconfig gives full access. To use it, with the programs of the bundle:
    . {folder}/env

Next steps, with their pages in {manual}:
1. Set up backups, because the only copy of the cluster's keys is in the cluster (backup.md):
    clusterctl init --config {folder}/clusterctl.yaml --addon backup
2. From now on, change the cluster with its file and kubectl (clusters.md):
    kubectl basalt plan --filename {folder}/cluster.yaml
    kubectl apply --filename {folder}/cluster.yaml"
    )
}
