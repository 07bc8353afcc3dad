//! Makes a VM template of the node image.

use anyhow::{Result, anyhow};
use kubectl_basalt::inventory::Inventory;

use crate::{
    adapter::{Adapter, flags, record_flag},
    installation::Installation,
    share,
    site_file::Way,
};

const ADVICE: &str = "\
Next, one of these:
  - If the hosts cannot read the share, export it to them, or set share.cifs in site.yaml.
  - If the VM template exists with other settings, delete it at the site.
  - If the site refuses the package, follow \"Make a VM template from the raw disk\" in docs/real-sites.md.";

/// Copies the node image to the share, and lets the site import it.
pub async fn import(adapter: &Adapter<'_>, inventory: &Inventory) -> Result<()> {
    let Installation {
        bundle,
        settings,
        cluster,
        screen,
        ..
    } = adapter.installation;
    let name = &bundle.index.node_image;
    let directory = &settings.share.directory;
    let files = bundle.node_image_files();
    let missing: Vec<_> = files
        .iter()
        .filter(|file| !share::has(directory, file))
        .collect();
    // An import from this share may be unfinished, which only the adapter can find out.
    if !missing.is_empty()
        && inventory
            .vm_templates
            .iter()
            .flatten()
            .any(|found| found == name)
    {
        screen.detail(&format!("the site has {name}"));
        return Ok(());
    }
    for file in missing {
        screen.detail(&format!("copying it to {}", directory.display()));
        share::copy(directory, file).await?;
    }
    let mut arguments = vec![
        "import".to_owned(),
        format!("{}/{name}.ovf", settings.share.address),
    ];
    let through_cifs = Way::Cifs
        .address(&settings.share)
        .map(|address| format!("{address}/{name}.ovf"));
    arguments.extend(flags(&[
        ("other-url", through_cifs.as_deref()),
        (
            "compute-cluster",
            Some(&settings.vm_template.compute_cluster),
        ),
        ("datastore", Some(&settings.vm_template.datastore)),
        ("os-version", settings.vm_template.os_version.as_deref()),
        ("firmware", settings.vm_template.firmware.as_deref()),
        ("port-group", cluster.port_group().as_deref()),
    ]));
    arguments.push(record_flag(adapter.installation, "import"));
    adapter
        .follow(&arguments, |line| screen.detail(line))
        .await
        .map_err(|error| anyhow!("{error:#}\n{ADVICE}"))
}
