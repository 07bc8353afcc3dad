//! `basalt-install down`.

use anyhow::{Context, Result, ensure};
use kubectl_basalt::{
    access::{read, sites, terminal},
    orphans::{self, Orphan},
};
use local_cluster::providers::DCS;
use serde::Deserialize;

use crate::{
    adapter::Adapter,
    handover,
    installation::Installation,
    kubernetes::Kubernetes,
    logins::Login,
    protection,
    session::Session,
    share,
    state::{Phase, TestVm},
    test_vm,
    waiting::{self, Goal},
};

pub const KEPT: &str =
    "The VM template, the pushed images, the backup key and the snapshots remain.";

pub async fn run(installation: &Installation, is_confirmed: bool) -> Result<()> {
    let Installation {
        screen,
        cluster,
        settings,
        ..
    } = installation;
    let mut session = Session::new(installation)?;
    session.ensure_no_rescue()?;
    // A folder that replaces a lost one has only the kubeconfig.
    let is_replacement =
        session.state.phase == Phase::Preparing && installation.folder.kubeconfig().exists();
    if session.state.phase == Phase::SelfManaged || is_replacement {
        let own = Kubernetes::own(installation).await.context(
            "`rescue` brings back a cluster that no longer works, and `down --lost` deletes it",
        )?;
        handover::ensure_alone(&own).await?;
        ensure_no_volumes_of_pods(&own).await?;
        session.adopt()?;
    }
    let has_cluster = session.state.phase != Phase::Preparing;
    let name = &cluster.name;
    screen.print(&format!(
        "This deletes the cluster {name} at {}: its VMs, its volumes, and all data on them.",
        settings.site.url
    ));
    ensure!(
        is_confirmed || terminal::confirms(name).await?,
        "not confirmed; nothing was deleted"
    );
    // Only the test VM has no Secret in a management cluster.
    let needs_login = matches!(session.state.test_vm, TestVm::MayExist(_));
    let login = needs_login
        .then(|| Login::at_site(&settings.site))
        .transpose()?;
    session.hide(&login);
    session
        .run(async |session| remove(session, login.as_ref()).await)
        .await?;
    screen.print(&if has_cluster {
        format!("\n{name} is deleted. {KEPT}")
    } else {
        format!(
            "\nThis folder has no cluster, so none was deleted. If it replaces the lost folder of \
             {name},\n`down --lost` finds the VMs that have its addresses."
        )
    });
    Ok(())
}

/// They would remain at the site, with no management cluster that knows them.
async fn ensure_no_volumes_of_pods(own: &Kubernetes<'_>) -> Result<()> {
    for infra in own.list(read::DCS_CLUSTER).await? {
        let count = infra.data["status"]["volumes"]["count"]
            .as_u64()
            .unwrap_or_default();
        ensure!(
            count == 0,
            "the cluster has {count} volumes for pods; delete their claims first, or use \
             `down --lost`, which lists and deletes them too"
        );
    }
    Ok(())
}

async fn remove(session: &mut Session<'_>, login: Option<&Login>) -> Result<()> {
    let installation = session.installation;
    let screen = &installation.screen;
    if let (TestVm::MayExist(settings), Some(login)) = (&session.state.test_vm, login) {
        let adapter = Adapter::new(installation, login);
        screen
            .stage("Deleting the test VM", test_vm::remove(&adapter, settings))
            .await?;
    }
    handover::recover(session).await?;
    if session.state.phase == Phase::SelfManaged {
        // A share that is no longer mounted would stop the deletion halfway.
        share::check(&installation.settings.share.directory, &[])?;
        let own = Kubernetes::own(installation).await?;
        screen
            .stage(
                "Moving the objects to a temporary management cluster",
                handover::move_out(session, &own),
            )
            .await?;
    }
    if session.state.phase != Phase::Preparing {
        screen
            .stage("Deleting the cluster", delete(session))
            .await?;
        screen
            .stage("Searching the site for remains", search_remains(session))
            .await?;
    }
    session.reset().await
}

async fn delete(session: &mut Session<'_>) -> Result<()> {
    let temporary = session.active_temporary().await?;
    handover::ensure_alone(&temporary).await?;
    session.enter(Phase::Deleting)?;
    protection::remove(&temporary).await?;
    let name = &session.installation.cluster.name;
    temporary
        .kubectl(
            &[
                "delete",
                "clusters.cluster.x-k8s.io",
                name,
                "--ignore-not-found",
                "--wait=false",
            ],
            None,
        )
        .await?;
    session
        .temporary()
        .await?
        .while_running(waiting::until(&temporary, Goal::Deleted))
        .await?;
    temporary
        .kubectl(&["delete", "dcsiphostnamepools", "--all"], None)
        .await
}

/// Fails if a VM or volume with the mark of the temporary cluster is left.
async fn search_remains(session: &mut Session<'_>) -> Result<()> {
    #[derive(Deserialize)]
    struct Remains {
        findings: Vec<Orphan>,
    }

    let installation = session.installation;
    let temporary = session.active_temporary().await?;
    let cluster = &installation.cluster;
    let login = orphans::Login::new(
        cluster.identity().map(str::to_owned),
        &cluster.namespace,
        cluster.credentials_secret(),
    );
    let secret = sites::credentials(&temporary.client, DCS.namespace, &login).await?;
    let (objects, _) = sites::compared_objects(&temporary.client, None).await?;
    let remains: Remains = Adapter {
        installation,
        secret,
    }
    .read("orphans", &objects)
    .await?;
    // Others can belong to another management cluster.
    let marked = remains.findings.iter().filter(|found| found.marked);
    let left: String = marked
        .map(|found| format!("\n  - {} {}", found.kind, found.name))
        .collect();
    ensure!(
        left.is_empty(),
        "the provider was asked to keep the following; delete it at the site:{left}"
    );
    Ok(())
}
