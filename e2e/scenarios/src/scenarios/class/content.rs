//! Compares the objects, the VMs and the files of memory guests with the file of their cluster.
//!
//! The class is not rendered here. Instead, drawn texts have *marks* such as `mark-17`. A machine
//! must have the marks of its group and no others, which also shows that removed values are gone.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context, Result, ensure};
use k8s_openapi::api::core::v1::Secret;
use kube::Api;
use serde_json::{Value, json};

use super::{
    file::ClusterFile,
    state::{CONTROL_PLANE, Member, State, items, text},
};

const ONLY_CONTROL_PLANE: [&str; 3] = ["certSANs", "controlPlaneArguments", "oidc"];
/// Variables that memory guests store in files.
const IN_FILES: [&str; 5] = [
    "extraDisks",
    "kubeletArguments",
    "proxy",
    "registry",
    "taints",
];

pub fn mark(number: u32) -> String {
    format!("mark-{number}")
}

fn marks(value: &Value) -> BTreeSet<u32> {
    let number = |rest: &str| {
        rest.split(|c: char| !c.is_ascii_digit())
            .next()?
            .parse()
            .ok()
    };
    value
        .to_string()
        .split("mark-")
        .skip(1)
        .filter_map(number)
        .collect()
}

fn same(what: &str, found: &Value, written: &Value) -> Result<()> {
    ensure!(
        found == written,
        "{what}: {found}, but the file has {written}"
    );
    Ok(())
}

fn same_marks(what: &str, found: &Value, written: &Value) -> Result<()> {
    same(
        &format!("marks in {what}"),
        &json!(marks(found)),
        &json!(marks(written)),
    )
}

/// Returns the variables of a group by their names.
fn variables(topology: &Value, group: &Value) -> Value {
    let overrides = items(&group["variables"]["overrides"]);
    let all = items(&topology["variables"]).iter().chain(overrides);
    all.map(|variable| (text(&variable["name"]), variable["value"].clone()))
        .collect()
}

/// `objects` are those of the file: the Cluster, and then its pools.
pub async fn check(file: &ClusterFile<'_>, state: &State, objects: &[Value]) -> Result<()> {
    let topology = &objects[0]["spec"]["topology"];
    let stored = state.object("Cluster", &file.shape.name);
    same_marks("the topology", &stored["spec"]["topology"], topology)?;
    for pool in &objects[1..] {
        let name = text(&pool["metadata"]["name"]);
        same(
            name,
            &state.object("DCSIpHostnamePool", name)["spec"],
            &pool["spec"],
        )?;
    }
    let values = variables(topology, &Value::Null);
    let infrastructure = text(&stored["spec"]["infrastructureRef"]["name"]);
    let spec = &state.object("DCSCluster", infrastructure)["spec"];
    for name in ["failureDomains", "serviceAddresses"] {
        same(
            name,
            &json!(items(&spec[name])),
            &json!(items(&values[name])),
        )?;
    }
    let is_apart = json!(values["controlPlaneHA"] == true);
    same(
        "controlPlaneHA",
        &spec["controlPlaneHA"]["enabled"],
        &is_apart,
    )?;

    let workers = items(&topology["workers"]["machineDeployments"]).iter();
    let mut groups: BTreeMap<_, _> = workers.map(|group| (text(&group["name"]), group)).collect();
    groups.insert(CONTROL_PLANE, &topology["controlPlane"]);
    for (name, group) in &groups {
        let members = state
            .machines
            .values()
            .filter(|member| member.group == *name);
        // Without the field, an autoscaler chooses the number.
        if let Some(replicas) = group.get("replicas") {
            let count = json!(members.count());
            same(&format!("machines of {name}"), &count, replicas)?;
        }
        // A group without machines needs its Secrets when it grows.
        for written in items(&variables(topology, group)["files"]) {
            content_of(file, written).await?;
        }
    }
    for (name, member) in &state.machines {
        let check = async {
            let group = groups
                .get(member.group.as_str())
                .context("the file lacks its group")?;
            let mut values = variables(topology, group);
            let unused = if member.group == CONTROL_PLANE {
                &["taints"][..]
            } else {
                &ONLY_CONTROL_PLANE
            };
            for name in unused {
                values[name] = Value::Null;
            }
            same(
                "version",
                &member.machine["spec"]["version"],
                &topology["version"],
            )?;
            same_marks(
                "its labels",
                &member.machine["metadata"]["labels"],
                &group["metadata"],
            )?;
            let specs = json!([member.bootstrap["spec"], member.infrastructure["spec"]]);
            same_marks("its objects", &specs, &values)?;
            check_vm(state, member, &values)?;
            check_guest(file, member, &values).await
        };
        check.await.with_context(|| name.clone())?;
    }
    Ok(())
}

