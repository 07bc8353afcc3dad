//! `cargo xtask release`: builds everything that an installation of the providers needs.

pub mod binaries;
pub mod checksums;
mod debug;
mod demo;
mod etcd;
mod host;
mod images;
pub mod keepalived;
mod layout;
mod materials;
mod options;

use std::{
    fs,
    path::{self, Path},
    thread,
};

use anyhow::{Context, Result, ensure};
use xtask::{
    command::git,
    packages, paths,
    progress::Progress,
    providers::{BACKUP, DEFAULT_REGISTRY, INSTALLER, PLUGIN, Provider},
    repository::{self, Package, Repository},
    toolchain,
};

pub use self::options::Options;
use self::{binaries::Architecture, images::Additions, layout::Layout};
use crate::version::{self, COMPONENTS, Component, DIRTY, Sources, State};

/// A provider whose files this run writes.
struct Pending {
    component: &'static Component,
    provider: &'static Provider,
    version: String,
}

/// Builds the release of the selected providers.
pub fn run(options: &Options, progress: &Progress) -> Result<()> {
    let registry = options.registry()?;
    let output = path::absolute(options.output.clone().unwrap_or_else(paths::releases))?;
    let architectures = if options.manifests_only {
        Vec::new()
    } else if options.debug {
        vec![Architecture::native()?]
    } else {
        binaries::architectures(&options.architectures)?
    };
    ensure!(
        options.sign_key.is_none() || packages::find("cosign").is_some(),
        "--sign-key needs cosign 3; install it"
    );
    version::check_all()?;
    if !options.manifests_only {
        let is_shallow = git(
            &paths::workspace(),
            &["rev-parse", "--is-shallow-repository"],
        )
        .context("images name their commits, so a release must be built in a clone")?;
        if is_shallow == "true" {
            progress.line(
                "Warning: in a shallow clone, images can name a later commit and get other \
                 digests; run `git fetch --unshallow`.",
            );
        }
    }
    fs::create_dir_all(&output).with_context(|| {
        format!(
            "cannot create {}; set --output to another directory",
            output.display()
        )
    })?;
    let repository = Repository {
        output: &output,
        registry,
        kubectl: &toolchain::kubectl(progress)?,
    };
    let pending = select(options, &repository, progress)?;
    let has_demo = options.providers.is_empty() && !options.without_demo;
    let demo = architectures
        .iter()
        .find(|architecture| has_demo && architecture.is_native());
    if !options.manifests_only {
        thread::scope(|scope| {
            // These builds have a low priority, and take the cores that the images leave idle. If
            // one fails, the demo repeats it and reports the error.
            if demo.is_some() {
                scope.spawn(|| demo::go_programs(progress));
            }
            write_images(&pending, &output, &architectures, options, progress)
        })?;
    }
    // The manifests name the digests of the images. So a version that has manifests is complete.
    let stage = progress.stage("manifests");
    for Pending {
        provider, version, ..
    } in &pending
    {
        repository
            .package(&paths::workspace(), provider, version)?
            .write()?;
    }
    repository.write_installation()?;
    repository::write_configuration(&output)?;
    stage.done(output.display().to_string());

    if let Some(&native) = demo {
        demo::write(&output, native, progress)?;
    }
    checksums::write(&output)?;
    if let Some(key) = &options.sign_key {
        checksums::sign(&output, key)?;
    }
    if registry == DEFAULT_REGISTRY {
        progress.line(
            "The manifests name images in registry.invalid; set --registry to the registry of \
             your images.",
        );
    }
    Ok(())
}

/// Returns the providers that the options select, except released versions that are written
/// already.
fn select(
    options: &Options,
    repository: &Repository<'_>,
    progress: &Progress,
) -> Result<Vec<Pending>> {
    let checkout = paths::workspace();
    let mut pending = Vec::new();
    for component in &COMPONENTS {
        let name = component.name;
        let is_selected =
            options.providers.is_empty() || options.providers.iter().any(|named| named == name);
        let Some(provider) = component.provider else {
            continue;
        };
        let version = provider.version()?;
        let is_built = |name| {
            // Manifests alone can be written without the history.
            if !repository.output.join("images").exists() {
                return Ok(false);
            }
            let revision = &Sources::of(component, &checkout)?.revision()?;
            Layout {
                output: repository.output,
                name,
                version: &version,
                revision,
            }
            .is_built()
        };
        if !is_selected {
            if let Some(error) = provider
                .image_names()
                .find_map(|image| is_built(image).err())
            {
                progress.line(format!("Warning: install.yaml may be unusable: {error:#}"));
            }
            continue;
        }
        let is_kept = version::check(component, &checkout)? == State::Released
            && repository.directory(provider.label, &version).exists();
        let mut has_images = true;
        for image in provider.image_names() {
            let is_left_out = options.manifests_only
                || options.without_load_balancer && provider.load_balancer_image == Some(image);
            // The manifests also name the digests of images that this run does not build.
            if is_kept || is_left_out {
                has_images &= is_built(image)? || is_left_out;
            }
        }
        if is_kept {
            let package = repository.package(&checkout, provider, &version)?;
            ensure_same(&package, has_images)?;
            progress.line(format!(
                "{name} {version} is released and keeps its files. To build it with other \
                 options, set --output."
            ));
        } else {
            pending.push(Pending {
                component,
                provider,
                version,
            });
        }
    }
    Ok(pending)
}

