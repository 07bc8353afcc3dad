//! The archive in which images cross the air gap.
//!
//! It is a tar file. `images.json` comes first and lists the images, and the directories `0`, `1`
//! and so on have them in skopeo's format `dir`. Unlike an OCI layout, that format keeps the digest
//! of every kind of manifest.

use std::{
    fs::{self, File},
    path::{self, Path},
    time::Duration,
};

use anyhow::{Context, Result, ensure};
use kubectl_basalt::{
    access::{
        push::{Pushed, Pusher, RegistryAuth, Trust},
        terminal,
    },
    images::{self, INDEX, Index, Transfer},
};
use tokio::process::Command;

use super::program;

const FORMAT: u32 = 1;
/// Timeout for one image, with retries.
const COPY_TIMEOUT: Duration = Duration::from_secs(3600);

/// Writes an archive. The file appears only when it is complete.
pub async fn save(images: Vec<Transfer>, archive: &Path, all_platforms: bool) -> Result<()> {
    ensure!(
        !archive.is_dir(),
        "--archive: {} is a directory; name a file",
        archive.display()
    );
    let cannot_write = || format!("cannot write {}", archive.display());
    let scratch = tempfile::tempdir_in(path::absolute(archive)?.with_file_name(""))
        .with_context(cannot_write)?;
    let [partial, index_file, directory] =
        ["archive", INDEX, "image"].map(|name| scratch.path().join(name));
    let index = Index {
        format: FORMAT,
        images,
    };
    fs::write(&index_file, serde_json::to_vec_pretty(&index)?)?;
    let mut builder = tar::Builder::new(File::create(&partial)?);
    builder.sparse(false);
    builder
        .append_path_with_name(&index_file, INDEX)
        .with_context(cannot_write)?;
    for (number, Transfer { source, .. }) in index.images.iter().enumerate() {
        eprintln!("{} of {}: {source}", number + 1, index.images.len());
        // A digest can be that of the list of all platforms. A release has only the platforms that
        // the user has built.
        let needs_all = all_platforms || source.contains('@') || source.starts_with("oci:");
        let mut copy = skopeo_copy();
        copy.args(needs_all.then_some("--all"))
            .arg(source)
            .arg(format!("dir:{}", directory.display()));
        program::output(&mut copy, COPY_TIMEOUT)
            .await
            .with_context(|| format!("cannot download {source}"))?;
        builder
            .append_dir_all(number.to_string(), &directory)
            .with_context(cannot_write)?;
        fs::remove_dir_all(&directory)?;
    }
    builder
        .into_inner()
        .and_then(|file| file.sync_all())
        .with_context(cannot_write)?;
    fs::rename(partial, archive).with_context(cannot_write)?;
    println!(
        "Saved {} images in {} ({} MiB).",
        index.images.len(),
        archive.display(),
        archive.metadata()?.len() >> 20
    );
    Ok(())
}

/// Uploads the images of an archive. The registry verifies each layer by its digest.
pub async fn push(archive: &Path, certificates: Option<&Path>, user: Option<&str>) -> Result<()> {
    let index = read_index(archive)?;
    // Only skopeo knows its credential helpers, client certificates and insecure registries.
    let uses_skopeo = user.is_none()
        && program::output(Command::new("skopeo").arg("--version"), COPY_TIMEOUT)
            .await
            .is_ok();
    let pusher = (!uses_skopeo)
        .then(|| pusher(certificates, user))
        .transpose()?;
    for (number, Transfer { target, .. }) in index.images.iter().enumerate() {
        eprintln!("{} of {}: {target}", number + 1, index.images.len());
        let scratch = tempfile::tempdir()?;
        let name = number.to_string();
        unpack(archive, &name, scratch.path())?;
        let image = scratch.path().join(name);
        if let Some(pusher) = &pusher {
            let pushed = pusher.push(&image, target).await;
            if let Pushed::WithoutTag(refusal) = pushed.context("check --user and --cert-dir")? {
                return Err(refusal.context(format!("the registry has another image as {target}")));
            }
        } else {
            let digest = crypto::pki::sha256(&fs::read(image.join("manifest.json"))?);
            upload(&image, target, certificates).await?;
            upload(
                &image,
                &images::lasting_name(target, &digest)?,
                certificates,
            )
            .await?;
        }
    }
    println!("Pushed {} images.", index.images.len());
    Ok(())
}

