//! `basalt-install import`.

use std::env;

use anyhow::Result;

use crate::{
    adapter::Adapter,
    checks::Checks,
    configuration::{self, shell_word},
    installation::Installation,
    logins::Logins,
    node_image,
    registry::Registry,
    session::Session,
};

pub async fn run(installation: &Installation) -> Result<()> {
    let Installation {
        screen,
        folder,
        bundle,
        ..
    } = installation;
    let mut session = Session::new(installation)?;
    let logins = Logins::ask(&installation.settings)?;
    session.hide(logins.all());
    let work = async |session: &mut Session<'_>| {
        let checked = async { Checks::of_import(session, &logins).await?.finish() };
        let inventory = screen.stage("Checking", checked).await?;
        publish_release(installation, &logins).await?;
        let adapter = Adapter::new(installation, &logins.site).with_cifs(logins.cifs.as_ref());
        screen
            .stage(
                "Importing the node image",
                node_image::import(&adapter, &inventory),
            )
            .await
    };
    session.run(work).await?;
    let program = shell_word(env::args_os().next().unwrap_or_default().as_ref());
    let folder = shell_word(&folder.shown);
    screen.print(&format!(
        "
Clusters can now use the VM template {}. To upgrade the providers and the class:
    {program} up {folder}",
        bundle.index.node_image
    ));
    Ok(())
}

/// Pushes the images of the bundle, and then offers its providers to clusterctl.
pub async fn publish_release(installation: &Installation, logins: &Logins) -> Result<()> {
    let screen = &installation.screen;
    let registry = Registry::new(installation, logins.push.as_ref())?;
    screen
        .stage(
            "Pushing the images",
            registry.push_all(|line| screen.detail(line)),
        )
        .await?;
    // clusterctl must not offer a version before the registry has its images.
    configuration::keep(installation)
}
