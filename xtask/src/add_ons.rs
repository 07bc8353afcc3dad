//! Container images for scenarios: optional add-ons, core Cluster API and cert-manager.

use std::path::Path;

use anyhow::Result;
use serde_json::json;
use xtask::{
    command, pins,
    progress::Progress,
    providers::NODE_PLUGIN,
    toolchain::{self, Build},
};

use crate::environment::{self, Prepared};

/// The name of each image, and the path of the program in upstream's image.
const IMAGES: [(&str, &str); 3] = [
    ("controller", "/controller"),
    ("speaker", "/speaker"),
    ("local-path-provisioner", "/usr/bin/local-path-provisioner"),
];

/// The user of upstream's images for a management cluster.
const NOT_ROOT: &str = "65532";

/// Builds the missing programs, and adds their images to the registry of the guests.
pub fn prepare(prepared: &Prepared, progress: &Progress) -> Result<()> {
    for (name, path) in IMAGES {
        let program = toolchain::program("add-ons", name, Build::Debug, progress)?;
        add(prepared, name, &[path], "", &program)?;
    }
    network_policies(prepared, progress)?;
    // The scripts that create and delete a volume use only these programs.
    let programs = [
        "--program=/bin/sh",
        "--program=/bin/mkdir",
        "--program=/bin/rm",
        "--program=/bin/sleep",
    ];
    command::output(prepared.add_image("busybox").args(programs)).map(drop)
}

/// Adds each version under its own tag, because a scenario upgrades between them.
fn network_policies(prepared: &Prepared, progress: &Progress) -> Result<()> {
    const NAME: &str = "kube-network-policies";
    let pins = pins::list()?;
    for pin in pins.iter().filter(|pin| pin.name.starts_with(NAME)) {
        let program = toolchain::program(&pin.folders[0], NAME, Build::Debug, progress)?;
        let file = format!("--file=/bin/netpol={}", program.display());
        let mut add = prepared.add_image(NAME);
        command::output(add.args(["--tag", &pin.version, &file]))?;
    }
    Ok(())
}

/// Does the same for the other images of a bundle.
pub fn prepare_management(prepared: &Prepared, progress: &Progress) -> Result<()> {
    let cert_manager = toolchain::program("cert-manager", "cert-manager", Build::Debug, progress)?;
    for role in ["controller", "cainjector", "webhook", "acmesolver"] {
        let name = format!("cert-manager-{role}");
        add(
            prepared,
            &name,
            &["/cert-manager", role],
            NOT_ROOT,
            &cert_manager,
        )?;
    }
    let name = "metrics-server";
    let metrics = toolchain::program(name, name, Build::Debug, progress)?;
    add(prepared, name, &["/metrics-server"], NOT_ROOT, &metrics)?;
    let core = prepared.tool("capi-manager");
    add(
        prepared,
        "cluster-api-controller",
        &["/manager"],
        NOT_ROOT,
        &core,
    )
}

/// Does the same for the node plugin, and for a pod that writes to a volume.
pub fn prepare_volumes(prepared: &Prepared, progress: &Progress) -> Result<()> {
    environment::build_products("node plugin", &[NODE_PLUGIN], progress)?;
    let plugin = environment::binaries().join(NODE_PLUGIN);
    let config = format!(
        "--config={}",
        json!({"Entrypoint": [plugin], "User": NOT_ROOT})
    );
    let mut add = prepared.add_image(NODE_PLUGIN);
    command::output(add.args([&config, "--root=/", "--program"]).arg(plugin))?;
    let programs =
        ["sh", "cat", "dd", "sleep", "sync", "wc"].map(|name| format!("--program=/bin/{name}"));
    command::output(prepared.add_image("records").args(programs)).map(drop)
}

/// Does the same for Velero and its plugin, with the paths of upstream's images.
pub fn prepare_velero(prepared: &Prepared, progress: &Progress) -> Result<()> {
    let file = |folder: &str, name: &str| {
        let program = toolchain::program("velero", name, Build::Debug, progress)?;
        anyhow::Ok(format!("--file={folder}/{name}={}", program.display()))
    };
    // The image has no other directory that its user can write to.
    let config = json!({"User": NOT_ROOT, "Env": ["HOME=/tmp"]});
    let mut velero = prepared.add_image("velero");
    velero.args([file("", "velero")?, file("", "velero-restore-helper")?]);
    command::output(velero.arg(format!("--config={config}")))?;

    let name = "velero-plugin-for-aws";
    let copy = [
        "/bin/cp-plugin",
        &format!("/plugins/{name}"),
        &format!("/target/{name}"),
    ];
    let config = json!({"User": NOT_ROOT, "Entrypoint": copy});
    let mut plugin = prepared.add_image(name);
    plugin.args([file("/bin", "cp-plugin")?, file("/plugins", name)?]);
    command::output(plugin.arg(format!("--config={config}"))).map(drop)
}

/// Adds an image with one program. The entry point begins with its path there.
fn add(
    prepared: &Prepared,
    name: &str,
    entry_point: &[&str],
    user: &str,
    program: &Path,
) -> Result<()> {
    let mut add = prepared.add_image(name);
    add.arg(format!("--file={}={}", entry_point[0], program.display()));
    let config = json!({"Entrypoint": entry_point, "User": user});
    command::output(add.arg(format!("--config={config}"))).map(drop)
}
