//! Finds the container images that manifests need, and their names in the registry of a site.
//!
//! An image keeps its path and loses its host: `registry.k8s.io/coredns/coredns` becomes
//! `REGISTRY/coredns/coredns`. The cluster templates configure containerd with the same rule, so
//! manifests need no change.

mod kubernetes;
mod manifests;

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    str::FromStr,
};

use anyhow::{Error, Result, bail, ensure};
use serde::{Deserialize, Serialize};

pub use self::{
    kubernetes::{ControlPlane, control_planes, release_of},
    manifests::{named_in, parse},
};

/// Host and path of the registry of a site.
#[derive(Clone, Debug)]
pub struct ImageRegistry(String);

impl FromStr for ImageRegistry {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self> {
        let name = text
            .trim()
            .trim_start_matches("https://")
            .trim_end_matches('/');
        let mut parts = name.split('/');
        let is_valid = parts.next().is_some_and(is_host) && parts.all(is_path_element);
        ensure!(
            is_valid,
            "expected a host and a path in lower case, such as registry.example.com/kubernetes"
        );
        Ok(Self(name.to_owned()))
    }
}

impl fmt::Display for ImageRegistry {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.0)
    }
}

/// An image that is copied.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Transfer {
    /// Where the image is, as skopeo names it: `docker://NAME` or `oci:DIRECTORY`.
    pub source: String,
    /// Its name in the registry of the site.
    pub target: String,
}

/// Name of the [`Index`] in an archive.
pub const INDEX: &str = "images.json";

/// The content of an archive of images.
#[derive(Serialize, Deserialize)]
pub struct Index {
    /// Version of the format.
    pub format: u32,
    /// The images. Each is in the directory that has its position as a name.
    pub images: Vec<Transfer>,
}

/// The parts of an image's name.
struct Name<'a> {
    host: &'a str,
    path: String,
    tag: Option<&'a str>,
    digest: Option<&'a str>,
}

impl<'a> Name<'a> {
    /// Completes a name as container runtimes do.
    fn parse(image: &'a str) -> Result<Self> {
        let (name, digest) = split_suffix(image, '@');
        let (host, rest) = name
            .split_once('/')
            .filter(|(first, _)| is_host(first))
            .unwrap_or(("docker.io", name));
        let (path, tag) = split_suffix(rest, ':');
        let has_valid_versions = tag
            .iter()
            .chain(&digest)
            .all(|version| consists_of(version, "._-:"));
        ensure!(
            has_valid_versions && path.split('/').all(is_path_element),
            "{image:?} is not the name of an image; if the file is a template, replace its \
             variables first"
        );
        let is_official = host == "docker.io" && !path.contains('/');
        let path = if is_official {
            format!("library/{path}")
        } else {
            path.to_owned()
        };
        Ok(Self {
            host,
            path,
            tag: tag.or(digest.is_none().then_some("latest")),
            digest,
        })
    }
}

fn split_suffix(text: &str, separator: char) -> (&str, Option<&str>) {
    text.split_once(separator)
        .map_or((text, None), |(before, after)| (before, Some(after)))
}

fn consists_of(text: &str, punctuation: &str) -> bool {
    !text.is_empty()
        && text
            .chars()
            .all(|letter| letter.is_ascii_alphanumeric() || punctuation.contains(letter))
}

fn is_host(text: &str) -> bool {
    consists_of(text, ".-:[]") && (text.contains(['.', ':']) || text == "localhost")
}

fn is_path_element(text: &str) -> bool {
    consists_of(text, "._-") && text == text.to_lowercase()
}

/// Returns the name of an image with a tag that no other build takes. Registries delete images
/// without a tag, although manifests still name their digests.
pub fn lasting_name(image: &str, digest: &str) -> Result<String> {
    let Name { host, path, .. } = Name::parse(image)?;
    // Tags that begin with `sha256-` are reserved for signatures and other referrers.
    Ok(format!(
        "{host}/{path}:digest-{}",
        digest.trim_start_matches("sha256:")
    ))
}

/// What a site needs.
#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Plan {
    /// The images to copy, sorted by target.
    pub images: Vec<Transfer>,
    /// Images that are named after the site's registry, so that their source is unknown.
    pub without_source: Vec<String>,
}