fn check_vm(state: &State, member: &Member, values: &Value) -> Result<()> {
    let hardware = &member.vm["vmConfig"];
    let number =
        |variable: &str, field: &str, default| values[variable][field].as_u64().unwrap_or(default);
    let size = json!([number("size", "cpus", 4), number("size", "memoryMB", 8192)]);
    same(
        "size",
        &json!([
            hardware["cpu"]["quantity"],
            hardware["memory"]["quantityMB"]
        ]),
        &size,
    )?;
    same(
        "port group",
        &hardware["nics"][0]["portGroupName"],
        &values["placement"]["portGroup"],
    )?;

    let extra = items(&values["extraDisks"]).iter();
    let mut written: Vec<_> = extra
        .filter_map(|disk| disk["sizeGB"].as_u64())
        .chain(["containerdGB", "kubeletGB"].map(|field| number("disks", field, 100)))
        .chain((member.group == CONTROL_PLANE).then(|| number("disks", "etcdGB", 10)))
        .filter(|size| *size > 0)
        .collect();
    let persistent = state.persistent_volumes();
    let mut found: Vec<_> = items(&hardware["disks"])
        .iter()
        .filter(|disk| {
            disk["systemVolume"] == false && !persistent.contains_key(text(&disk["volumeUrn"]))
        })
        .filter_map(|disk| disk["quantityGB"].as_u64())
        .collect();
    written.sort_unstable();
    found.sort_unstable();
    same("disks", &json!(found), &json!(written))
}

/// Checks what the guest has made of its boot data.
async fn check_guest(file: &ClusterFile<'_>, member: &Member, values: &Value) -> Result<()> {
    let route = format!("vms/{}/files", text(&member.vm["id"]));
    let files = file.environment.site.control(&route).await?;
    for written in items(&values["files"]) {
        let path = text(&written["path"]);
        let content = content_of(file, written).await?;
        let mut expected = text(&content).to_owned();
        if values["boot"]["format"] == "cloud-config" {
            expected = expected.replace("\r\n", "\n");
        }
        // As in Cluster API's own provider, a file ends with one line break.
        let found = files[path].as_str().map(|text| text.trim_end_matches('\n'));
        same(path, &json!(found), &json!(expected.trim_end_matches('\n')))?;
    }
    let contents = files.as_object().context("no files")?.values();
    let all: String = contents.map(text).collect();
    for variable in ["preKubeadmCommands", "postKubeadmCommands"] {
        for command in items(&values[variable]) {
            ensure!(all.contains(text(command)), "no file has {command}");
        }
    }
    let found = marks(&files);
    let needed = marks(&json!(IN_FILES.map(|name| &values[name])));
    ensure!(
        needed.is_subset(&found) && found.is_subset(&marks(values)),
        "its files have the marks {found:?}, but its variables are {values}"
    );
    let serves =
        member.group == CONTROL_PLANE && values["controlPlaneEndpoint"]["vrid"].is_number();
    let has_pod = files["/etc/kubernetes/manifests/keepalived.yaml"].is_string();
    same("keepalived", &json!(has_pod), &json!(serves))
}

async fn content_of(file: &ClusterFile<'_>, written: &Value) -> Result<Value> {
    let Some(name) = written["secret"]["name"].as_str() else {
        return Ok(written["content"].clone());
    };
    let client = file.environment.management.client.clone();
    let secret = Api::<Secret>::namespaced(client, &file.shape.namespace)
        .get(name)
        .await?;
    let content = secret
        .data
        .unwrap_or_default()
        .remove(text(&written["secret"]["key"]));
    Ok(String::from_utf8(content.context("the Secret lacks the key")?.0)?.into())
}
