//! The files that outlast the bundle: clusterctl's repository and configuration, and the variables
//! for the user's shell.

use std::{
    fs,
    path::{Path, PathBuf},
};

use anyhow::{Context, Result};
use kubectl_basalt::object::items;
use serde_json::{Map, Value, json};
use url::Url;

use crate::{deployments::Layout, folder, installation::Installation, share};

/// The registry of Basalt's own images in a bundle.
pub const PLACEHOLDER: &str = "registry.invalid/";

/// Adds the packages of the bundle to the folder, and writes `clusterctl.yaml` and `env`. Earlier
/// versions remain, because an upgrade reads them too.
pub fn keep(installation: &Installation) -> Result<()> {
    let folder = &installation.folder;
    let path = kept(installation);
    let earlier = folder::read_optional(&path)?.unwrap_or_default();
    let earlier: Option<_> = serde_saphyr::from_str(&earlier)
        .with_context(|| format!("cannot read {}", path.display()))?;
    let own = write_packages(installation, &folder.path, Some(&layout(installation)?))?;
    folder::replace(
        &path,
        serde_saphyr::to_string(&merge(earlier.unwrap_or_default(), own))?,
    )?;
    write_variables(installation)
}

/// Writes `env`. Offline, clusterctl would look for a newer version for a minute in each command.
pub fn write_variables(installation: &Installation) -> Result<()> {
    let Installation { folder, bundle, .. } = installation;
    let variables = format!(
        "export KUBECONFIG={}\nexport PATH={}:\"$PATH\"\n\
         export CLUSTERCTL_DISABLE_VERSIONCHECK=true\n",
        shell_word(&folder.kubeconfig()),
        shell_word(&bundle.root.join("bin")),
    );
    folder::replace(&folder.path.join("env"), variables)
}

/// Returns how the providers run in the cluster.
pub fn layout(installation: &Installation) -> Result<Layout<'_>> {
    let share = &installation.settings.share;
    Ok(Layout {
        share: &share.address,
        backup_group: share::prepare_backups(share)?,
        control_plane_size: installation.cluster.control_plane_size(),
    })
}

/// Returns the path of the configuration that [`keep`] writes.
pub fn kept(installation: &Installation) -> PathBuf {
    installation.folder.path.join("clusterctl.yaml")
}

/// Writes a configuration for the temporary cluster, which needs no cert-manager.
pub fn write_temporary(installation: &Installation) -> Result<()> {
    let directory = installation.folder.temporary();
    let mut configuration = write_packages(installation, &directory, None)?;
    configuration["cert-manager"]["externallyProvisioned"] = json!("true");
    folder::replace(&of_temporary(installation), configuration.to_string())
}

/// Returns the path of that configuration.
pub fn of_temporary(installation: &Installation) -> PathBuf {
    installation.folder.temporary().join("clusterctl.yaml")
}

/// Copies the packages with the site's registry, and returns the configuration that names them.
/// The images of other projects keep their names, because nodes ask that registry for every image.
fn write_packages(
    installation: &Installation,
    into: &Path,
    layout: Option<&Layout<'_>>,
) -> Result<Value> {
    let Installation {
        bundle,
        cluster,
        settings,
        ..
    } = installation;
    let copy = |directory: String| -> Result<()> {
        for file in fs::read_dir(bundle.root.join(&directory))? {
            let file = file?;
            let mut text = fs::read_to_string(file.path())?
                .replace(PLACEHOLDER, &format!("{}/", cluster.registry));
            if let Some(layout) = layout {
                text = layout.in_package(&text)?;
            }
            folder::replace(&into.join(&directory).join(file.file_name()), text)?;
        }
        Ok(())
    };
    let url = |file: String| {
        Url::from_file_path(into.join(file))
            .ok()
            .context("the path is not absolute")
    };
    let mut providers = Vec::new();
    for provider in &bundle.index.providers {
        copy(format!(
            "repository/{}/{}",
            provider.label, provider.version
        ))?;
        let url = url(format!(
            "repository/{}/latest/{}",
            provider.label, provider.components
        ))?;
        providers.push(json!({"name": provider.name, "type": provider.kind, "url": url}));
    }
    let version = &bundle.index.cert_manager;
    copy(format!("cert-manager/{version}"))?;
    let cert_manager = url(format!("cert-manager/{version}/cert-manager.yaml"))?;
    let share = &settings.share.address;
    Ok(json!({
        "CLUSTERCTL_DISABLE_VERSIONCHECK": "true",
        "CLUSTER_TOPOLOGY": "true",
        "DCS_MEDIA_VOLUME_TYPE": "nfs",
        "DCS_MEDIA_VOLUME_SOURCE": json!({"server": share.server, "path": share.path}).to_string(),
        "cert-manager": {"version": version, "url": cert_manager},
        "providers": providers,
    }))
}

/// Keeps the variables and the providers that the user has added.
fn merge(mut earlier: Map<String, Value>, mut own: Value) -> Value {
    let listed = earlier.remove("providers").unwrap_or_default();
    let providers = items(&own["providers"]);
    let is_own = |other: &Value| {
        providers
            .iter()
            .any(|own| own["name"] == other["name"] && own["type"] == other["type"])
    };
    let added = items(&listed).iter().filter(|provider| !is_own(provider));
    own["providers"] = providers.iter().chain(added).cloned().collect();
    for (key, value) in earlier {
        if own[&key].is_null() {
            own[key] = value;
        }
    }
    own
}

/// Returns a path as a shell reads it.
pub fn shell_word(path: &Path) -> String {
    let text = path.to_string_lossy();
    if text
        .chars()
        .all(|letter| letter.is_ascii_alphanumeric() || "/._-".contains(letter))
    {
        return text.into_owned();
    }
    format!("'{}'", text.replace('\'', r"'\''"))
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    #[test]
    fn keeps_what_the_user_has_added() {
        let provider = |name, url| json!({"name": name, "type": "IPAMProvider", "url": url});
        let earlier =
            json!({"A": "old", "B": "1", "providers": [provider("a", 1), provider("b", 1)]});
        let own = json!({"A": "new", "providers": [provider("a", 2)]});
        assert_eq!(
            merge(serde_json::from_value(earlier).unwrap(), own),
            json!({"A": "new", "B": "1", "providers": [provider("a", 2), provider("b", 1)]})
        );
    }

    #[test]
    fn a_path_stays_text_in_a_shell() {
        let path = "/my site's/$(echo a)/\"b\"";
        let script = format!("printf %s {}", shell_word(Path::new(path)));
        let printed = Command::new("sh").args(["-c", &script]).output().unwrap();
        assert_eq!(printed.stdout, path.as_bytes());
    }
}
