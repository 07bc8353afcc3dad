//! Prints the reference pages of the manual, which are generated from the code of all programs, as
//! JSON: their texts by file name. `cargo xtask gen` writes them to `docs/reference`.

mod class;
mod events;
mod fields;
mod flags;
mod markdown;
mod metrics;

/// The command line of `kubectl basalt`, which is not part of its library.
#[path = "../../../kubectl-basalt/src/arguments.rs"]
#[allow(dead_code)]
mod kubectl_basalt_arguments;

/// The same for the installer.
#[path = "../../../installer/src/arguments.rs"]
#[allow(dead_code)]
mod installer_arguments;

use std::{collections::BTreeMap, error::Error};

use clap::CommandFactory;
use kubectl_basalt::registry::Registry;

fn main() -> Result<(), Box<dyn Error>> {
    let mut fields = fields::Reference::default();
    let mut pages = BTreeMap::new();
    for (file, provider, definitions) in [
        (
            "bootstrap-kubeadm.md",
            "the kubeadm bootstrap provider",
            bootstrap_kubeadm::api::crds::definitions(),
        ),
        (
            "control-plane-kubeadm.md",
            "the kubeadm control plane provider",
            controlplane_kubeadm::api::crds::definitions(),
        ),
        (
            "infrastructure-dcs.md",
            "the DCS provider",
            dcs_controller::api::crd::definitions(),
        ),
        (
            "backup.md",
            "the backup add-on",
            backup::manifests::definitions(),
        ),
    ] {
        pages.insert(file, fields.page(file, provider, &definitions));
    }
    let managers = [
        bootstrap_kubeadm::Args::command(),
        controlplane_kubeadm::Args::command(),
        dcs_controller::Args::command(),
        backup::Args::command(),
    ];
    let others = [
        dcs_adapter::cli::Cli::command(),
        kubectl_basalt_arguments::Arguments::command(),
        installer_arguments::Arguments::command(),
    ];
    pages.insert("flags.md", flags::page(&managers, &others));
    pages.insert("class.md", class::page(&kubectl_basalt::class::spec()?)?);
    pages.insert("metrics.md", metrics::page());
    pages.insert("events.md", events::page(&Registry::load()?));
    println!("{}", serde_json::to_string(&pages)?);
    Ok(())
}