fn pusher(certificates: Option<&Path>, user: Option<&str>) -> Result<Pusher> {
    let mut authorities = Vec::new();
    for file in certificates
        .map(fs::read_dir)
        .transpose()
        .context("--cert-dir")?
        .into_iter()
        .flatten()
    {
        let path = file?.path();
        if path.extension().is_some_and(|ending| ending == "crt") {
            authorities.push(fs::read_to_string(path)?);
        }
    }
    let auth = match user {
        Some(user) => RegistryAuth::Basic(
            user.to_owned(),
            terminal::password(user, "registry", "BASALT_PUSH_PASSWORD")?,
        ),
        None => RegistryAuth::Anonymous,
    };
    Pusher::new(Trust::ThisComputer, &authorities.join("\n"), auth)
}

async fn upload(image: &Path, target: &str, certificates: Option<&Path>) -> Result<()> {
    let mut copy = skopeo_copy();
    if let Some(directory) = certificates {
        copy.arg("--dest-cert-dir").arg(directory);
    }
    copy.arg("--all")
        .arg(format!("dir:{}", image.display()))
        .arg(format!("docker://{target}"));
    let pushed = program::output(&mut copy, COPY_TIMEOUT).await;
    pushed.map(drop).with_context(|| {
        format!("cannot push {target} (`skopeo login` sets the login, and --cert-dir the CA; in Harbor, \
             the project must exist)")
    })
}

fn skopeo_copy() -> Command {
    let mut skopeo = Command::new("skopeo");
    skopeo.args([
        "--override-os=linux",
        "--override-arch=amd64",
        "copy",
        "--quiet",
        "--retry-times=3",
    ]);
    skopeo.arg("--preserve-digests");
    skopeo
}

fn read_index(archive: &Path) -> Result<Index> {
    let scratch = tempfile::tempdir()?;
    unpack(archive, INDEX, scratch.path())?;
    let index: Index =
        serde_json::from_slice(&fs::read(scratch.path().join(INDEX))?).context(INDEX)?;
    ensure!(
        index.format == FORMAT,
        "the archive has format {}; use the plugin that has saved it",
        index.format
    );
    Ok(index)
}

/// Unpacks one file or directory of an archive, and skips the content of the others.
fn unpack(archive: &Path, name: &str, into: &Path) -> Result<()> {
    let file = File::open(archive).with_context(|| format!("cannot read {}", archive.display()))?;
    let size = file.metadata()?.len();
    let damaged = || {
        format!(
            "{} is incomplete, or was not written by `images save`; copy it again",
            archive.display()
        )
    };
    for entry in tar::Archive::new(file).entries_with_seek()? {
        // The cause would quote the content of a file that is not an archive.
        let mut entry = entry.ok().with_context(damaged)?;
        ensure!(
            entry.raw_file_position().saturating_add(entry.size()) <= size,
            damaged()
        );
        if entry.header().entry_type().is_file() && entry.path()?.starts_with(name) {
            entry.unpack_in(into).context(
                "cannot unpack the archive; set TMPDIR to a directory with enough space",
            )?;
        }
    }
    ensure!(into.join(name).exists(), damaged());
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn reads_its_index_and_refuses_other_files() {
        let directory = tempfile::tempdir().unwrap();
        let archive = directory.path().join("images.tar");
        save(Vec::new(), &archive, false).await.unwrap();
        assert_eq!(read_index(&archive).unwrap().format, FORMAT);
        let whole = fs::read(&archive).unwrap();
        for content in [&whole[..520], b"kind: Cluster", b""] {
            fs::write(&archive, content).unwrap();
            let error = push(&archive, None, None).await.unwrap_err();
            assert!(error.to_string().contains("is incomplete"), "{error}");
        }
    }

    #[tokio::test]
    async fn keeps_an_earlier_archive_if_an_image_is_missing() {
        let directory = tempfile::tempdir().unwrap();
        let archive = directory.path().join("images.tar");
        fs::write(&archive, "earlier").unwrap();
        let source = format!("oci:{}/missing", directory.path().display());
        assert!(
            save(
                vec![Transfer {
                    source,
                    target: String::new()
                }],
                &archive,
                false
            )
            .await
            .is_err()
        );
        assert_eq!(fs::read_to_string(&archive).unwrap(), "earlier");
        assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 1);
    }
}
