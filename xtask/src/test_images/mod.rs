//! Container images for the conformance tests of Kubernetes. They have the programs that the tests
//! call, from the source of Kubernetes and from Debian, at the paths of upstream's images.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::Result;
use serde_json::{Value, json};
use xtask::{command, paths, progress::Progress, toolchain};

use crate::environment::Prepared;

const SUITE: &str = "bookworm";
const PACKAGES: &str = "busybox,bind9-dnsutils,curl,netcat-openbsd,nginx";
/// Programs of the image `agnhost`. `PATH` has them before those of busybox.
const TOOLS: [&str; 7] = [
    "/bin/bash",
    "/usr/bin/curl",
    "/usr/bin/dd",
    "/usr/bin/dig",
    "/usr/bin/getent",
    "/usr/bin/nc",
    "/usr/bin/nslookup",
];

/// Builds the tests and what is missing for their images, and adds the images to the registry of
/// the guests.
pub fn prepare(prepared: &Prepared, progress: &Progress) -> Result<()> {
    let programs = toolchain::conformance::programs(progress)?;
    let sources = toolchain::source_of("kubernetes")?.join("test/images");
    let debian = debian_root(progress)?;
    let stage = progress.stage("images of the conformance tests");
    let applets = command::output(
        Command::new("chroot")
            .arg(&debian)
            .args(["busybox", "--list"]),
    )?;
    let add = |name: &str, config: Value, content: &[String]| {
        let mut add = prepared.add_image(name);
        add.arg(format!("--config={config}"))
            .arg("--root")
            .arg(&debian)
            .arg("--program=/bin/busybox");
        let links = applets.lines().filter(|applet| *applet != "busybox");
        command::run(
            add.args(links.map(|applet| format!("--link=/bin/{applet}=busybox")))
                .args(content),
            &stage,
        )
    };
    let file = |dir: &Path, name: &str| format!("--file={name}={}", dir.join(name).display());
    // Tests expect `sh` to pass on variables such as `data-1`, which that of Debian's busybox
    // drops. Others expect the messages of busybox from `/bin/sh`.
    let shell = ["--program=/bin/bash", "--link=/usr/bin/sh=/bin/bash"].map(str::to_owned);
    add("busybox", json!({"Cmd": ["sh"]}), &shell)?;

    let mut agnhost = vec![
        file(&programs, "agnhost"),
        "--link=agnhost-2=agnhost".to_owned(),
    ];
    agnhost.extend(
        ["localhost.crt", "localhost.key"].map(|name| file(&sources.join("agnhost/porter"), name)),
    );
    agnhost.extend(TOOLS.map(|program| format!("--program={program}")));
    add(
        "agnhost",
        json!({"Entrypoint": ["/agnhost"], "Cmd": ["pause"]}),
        &agnhost,
    )?;
    // With the same layer, nodes need not pull another.
    add("glibc-dns-testing", json!({"Cmd": ["bash"]}), &agnhost)?;
    let nautilus = [
        file(&programs, "agnhost"),
        file(&sources.join("nautilus/html"), "data.json"),
    ];
    add(
        "nautilus",
        json!({"Entrypoint": ["/agnhost"], "Cmd": ["test-webserver"]}),
        &nautilus,
    )?;

    let settings = file(
        &paths::workspace().join("xtask/src/test_images"),
        "nginx.conf",
    );
    let nginx = [settings, "--program=/usr/sbin/nginx".to_owned()];
    add(
        "nginx",
        json!({"Cmd": ["nginx", "-c", "/nginx.conf"]}),
        &nginx,
    )?;
    let nnp = format!(
        "--setuid-file=/usr/local/bin/nnp={}",
        programs.join("nnp").display()
    );
    add("nonewprivs", json!({"Cmd": ["nnp"]}), &[nnp])?;
    add(
        "sample-apiserver",
        json!({"Entrypoint": ["/sample-apiserver"]}),
        &[file(&programs, "sample-apiserver")],
    )?;
    stage.done("");
    Ok(())
}

/// Returns a root file system with [`PACKAGES`]. Creates it if it is not in the cache.
fn debian_root(progress: &Progress) -> Result<PathBuf> {
    let root = paths::cache().join(format!("{SUITE}-{}", PACKAGES.replace(',', "-")));
    if root.is_dir() {
        return Ok(root);
    }
    let part = root.with_extension("part");
    paths::remove_directory(&part)?;
    let stage = progress.stage("Debian for the conformance tests");
    // An interrupted installation leaves mounts in the target.
    let mut create = Command::new("unshare");
    create.args([
        "--mount",
        "mmdebstrap",
        "--variant=minbase",
        &format!("--include={PACKAGES}"),
        SUITE,
    ]);
    command::run(create.arg(&part), &stage)?;
    fs::rename(&part, &root)?;
    stage.done("");
    Ok(root)
}
