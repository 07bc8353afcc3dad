//! Container images for scenarios: optional add-ons, core Cluster API and cert-manager.

use std::path::Path;

use anyhow::Result;
use serde_json::json;
use xtask::{command, progress::Progress, toolchain};

use crate::environment::{Build, Prepared};

/// The name of each image, and the path of the program in upstream's image.
const IMAGES: [(&str, &str); 4] = [
    ("controller", "/controller"),
    ("speaker", "/speaker"),
    ("local-path-provisioner", "/usr/bin/local-path-provisioner"),
    ("kube-network-policies", "/bin/netpol"),
];

/// Builds the missing programs, and adds their images to the registry of the guests.
pub fn prepare(prepared: &Prepared, progress: &Progress) -> Result<()> {
    for (name, path) in IMAGES {
        let program = toolchain::program("add-ons", name, Build::Debug, progress)?;
        add(prepared, name, path, &program)?;
    }
    // The scripts that create and delete a volume use only these programs.
    let programs = [
        "--program=/bin/sh",
        "--program=/bin/mkdir",
        "--program=/bin/rm",
        "--program=/bin/sleep",
    ];
    command::output(prepared.add_image("busybox").args(programs)).map(drop)
}

/// Does the same for the images of other projects that a management cluster runs.
pub fn prepare_management(prepared: &Prepared, progress: &Progress) -> Result<()> {
    let cert_manager = toolchain::program("cert-manager", "cert-manager", Build::Debug, progress)?;
    add(
        prepared,
        "cert-manager-controller",
        "/controller",
        &cert_manager,
    )?;
    add(
        prepared,
        "cluster-api-controller",
        "/manager",
        &prepared.tool("capi-manager"),
    )
}

fn add(prepared: &Prepared, name: &str, path: &str, program: &Path) -> Result<()> {
    let mut add = prepared.add_image(name);
    add.arg(format!("--file={path}={}", program.display()));
    add.arg(format!("--config={}", json!({"Entrypoint": [path]})));
    command::output(&mut add).map(drop)
}
