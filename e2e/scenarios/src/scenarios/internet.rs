//! What stands for public registries and for upstream's releases.

use std::{fs, path::Path};

use anyhow::Result;
use environment::{Environment, mirror::REGISTRY_PORT, network::Network};
use regex::Regex;
use xtask::toolchain;

pub const CORE: &str = "registry.k8s.io/cluster-api/cluster-api-controller";

/// Makes skopeo of a user pull from the registry of the simulated site. `stand_ins` name other
/// images in place of those that this registry lacks.
pub fn redirect_registries(
    network: Network,
    home: &Path,
    stand_ins: &[(&str, &str)],
) -> Result<()> {
    let public = format!("{}:{REGISTRY_PORT}", network.site_address());
    let hosts =
        ["registry.k8s.io", "ghcr.io", "quay.io", "docker.io"].map(|host| (host, public.clone()));
    let images = stand_ins
        .iter()
        .map(|(image, other)| (*image, format!("{public}/{other}")));
    let text: String = images
        .chain(hosts)
        .map(|(from, to)| {
            format!("[[registry]]\nprefix = \"{from}\"\nlocation = \"{to}\"\ninsecure = true\n")
        })
        .collect();
    let settings = home.join(".config/containers");
    fs::create_dir_all(&settings)?;
    Ok(fs::write(settings.join("registries.conf"), text)?)
}

/// Returns a file of Cluster API's release. Its source names an image for development instead.
pub fn file_of_core(environment: &Environment, name: &str) -> Result<String> {
    let version = toolchain::version_of("cluster-api")?;
    let path = format!("releases/repository/cluster-api/{version}/{name}");
    let text = fs::read_to_string(environment.dir.join(path))?;
    let image = Regex::new(r"\S+/cluster-api-controller:\S+")?;
    Ok(image
        .replace(&text, format!("{CORE}:{version}"))
        .into_owned())
}
