//! Static binaries that do not depend on where and when they are built.

use std::{env, path::PathBuf, process::Command};

use anyhow::{Context, Result, bail};
use clap::ValueEnum;
use xtask::{
    command, packages, paths,
    progress::Progress,
    providers::{self, INSTALLER, RELEASED},
};

/// Processor architecture of a binary.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Architecture {
    /// 64-bit x86
    Amd64,
    /// 64-bit Arm
    Arm64,
}

impl Architecture {
    /// Returns the name in image manifests.
    pub fn go_name(self) -> &'static str {
        match self {
            Self::Amd64 => "amd64",
            Self::Arm64 => "arm64",
        }
    }

    fn target(self) -> &'static str {
        match self {
            Self::Amd64 => "x86_64-unknown-linux-gnu",
            Self::Arm64 => "aarch64-unknown-linux-gnu",
        }
    }

    /// Returns whether this machine has the architecture.
    pub fn is_native(self) -> bool {
        self.target().starts_with(env::consts::ARCH)
    }

    /// Returns the architecture of this machine.
    pub fn native() -> Result<Self> {
        let mut all = Self::value_variants().iter().copied();
        all.find(|architecture| architecture.is_native())
            .context("a release has no programs for this machine")
    }

    /// Returns the name of the C compiler.
    pub fn compiler(self) -> &'static str {
        match self {
            _ if self.is_native() => "gcc",
            Self::Amd64 => "x86_64-linux-gnu-gcc",
            Self::Arm64 => "aarch64-linux-gnu-gcc",
        }
    }

    /// Fails if this machine cannot build for the architecture.
    fn require(self) -> Result<()> {
        match self.missing() {
            Some(missing) => bail!("cannot build for {}; install {missing}", self.go_name()),
            None => Ok(()),
        }
    }

    /// Returns what is missing to build for this architecture.
    fn missing(self) -> Option<String> {
        let libraries = command::output(Command::new("rustc").args([
            "--print=target-libdir",
            "--target",
            self.target(),
        ]));
        if !libraries.is_ok_and(|path| PathBuf::from(path.trim()).is_dir()) {
            return Some(format!(
                "Rust's standard library for it: rustup target add {}",
                self.target()
            ));
        }
        let compiler = self.compiler();
        if packages::find(compiler).is_none() {
            return Some(format!("the C compiler {compiler}"));
        }
        // GCC prints a path only for files that exist.
        let library = command::output(Command::new(compiler).arg("-print-file-name=libc.a"));
        let exists = library.is_ok_and(|path| path.contains('/'));
        (!exists).then(|| {
            "the static C library libc.a, which Fedora has in the package glibc-static".to_owned()
        })
    }
}

/// Returns the architectures to build: those that the user selected, or all that this machine can
/// build.
pub fn architectures(selected: &[Architecture]) -> Result<Vec<Architecture>> {
    for architecture in selected {
        architecture.require()?;
    }
    if !selected.is_empty() {
        return Ok(selected.to_vec());
    }
    let available: Vec<_> = Architecture::value_variants()
        .iter()
        .copied()
        .filter(|one| one.missing().is_none())
        .collect();
    if available.is_empty() {
        bail!(
            "no architecture can be built; install {}",
            Architecture::Amd64.missing().unwrap_or_default()
        );
    }
    Ok(available)
}

/// Builds the programs of the product, and returns their directory.
///
/// They are always built together. How Cargo compiles a library depends on all selected programs,
/// so another selection would give a provider another image.
pub fn build_products(architecture: Architecture, progress: &Progress) -> Result<PathBuf> {
    build(&products(), &[], architecture, progress)
}

/// Returns the names of the programs of the product.
pub fn products() -> Vec<&'static str> {
    let mut names = providers::programs(RELEASED);
    names.extend([INSTALLER, providers::NODE_PLUGIN]);
    names
}

/// Like [`build_products`], for the architecture of this machine.
pub fn build_native_products(progress: &Progress) -> Result<PathBuf> {
    let native = Architecture::native()?;
    native.require()?;
    build_products(native, progress)
}

