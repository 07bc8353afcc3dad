//! Workload clusters from the templates of a release.

use anyhow::Result;
use serde_json::{Value, json};

use crate::{
    cluster::Shape, edit, environment::Environment, kinds::POOL, manifests, network::Guests,
    process,
};

/// A value of clusterctl's `--flavor`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Flavor {
    /// No flavor.
    Default,
    /// `persistent-disks`
    PersistentDisks,
    /// `topology`, with its ClusterClass unless the namespace has it.
    Topology,
    /// No flavor of clusterctl, but the basic example with the class `basalt-v1`.
    Class,
}

/// Returns the namespace, the Secret and the pools of a cluster, and what
/// `clusterctl generate cluster` prints for it. `variables` have precedence over those of the
/// shape.
pub async fn render(
    environment: &Environment,
    shape: &Shape,
    flavor: Flavor,
    variables: &[(&str, &str)],
) -> Result<Vec<Value>> {
    let mut generate = environment.clusterctl.command(
        &environment.management,
        &["generate", "cluster", &shape.name],
    );
    generate
        .args([
            "--target-namespace",
            &shape.namespace,
            "--kubernetes-version",
            &shape.version,
        ])
        .arg(format!(
            "--control-plane-machine-count={}",
            shape.control_plane
        ))
        .arg(format!("--worker-machine-count={}", shape.workers))
        .args(match flavor {
            Flavor::Default => None,
            Flavor::Class => return shape.objects(),
            Flavor::PersistentDisks => Some("--flavor=persistent-disks"),
            Flavor::Topology => Some("--flavor=topology"),
        })
        .envs(shape.variables())
        .envs(variables.iter().copied());
    let mut objects = site_objects(shape, flavor)?;
    objects.extend(manifests::documents(
        &process::output(&mut generate, None).await?,
    )?);
    if shape.network.guests != Guests::Memory {
        switch_off_sandbox_network(&mut objects);
    }
    Ok(objects)
}

/// Leaves the network of pods to the template. That of sandbox guests does not start if its
/// directory has another file.
fn switch_off_sandbox_network(objects: &mut [Value]) {
    let file = json!({
        "path": "/etc/cni/net.d/reserved",
        "content": "for the network plugin of the template",
    });
    for files in edit::kubeadm_configs(objects).filter_map(|config| config["files"].as_array_mut())
    {
        files.push(file.clone());
    }
}

/// Returns the objects that templates refer to.
fn site_objects(shape: &Shape, flavor: Flavor) -> Result<Vec<Value>> {
    let mut objects = shape.of_kinds(&["Namespace", "Secret", POOL.name])?;
    if flavor == Flavor::PersistentDisks {
        for entry in objects.iter_mut().flat_map(edit::entries) {
            entry["persistentDisk"] = json!([edit::data_disk()]);
        }
    }
    Ok(objects)
}
