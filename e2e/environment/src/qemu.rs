//! Clusters whose machines are QEMU guests.

use std::time::Duration;

use anyhow::{Context, Result};
use serde_json::{Value, json};

use crate::{
    cluster::Shape,
    edit,
    environment::Environment,
    flavor::{self, Flavor},
    manifests,
    mirror::Mirror,
    network::Guests,
};

/// Timeout for a machine, and for the pods on it, with software emulation.
pub const TIMEOUT: Duration = Duration::from_secs(2400);

const KUBEADM_COMMANDS: [&str; 2] = ["initConfiguration", "joinConfiguration"];

/// Variables for VMs that share the processors and the memory of one host.
const SMALL_VMS: [(&str, &str); 4] = [
    ("DCS_CONTROL_PLANE_CPUS", "2"),
    ("DCS_CONTROL_PLANE_MEMORY", "3072"),
    ("DCS_WORKER_CPUS", "1"),
    ("DCS_WORKER_MEMORY", "2048"),
];

/// Returns the objects of the default template, for VMs that reach a mirror and no other registry.
/// The workers have this VM template, and so has the control plane at a site without sandboxes.
pub async fn render(
    environment: &Environment,
    shape: &Shape,
    mirror: &Mirror,
    template: &str,
) -> Result<Vec<Value>> {
    let time_servers = format!("[{}]", environment.network.site_address());
    let variables = [
        (
            if shape.network.guests == Guests::Qemu {
                "DCS_VM_TEMPLATE"
            } else {
                "DCS_WORKER_VM_TEMPLATE"
            },
            template,
        ),
        ("DCS_REGISTRY_MIRROR", &mirror.url),
        ("DCS_REGISTRY_CA_B64", &mirror.authority),
        ("DCS_NTP_SERVERS", &time_servers),
    ];
    let mut objects = flavor::render(
        environment,
        shape,
        Flavor::Default,
        &[variables, SMALL_VMS].concat(),
    )
    .await?;
    for config in edit::kubeadm_configs(&mut objects)
        .filter(|config| config.get("initConfiguration").is_some())
    {
        for command in KUBEADM_COMMANDS {
            config[command]["timeouts"] = kubeadm_timeouts();
        }
        if shape.network.guests == Guests::Sandbox {
            // A sandbox has the clock of the host, and no program to set it.
            config["ntp"] = Value::Null;
        }
    }
    Ok(objects)
}

/// Lets kubeadm wait for an emulated control plane. The class has no variable for that.
pub fn extend_timeouts_of_class(objects: &mut [Value]) -> Result<()> {
    let selector = json!({
        "apiVersion": "controlplane.cluster.x-k8s.io/v1beta2",
        "kind": "KubeadmControlPlaneTemplate",
        "matchResources": {"controlPlane": true},
    });
    let patches = KUBEADM_COMMANDS.map(|command| {
        let path = format!("/spec/template/spec/kubeadmConfigSpec/{command}/timeouts");
        json!({"op": "add", "path": path, "value": kubeadm_timeouts()})
    });
    let definition = json!({"selector": selector, "jsonPatches": patches});
    edit::find(objects, "ClusterClass", "basalt-v1")?["spec"]["patches"]
        .as_array_mut()
        .context("the class has no patches")?
        .push(json!({"name": "emulation", "definitions": [definition]}));
    Ok(())
}

/// Lets machines of the class have one CPU. Two emulated ones wait for each other whenever the host
/// gives a core to the control plane, so a boot on two cores takes several times as long.
pub fn allow_one_cpu(objects: &mut [Value]) -> Result<()> {
    let mut variables = edit::find(objects, "ClusterClass", "basalt-v1")?["spec"]["variables"]
        .as_array_mut()
        .into_iter()
        .flatten();
    let size = variables
        .find(|variable| variable["name"] == "size")
        .context("the class has no variable size")?;
    size["schema"]["openAPIV3Schema"]["properties"]["cpus"]["minimum"] = json!(1);
    Ok(())
}

/// Lets the class's flannel check its firewall rules once an hour instead of every 5 s. Each check
/// starts iptables many times, which takes up to a third of an emulated CPU. flannel has a CPU
/// request and the pods of tests have none, so they would get too little to answer their probes.
pub fn slow_down_flannel(objects: &mut [Value]) -> Result<()> {
    let manifest = objects
        .iter_mut()
        .find_map(|object| object.pointer_mut("/data/flannel.yaml"))
        .context("the class has no add-on flannel")?;
    let mut documents = manifests::documents(manifest.as_str().unwrap_or_default())?;
    edit::find(&mut documents, "DaemonSet", "flannel")?
        .pointer_mut("/spec/template/spec/containers/0/env")
        .and_then(Value::as_array_mut)
        .context("flannel has no environment variables")?
        .push(json!({"name": "FLANNELD_IPTABLES_RESYNC", "value": "3600"}));
    let documents: Vec<_> = documents.iter().map(Value::to_string).collect();
    *manifest = json!(documents.join("\n---\n"));
    Ok(())
}

/// An emulated API server starts in three minutes, and kubeadm waits for one.
fn kubeadm_timeouts() -> Value {
    json!({"kubernetesAPICallSeconds": 900, "controlPlaneComponentHealthCheckSeconds": 900})
}
