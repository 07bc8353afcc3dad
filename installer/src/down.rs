//! `basalt-install down`.

use anyhow::{Result, ensure};
use kubectl_basalt::{
    access::{sites, terminal},
    orphans::Orphan,
};
use serde::Deserialize;

use crate::{
    adapter::Adapter,
    folder, handover,
    installation::Installation,
    kubernetes::Kubernetes,
    logins::Login,
    node_image,
    session::Session,
    share,
    state::{Phase, State, TestVm},
    waiting::{self, Goal},
};

pub async fn run(installation: &Installation, is_confirmed: bool) -> Result<()> {
    let Installation {
        screen,
        cluster,
        settings,
        ..
    } = installation;
    let mut session = Session::new(installation)?;
    if session.state.phase == Phase::SelfManaged {
        handover::ensure_alone(&Kubernetes::own(installation).await?).await?;
    }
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
    screen.print(&format!(
        "\n{name} is deleted. The VM template, its files on the share and the pushed images remain."
    ));
    Ok(())
}

async fn remove(session: &mut Session<'_>, login: Option<&Login>) -> Result<()> {
    let installation = session.installation;
    let Installation { screen, folder, .. } = installation;
    if let (TestVm::MayExist(settings), Some(login)) = (&session.state.test_vm, login) {
        let adapter = Adapter::new(installation, login);
        screen
            .stage(
                "Deleting the test VM",
                node_image::remove_test_vm(&adapter, settings),
            )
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
    session.state = State::default();
    session.state.save(folder)?;
    folder::remove(&folder.kubeconfig())?;
    session.erase_temporary().await
}

async fn delete(session: &mut Session<'_>) -> Result<()> {
    let temporary = session.active_temporary().await?;
    handover::ensure_alone(&temporary).await?;
    session.enter(Phase::Deleting)?;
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
    let secret = temporary
        .secrets()
        .get(installation.cluster.credentials_secret())
        .await?;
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
