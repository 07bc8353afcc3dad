//! What the manual builds and downloads outside the gap. The registry of the simulated site stands
//! for the internet.

use std::{fs, os::unix::fs::symlink};

use anyhow::Result;
use environment::{Environment, versions};
use serde_json::json;
use xtask::{providers::RELEASED, repository::Repository, toolchain};

use crate::scenarios::{
    internet::{CORE, file_of_core, redirect_registries},
    user::User,
    workload,
};

/// The managers run as processes, so any image stands in for this one and for that of core.
const CERT_MANAGER: &str = "quay.io/jetstack/cert-manager-controller";

/// Provides the release, both versions of kubeadm and the workload in the user's directory.
pub async fn provide(environment: &mut Environment, user: &User<'_>, registry: &str) -> Result<()> {
    redirect_registries(
        environment.network,
        &user.dir,
        &[(CORE, "pause"), (CERT_MANAGER, "pause")],
    )?;

    let release = user.dir.join("target/releases");
    let mut copies =
        vec!["mkdir -p target/releases/images && cd target/releases/images".to_owned()];
    for provider in RELEASED {
        let version = provider.version()?;
        let names = provider.image_names();
        copies.extend(names.map(|name| {
            format!("skopeo copy --quiet docker://{CORE} oci:{name}-{version}:{version}")
        }));
    }
    user.run(environment, &copies.join("\n")).await?;
    let repository = Repository {
        output: &release,
        registry,
        kubectl: &environment.toolchain.join("kubectl"),
    };
    repository.write_workspace()?;

    let core_version = toolchain::version_of("cluster-api")?;
    let core = format!("repository/cluster-api/{core_version}");
    fs::create_dir_all(release.join(&core))?;
    for file in ["core-components.yaml", "metadata.yaml"] {
        fs::write(
            release.join(&core).join(file),
            file_of_core(environment, file)?,
        )?;
    }
    let version = toolchain::version_of("cert-manager")?;
    let cert_manager = release.join("cert-manager").join(&version);
    let pod = json!({
        "spec": {
            "containers": [{"name": "controller", "image": format!("{CERT_MANAGER}:{version}")}],
        },
    });
    let deployment =
        json!({"apiVersion": "apps/v1", "kind": "Deployment", "spec": {"template": pod}});
    fs::create_dir_all(&cert_manager)?;
    fs::write(
        cert_manager.join("cert-manager.yaml"),
        deployment.to_string(),
    )?;

    let previous = toolchain::previous_kubernetes(user.progress)?;
    symlink(previous.join("kubeadm"), user.dir.join("kubeadm"))?;
    symlink(
        environment.toolchain.join("kubeadm"),
        user.dir.join(format!("kubeadm-{}", versions::pinned()?)),
    )?;
    Ok(fs::write(user.dir.join("app.yaml"), workload::WEB)?)
}