/// Decides from where to where each image is copied. `layouts` has the directories of a release's
/// own images by `NAME-TAG`; no registry has these yet.
pub fn plan(
    images: &BTreeSet<String>,
    registry: &ImageRegistry,
    layouts: &BTreeMap<String, String>,
) -> Result<Plan> {
    let mut sources = BTreeMap::new();
    let mut without_source = Vec::new();
    for image in images {
        let Name {
            host,
            path,
            tag,
            digest,
        } = Name::parse(image)?;
        let is_inside = registry.0.split('/').next() == Some(host);
        let last_element = path.rsplit('/').next().unwrap_or_default();
        let layout = tag.and_then(|tag| layouts.get(&format!("{last_element}-{tag}")));
        // skopeo takes a tag or a digest. The digest selects the content, and the tag keeps it in
        // the registry.
        let tag = tag.map(|tag| format!(":{tag}"));
        let digest = digest.map(|digest| format!("@{digest}"));
        let source = match layout {
            Some(directory) => format!("oci:{directory}"),
            None if is_inside => {
                without_source.push(image.clone());
                continue;
            }
            None => format!(
                "docker://{host}/{path}{}",
                digest.clone().or(tag.clone()).unwrap_or_default()
            ),
        };
        let prefix = if is_inside { host } else { &registry.0 };
        let target = format!("{prefix}/{path}{}", tag.or(digest).unwrap_or_default());
        if let Some(other) = sources
            .insert(target.clone(), source.clone())
            .filter(|other| *other != source)
        {
            bail!(
                "{other} and {source} would both become {target}; use only one of them in the \
                 manifests"
            );
        }
    }
    let images = sources
        .into_iter()
        .map(|(target, source)| Transfer { source, target })
        .collect();
    Ok(Plan {
        images,
        without_source,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn plan_of(images: &[&str]) -> Result<Plan> {
        let images = images.iter().map(|image| (*image).to_owned()).collect();
        let layouts = [(
            "basalt-backup-v1".to_owned(),
            "images/basalt-backup-v1".to_owned(),
        )]
        .into();
        plan(&images, &"https://in.example:5000/k/".parse()?, &layouts)
    }

    #[test]
    fn gives_each_build_its_own_tag() {
        for image in ["site:5000/a/b:v1", "site:5000/a/b@sha256:12ab"] {
            assert_eq!(
                lasting_name(image, "sha256:12ab").unwrap(),
                "site:5000/a/b:digest-12ab"
            );
        }
    }

    #[test]
    fn keeps_the_path_of_an_image_and_replaces_its_host() {
        for (image, source, target) in [
            (
                "out.example/dns/dns:v1",
                "docker://out.example/dns/dns:v1",
                "k/dns/dns:v1",
            ),
            (
                "busybox",
                "docker://docker.io/library/busybox:latest",
                "k/library/busybox:latest",
            ),
            (
                "team/app:1.0",
                "docker://docker.io/team/app:1.0",
                "k/team/app:1.0",
            ),
            (
                "localhost:1/a@sha256:ab",
                "docker://localhost:1/a@sha256:ab",
                "k/a@sha256:ab",
            ),
            (
                "out.example/a:1@sha256:ab",
                "docker://out.example/a@sha256:ab",
                "k/a:1",
            ),
            (
                "registry.invalid/basalt-backup:v1",
                "oci:images/basalt-backup-v1",
                "k/basalt-backup:v1",
            ),
            (
                "in.example:5000/b/basalt-backup:v1",
                "oci:images/basalt-backup-v1",
                "b/basalt-backup:v1",
            ),
        ] {
            let expected = Transfer {
                source: source.to_owned(),
                target: format!("in.example:5000/{target}"),
            };
            assert_eq!(plan_of(&[image]).unwrap().images, [expected]);
        }
    }

    #[test]
    fn reports_images_that_only_the_site_has() {
        let plan = plan_of(&["in.example:5000/team/app:1"]).unwrap();
        assert!(plan.images.is_empty());
        assert_eq!(plan.without_source, ["in.example:5000/team/app:1"]);
    }

    #[test]
    fn refuses_two_images_with_one_target() {
        assert_eq!(
            plan_of(&["busybox", "docker.io/library/busybox:latest"])
                .unwrap()
                .images
                .len(),
            1
        );
        let error = plan_of(&["a.example/app:1", "b.example/app:1"]).unwrap_err();
        assert!(
            error
                .to_string()
                .contains("would both become in.example:5000/k/app:1"),
            "{error}"
        );
    }

    #[test]
    fn refuses_invalid_names() {
        for image in [
            "${REPOSITORY}/flannel:v1",
            "app:{{ .tag }}",
            "a.example/App",
            "a b",
        ] {
            assert!(plan_of(&[image]).is_err(), "{image}");
        }
        for registry in [
            "",
            "kubernetes",
            "http://a.example",
            "a.example/A",
            "a.example/b:v1",
            "user@a.example",
        ] {
            assert!(registry.parse::<ImageRegistry>().is_err(), "{registry}");
        }
    }
}
