//! `basalt-install up`.

use anyhow::{Result, ensure};
use k8s_openapi::api::core::v1::Secret;
use kube::{
    Api,
    api::{DeleteParams, ListParams},
};

use crate::{
    adapter::Adapter,
    checks::Checks,
    configuration::shell_word,
    folder::{self, CLUSTER_FILE, SITE_FILE},
    handover, import,
    installation::Installation,
    kubeconfig,
    kubernetes::Kubernetes,
    logins::Logins,
    node_image, pod_network, production, protection, providers, report,
    session::Session,
    state::{Origin, Phase},
    store::Store,
    test_vm,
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
    session.ensure_no_rescue()?;
    let phase = session.state.phase;
    if phase == Phase::SelfManaged && !Logins::can_ask() {
        return session.run(renew_only).await;
    }
    if let (Phase::Creating | Phase::MovingIn, Some(origin)) = (phase, &session.state.origin) {
        ensure_same(origin, &installation.origin())?;
    }
    let logins = Logins::ask(settings)?.with_pull_user(settings.registry.pull_user.as_deref())?;
    let store = Store::ask(installation)?;
    session.hide(logins.all().chain(&store.login));
    let work = async |session: &mut Session<'_>| {
        handover::recover(session).await?;
        ensure!(
            session.state.phase != Phase::Deleting,
            "`down` has begun to delete the cluster; run it again first"
        );
        // This folder may replace a lost one.
        if phase == Phase::Preparing
            && let Ok(own) = kubeconfig::connect(&store).await
            && own.cluster().await?.is_some()
        {
            session.adopt()?;
        }
        if session.state.phase == Phase::Preparing {
            mention_backups(&store).await;
        }
        prepare(session, &logins, &store).await?;
        if session.state.phase != Phase::SelfManaged {
            install(session, &logins).await?;
        }
        session.erase_temporary().await?;
        production::finish(session, &logins, &store).await
    };
    session.run(work).await?;
    folder::remove(&folder.path.join(report::FILE))?;
    screen.print(&next_steps(installation));
    Ok(())
}

/// The owner of a lost cluster may have taken this command for `rescue`. The checks report a store
/// that cannot be read.
async fn mention_backups(store: &Store<'_>) {
    let Installation {
        cluster, screen, ..
    } = store.installation;
    if let Ok(Some(time)) = store.last_write().await {
        screen.print(&format!(
            "warning: the store has backups of a cluster {}, the last from {time}.\n\
             This command creates an empty cluster, and keeps these backups. If that cluster was \
             yours, and you want it back,\npress Ctrl-C, and run `rescue`.\n",
            cluster.key()
        ));
    }
}

/// Does what a script can do for a finished installation without any password.
async fn renew_only(session: &mut Session<'_>) -> Result<()> {
    let installation = session.installation;
    installation
        .screen
        .print("Without passwords, the kubeconfig is renewed, but no setting is applied.");
    session.erase_temporary().await?;
    let own = Kubernetes::own(installation).await?;
    kubeconfig::save(&own).await?;
    production::wait(&own).await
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

/// The stages that do not change the cluster.
async fn prepare(session: &mut Session<'_>, logins: &Logins, store: &Store<'_>) -> Result<()> {
    let installation = session.installation;
    let Installation {
        screen,
        cluster,
        bundle,
        ..
    } = installation;
    let checked = async {
        let mut checks = Checks::of_import(session, logins).await?;
        checks.add_settings(logins, store).await;
        if session.state.phase != Phase::SelfManaged {
            checks.add_cluster(session, logins, store).await;
        }
        checks.finish()
    };
    let inventory = screen.stage("Checking", checked).await?;
    import::publish_release(installation, logins).await?;
    let adapter = Adapter::new(installation, &logins.site).with_cifs(logins.cifs.as_ref());
    if cluster.vm_template() == Some(&bundle.index.node_image) {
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
            .stage("Trying one VM", test_vm::run(&adapter, &mut session.state))
            .await?;
    }
    Ok(())
}

async fn install(session: &mut Session<'_>, logins: &Logins) -> Result<()> {
    let installation = session.installation;
    let screen = &installation.screen;
    let temporary = session.active_temporary().await?;
    let of_site = production::site_secret(&temporary, logins, &session.state).await?;
    production::apply_logins(&temporary, &of_site, logins).await?;
    session.state.origin = Some(installation.origin());
    session.enter(Phase::Creating)?;
    let created = session.temporary().await?.while_running(create(&temporary));
    let own = screen.stage("Creating the cluster", created).await?;
    screen
        .stage("Checking the pod network", pod_network::check(&own))
        .await?;
    protection::refuse_nfs_volumes(&own).await?;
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
    kubeconfig::save(temporary).await?;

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
1. Copy {folder}/private/backup.key to a safe place. With it and the two files,
   `basalt-install rescue` brings the cluster back from its backups (rescue.md).
2. From now on, change the cluster with its file and kubectl (clusters.md):
    kubectl basalt plan --filename {folder}/cluster.yaml
    kubectl apply --filename {folder}/cluster.yaml"
    )
}