/// Builds programs of the test platform from the libraries of the products, and returns their
/// directory.
pub fn build_test_programs(
    names: &[&str],
    architecture: Architecture,
    progress: &Progress,
) -> Result<PathBuf> {
    // These would enable further features of the libraries, which Cargo would then compile again.
    let excluded = ["e2e", "reference", "simulation"];
    let unoptimized = [
        "dcs-simulator",
        "environment",
        "guest-platform",
        "kube-model",
        "memory-guests",
        "minijinja",
        "xtask",
    ];
    let mut arguments = vec!["--workspace".to_owned()];
    arguments.extend(excluded.map(|name| format!("--exclude={name}")));
    arguments.extend(
        unoptimized.map(|name| format!("--config=profile.release.package.{name}.opt-level=0")),
    );
    build(names, &arguments, architecture, progress)
}

fn build(
    names: &[&str],
    arguments: &[String],
    architecture: Architecture,
    progress: &Progress,
) -> Result<PathBuf> {
    let stage = progress.stage(format!("cargo build ({})", architecture.go_name()));
    let target = architecture.target();
    let variable = target.replace('-', "_");
    let remapped = remapped_paths()?;
    let rust_flags = remapped
        .iter()
        .map(|(from, to)| format!("--remap-path-prefix={from}={to}"));
    let c_flags = remapped
        .iter()
        .map(|(from, to)| format!("-ffile-prefix-map={from}={to}"));
    let mut cargo = command::cargo();
    cargo
        .args(["build", "--locked", "--release", "--target", target])
        .args(arguments)
        .env("CARGO_INCREMENTAL", "0")
        // The C code of mimalloc contains the date and the time of its compilation.
        .env("SOURCE_DATE_EPOCH", "0")
        .env(
            "CARGO_ENCODED_RUSTFLAGS",
            static_linking()
                .into_iter()
                .chain(rust_flags)
                .collect::<Vec<_>>()
                .join("\x1f"),
        )
        .env(
            format!("CFLAGS_{variable}"),
            c_flags.collect::<Vec<_>>().join(" "),
        )
        .env(format!("CC_{variable}"), architecture.compiler())
        .env(
            format!("CARGO_TARGET_{}_LINKER", variable.to_uppercase()),
            architecture.compiler(),
        );
    for name in names {
        cargo.args(["--bin", name]);
    }
    command::run(&mut cargo, &stage)?;
    stage.done("");
    Ok(paths::target().join(target).join("release"))
}

/// Returns the flags of rustc. The linker compiles the file, and must then search the C library
/// again. At that position, `-lc` would select the shared one.
fn static_linking() -> [String; 3] {
    let file = paths::workspace().join("xtask/src/release/name-service.c");
    [
        "-Ctarget-feature=+crt-static".to_owned(),
        format!("-Clink-arg={}", file.display()),
        "-Clink-args=-fPIE -l:libc.a".to_owned(),
    ]
}

/// Returns directories whose names would end up in the binaries, and what to write instead.
fn remapped_paths() -> Result<[(String, &'static str); 3]> {
    let home = env::var_os("CARGO_HOME").map(PathBuf::from);
    let cargo = home.or_else(|| Some(PathBuf::from(env::var_os("HOME")?).join(".cargo")));
    let cargo = cargo.context("neither CARGO_HOME nor HOME is set")?;
    Ok([
        (paths::workspace().display().to_string(), "/basalt"),
        (paths::target().display().to_string(), "/target"),
        (cargo.display().to_string(), "/cargo"),
    ])
}

#[cfg(test)]
#[cfg(all(target_os = "linux", target_env = "gnu"))]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    #[ignore = "it needs a user namespace; `cargo xtask test --soak` runs it"]
    fn a_static_program_ignores_the_name_services_of_its_host() {
        let directory = tempfile::tempdir().unwrap();
        let path = |name| directory.path().join(name);
        let source = r#"fn main() { std::net::UdpSocket::bind("localhost:0").unwrap(); }"#;
        fs::write(path("main.rs"), source).unwrap();
        fs::create_dir(path("etc")).unwrap();
        fs::write(path("etc/hosts"), "127.0.0.1 localhost\n").unwrap();
        fs::write(path("etc/nsswitch.conf"), "hosts: myhostname\n").unwrap();
        let run = |flags: &[String]| {
            let mut rustc = Command::new("rustc");
            rustc.args(flags);
            command::output(rustc.arg(path("main.rs")).arg("-o").arg(path("main"))).unwrap();
            let mut unshare = Command::new("unshare");
            unshare
                .args(["--map-root-user", "--root"])
                .arg(directory.path());
            command::output(unshare.arg("/main"))
        };
        run(&static_linking()).unwrap();
        run(&static_linking()[..1]).unwrap_err();
    }
}