/// Fails if this run would have to change the files of a released version.
fn ensure_same(package: &Package, has_images: bool) -> Result<()> {
    let directory = package.directory.display();
    let cure = "a released version is never overwritten, so set --output to another directory";
    ensure!(
        package.is_written(),
        "{directory} has other content, such as another --registry; {cure}"
    );
    ensure!(
        has_images,
        "{directory} was written without some images; {cure}"
    );
    Ok(())
}

/// Writes the images of providers, and the programs that users run themselves.
fn write_images(
    pending: &[Pending],
    output: &Path,
    architectures: &[Architecture],
    options: &Options,
    progress: &Progress,
) -> Result<()> {
    let checkout = paths::workspace();
    let lock = fs::read_to_string(checkout.join("Cargo.lock"))?;
    let has_backup = pending.iter().any(|pending| *pending.provider == BACKUP);
    let mut additions = Additions::new(options, has_backup, architectures, progress)?;
    let programs = pending.iter().flat_map(|pending| {
        let images = pending.provider.binaries();
        images.map(|(name, _)| (name, pending.version.as_str()))
    });
    let mut binaries = Vec::new();
    for &architecture in architectures {
        let directory = if options.debug {
            let directory = debug::build_products(progress)?;
            additions.libraries = debug::libraries(&directory)?;
            directory
        } else {
            binaries::build_products(architecture, progress)?
        };
        // `basalt-backup export` runs where no management cluster is left.
        if has_backup {
            let program = BACKUP.images[0].0;
            let file = format!("{program}-linux-{}", architecture.go_name());
            fs::copy(directory.join(program), output.join(file))?;
        }
        for (name, component) in programs_of_users() {
            copy_program(name, component, &directory, output, architecture)?;
        }
        binaries.push((architecture, directory));
    }
    for Pending {
        component,
        provider,
        version,
    } in pending
    {
        let sources = Sources::of(component, &checkout)?;
        let revision = &sources.revision()?;
        let layout = |name| Layout {
            output,
            name,
            version,
            revision,
        };
        for (name, path) in provider.binaries() {
            let images =
                images::assemble(name, path, &sources.locked(&lock), &additions, &binaries);
            layout(name).write(images, progress)?;
        }
        if let Some(name) = provider
            .load_balancer_image
            .filter(|_| !options.without_load_balancer)
        {
            keepalived::write(&layout(name), architectures, &options.mirror, progress)?;
        }
    }
    let others = |name: &str| additions.components(name, architectures);
    materials::write(&output.join("images"), programs, others, progress)
}

fn programs_of_users() -> [(&'static str, &'static Component); 2] {
    let [.., plugin, installer] = &COMPONENTS;
    [(PLUGIN, plugin), (INSTALLER, installer)]
}

/// Returns the version and the commit of a program. Its name has neither, so a file beside it does.
fn origin_of(component: &Component) -> Result<String> {
    let checkout = paths::workspace();
    let revision = Sources::of(component, &checkout)?.revision()?;
    Ok(format!("v{} {revision}\n", component.version(&checkout)?))
}

/// Returns whether a directory has all images and programs of the committed sources, for x86-64.
pub fn is_current(output: &Path) -> Result<bool> {
    let mut is_current = output.join(checksums::SUMS).exists();
    for (name, component) in programs_of_users() {
        let found = fs::read_to_string(output.join(format!("{name}-linux-amd64.version")))
            .unwrap_or_default();
        is_current &= found == origin_of(component)? && !found.contains(DIRTY);
    }
    for component in &COMPONENTS {
        let Some(provider) = component.provider else {
            continue;
        };
        let version = &provider.version()?;
        let revision = &Sources::of(component, &paths::workspace())?.revision()?;
        let is_built = |name| {
            Layout {
                output,
                name,
                version,
                revision,
            }
            .is_built()
            .unwrap_or_default()
        };
        is_current &= !revision.contains(DIRTY) && provider.image_names().all(is_built);
    }
    Ok(is_current)
}

/// Copies a program, unless the directory has this version and it is released.
fn copy_program(
    name: &str,
    component: &Component,
    built: &Path,
    output: &Path,
    architecture: Architecture,
) -> Result<()> {
    let file = output.join(format!("{name}-linux-{}", architecture.go_name()));
    let origin_file = file.with_extension("version");
    let origin = origin_of(component)?;
    let is_kept = version::check(component, &paths::workspace())? == State::Released
        && file.exists()
        && fs::read_to_string(&origin_file).is_ok_and(|found| found == origin);
    if !is_kept {
        fs::copy(built.join(name), file)?;
        fs::write(origin_file, origin)?;
    }
    Ok(())
}
