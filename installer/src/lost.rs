//! `basalt-install down --lost`: deletes a cluster by its marks at the site.

use std::fs;

use anyhow::{Result, ensure};
use futures::future::join_all;
use kubectl_basalt::access::terminal;

use crate::{
    adapter::Adapter,
    down::KEPT,
    folder,
    installation::Installation,
    logins::Login,
    ownership::Evidence,
    probe::{Port, Ports},
    session::Session,
    state::Phase,
    store::Store,
    vms::{self, Action, Item, Listing},
};

pub async fn run(installation: &Installation, is_confirmed: bool) -> Result<()> {
    let Installation {
        screen,
        cluster,
        settings,
        ..
    } = installation;
    let mut session = Session::new(installation)?;
    let login = Login::at_site(&settings.site)?;
    session.hide([&login]);
    let adapter = Adapter::new(installation, &login);
    let listing = Listing::read(&adapter).await?;
    let key = cluster.key();
    let manager = match session.state.management_id.clone() {
        Some(known) => known,
        None => find_manager(&session, &listing).await?,
    };
    screen.print(&preview(&listing, &key, &manager));
    if let Some(answering) = answering_vm(installation, &listing, &manager).await {
        screen.print(&format!(
            "  WARNING   the API server on {answering} answers, so the cluster may be intact; \
             `rescue` examines it"
        ));
    }
    ensure!(
        is_confirmed || terminal::confirms(&cluster.name).await?,
        "not confirmed; nothing was deleted"
    );
    let own = |listing: Listing| -> Vec<Item> {
        let all = listing.vms.into_iter().chain(listing.volumes);
        all.filter(|item| item.is_of(&key, &manager)).collect()
    };
    let items = own(listing);
    let urns: Vec<_> = items.iter().map(|item| item.urn.clone()).collect();
    let work = async |session: &mut Session<'_>| {
        // The next run would not know the names of deleted VMs.
        remove_boot_media(installation, &items)?;
        screen
            .stage("Deleting", vms::change(&adapter, Action::Delete, &urns))
            .await?;
        let left = own(Listing::read(&adapter).await?);
        ensure!(
            left.is_empty(),
            "the site still has {} VMs or volumes of the cluster",
            left.len()
        );
        session.reset().await
    };
    session.run(work).await?;
    screen.print(&format!(
        "\n{} VMs and volumes were deleted, and `up` can use the folder again.\n{KEPT}",
        urns.len()
    ));
    Ok(())
}

/// Returns the ID in the marks of this folder's VMs, or one that nothing has. The login of a bucket
/// is only asked for if the addresses prove nothing.
async fn find_manager(session: &Session<'_>, listing: &Listing) -> Result<String> {
    let installation = session.installation;
    let evidence = Evidence {
        file: &installation.cluster,
        stored: &[],
        has_created: session.state.phase != Phase::Preparing,
    };
    let found = match evidence.manager(listing) {
        Err(_) if installation.folder.backup_key().exists() => {
            let stored = &Store::ask(installation)?.objects().await;
            Evidence { stored, ..evidence }.manager(listing)
        }
        found => found,
    };
    Ok(found?.unwrap_or_default())
}

/// Returns the name of a VM that is to be deleted, and whose API server accepts connections.
async fn answering_vm(
    installation: &Installation,
    listing: &Listing,
    manager: &str,
) -> Option<String> {
    let file = &installation.cluster;
    let ask = async |vm: &Item| {
        let ports = Ports::of(file.address_of_vm(&vm.name)?.into()).await;
        (ports.api_server == Port::Open).then(|| vm.name.clone())
    };
    let own = listing
        .vms
        .iter()
        .filter(|vm| vm.is_of(&file.key(), manager));
    join_all(own.map(ask)).await.into_iter().flatten().next()
}

fn preview(listing: &Listing, cluster: &str, manager: &str) -> String {
    let mut lines = vec![format!("Give up the cluster {cluster}:")];
    for (kind, items) in [("VM", &listing.vms), ("volume", &listing.volumes)] {
        for item in items {
            let name = &item.name;
            if item.is_of(cluster, manager) {
                lines.push(format!("DELETED   the {kind} {name}, with all data"));
            } else if item
                .mark
                .as_ref()
                .is_some_and(|mark| mark.cluster == cluster)
            {
                lines.push(format!(
                    "KEPT      the {kind} {name} of another management cluster"
                ));
            }
        }
    }
    lines.push("DELETED   the kubeconfig and the state in the folder".to_owned());
    for other in listing
        .clusters_of(manager)
        .iter()
        .filter(|other| *other != cluster)
    {
        lines.push(format!(
            "UNMANAGED the cluster {other}, which keeps its VMs"
        ));
    }
    lines.join("\n  ")
}

/// A machine that has not joined still has a file with keys on the share.
fn remove_boot_media(installation: &Installation, items: &[Item]) -> Result<()> {
    for file in fs::read_dir(&installation.settings.share.directory)? {
        let file = file?;
        let name = file.file_name().to_string_lossy().replacen('_', "/", 1);
        if let Some((machine, _)) = name
            .strip_suffix(".iso")
            .and_then(|name| name.rsplit_once('-'))
            && items
                .iter()
                .flat_map(|item| &item.mark)
                .any(|mark| mark.resource == machine)
        {
            folder::remove(&file.path())?;
        }
    }
    Ok(())
}
