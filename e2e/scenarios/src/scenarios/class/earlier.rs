//! A cluster of the class `dcs` changes to `basalt-v1`, as `docs/cluster-templates.md` describes.

use std::{fs, slice, time::Duration};

use anyhow::{Context, Result, ensure};
use environment::{
    Environment,
    cluster::Shape,
    edit, example,
    flavor::{self, Flavor},
    manifests,
    mirror::Mirror,
    network::Guests,
    steps,
};
use serde_json::json;
use xtask::progress::Progress;

use super::file::{self, ClusterFile};
use crate::scenarios::pod_network;

const TIMEOUT: Duration = Duration::from_secs(180);

pub async fn run(environment: &mut Environment, shape: &Shape, progress: &Progress) -> Result<()> {
    let name = &shape.name;
    let has_programs = shape.network.guests == Guests::Sandbox;
    let file = ClusterFile::new(environment, shape, progress).await?;
    // The registry of the site ignores the directories in the name of an image.
    let mirror = Mirror::start(shape.network).await?;
    let variables = [
        ("DCS_REGISTRY_MIRROR", &*format!("{}/v2/cache", mirror.url)),
        ("DCS_REGISTRY_CA_B64", &mirror.authority),
    ];
    let mut objects = flavor::render(environment, shape, Flavor::Topology, &variables).await?;
    let pool = objects
        .iter_mut()
        .find(|object| object["metadata"]["name"] == format!("{name}-worker-pool"));
    let entries = &mut pool.context("no pool of workers")?["spec"]["pool"];
    *entries = json!([entries[0]]);
    entries[0]["persistentDisk"] = json!([edit::data_disk()]);
    fs::write(&file.path, manifests::list(&objects))?;
    file.apply(0).await?;
    let volumes = "get dcsiphostnamepools --output jsonpath={..volumeUrn}{..phase}";
    let before = file.expect(volumes, 0).await?;
    if has_programs {
        let find = "grep -A1 /v2/cache /etc/containerd/certs.d/_default/hosts.toml | grep -x 'override_path = true'";
        steps::run_on(environment, shape, &shape.first_worker_node(), find).await?;
    }

    let mut cluster = manifests::documents(&example::read("basic", shape)?)?.remove(0);
    let topology = &mut cluster["spec"]["topology"];
    topology["variables"][0]["value"] = json!({"host": shape.endpoint()});
    let pool = |pool| json!({"overrides": [{"name": "pool", "value": {"name": format!("{name}-{pool}")}}]});
    topology["controlPlane"]["variables"] = pool("cp-pool");
    let workers = &mut topology["workers"]["machineDeployments"][0];
    workers["variables"] = pool("worker-pool");
    workers["rollout"]["strategy"] =
        json!({"type": "RollingUpdate", "rollingUpdate": {"maxSurge": 0, "maxUnavailable": 1}});
    fs::write(&file.path, cluster.to_string())?;
    let plan = file.plan(1).await?;
    ensure!(
        plan["blockers"][0]["obstacle"] == "AddOn",
        "flannel would be managed twice: {plan}"
    );
    file.expect(&format!("delete clusterresourceset {name}-flannel"), 0)
        .await?;
    let plan = file.change().await?;
    ensure!(
        plan["groups"][1]["keptDisks"] == json!([edit::DATA_PATH]),
        "the plan is {plan}"
    );
    ensure!(
        !plan["warnings"].to_string().contains("also the endpoint"),
        "the cluster is taken for another one: {plan}"
    );
    let after = file.expect(volumes, 0).await?;
    ensure!(
        before == after && after.contains("Attached"),
        "the volumes {before} became {after}"
    );
    if has_programs {
        let nodes = file
            .expect("get machines --output jsonpath={..nodeRef.name}", 0)
            .await?;
        let nodes = nodes.split_once(' ').context("there are not two nodes")?;
        pod_network::check(environment, shape, nodes.into(), TIMEOUT, progress).await?;
    }
    file::delete_all(environment, slice::from_ref(shape), progress).await
}
