//! A cluster at a site whose objects have Chinese names.

use anyhow::{Context, Result, ensure};
use environment::{Environment, cluster::Shape, edit, kinds, steps};
use serde_json::{Value, json};
use xtask::progress::Progress;

use super::site_check::{self, Severity};
use crate::invariants;

const COMPUTE_CLUSTER: &str = "生产集群（一区）";
const FOLDER: &str = "容器平台/生产 环境";
const DATASTORE: &str = "数据存储＃1";
const DATASTORE_CLUSTER: &str = "存储集群";
const SWITCH: &str = "业务交换机";
const PORT_GROUP: &str = "节点网络：A&B";
const VM_TEMPLATE: &str = "节点模板";

/// Adds the objects to an inventory.
pub fn add_to(inventory: &mut Value) -> Result<()> {
    let hosts = json!([{"name": "主机一", "ip": "127.20.9.21"}]);
    let template = json!({
        "name": VM_TEMPLATE,
        "cluster": COMPUTE_CLUSTER,
        "datastore": DATASTORE,
        "disksGb": [40],
        "nics": ["dvs-kubernetes/pg-nodes"],
    });
    for (list, object) in [
        ("clusters", json!({"name": COMPUTE_CLUSTER, "hosts": hosts})),
        ("folders", json!(FOLDER)),
        (
            "datastores",
            json!({"name": DATASTORE, "cluster": DATASTORE_CLUSTER, "capacityGb": 2000}),
        ),
        (
            "switches",
            json!({"name": SWITCH, "portGroups": [{"name": PORT_GROUP, "vlan": 100}]}),
        ),
        ("templates", template),
    ] {
        inventory[list].as_array_mut().context(list)?.push(object);
    }
    Ok(())
}

/// Checks the site, creates the cluster with thin and persistent disks, and deletes it.
pub async fn run(environment: &mut Environment, shape: &Shape, progress: &Progress) -> Result<()> {
    let placement = json!({
        "folder": FOLDER,
        "datastoreCluster": DATASTORE_CLUSTER,
        "switch": SWITCH,
        "portGroup": PORT_GROUP,
        "provisioning": "Thin",
    });
    let mut objects = shape.objects()?;
    for (name, value) in [
        ("failureDomains", json!([{"name": COMPUTE_CLUSTER}])),
        ("placement", placement),
        (
            "versions",
            json!([{"kubernetes": shape.version, "vmTemplate": VM_TEMPLATE}]),
        ),
    ] {
        edit::set_variable(&mut objects, name, value)?;
    }
    let disk = json!({
        "slot": 0,
        "quantityGB": 10,
        "datastoreName": DATASTORE,
        "path": edit::DATA_PATH,
        "provisioning": "Thin",
    });
    let workers = objects
        .iter_mut()
        .rfind(|object| object["kind"] == kinds::POOL.name);
    workers.context("no pool")?["spec"]["pool"][0]["persistentDisk"] = json!([disk]);

    let names = [
        format!("--template={VM_TEMPLATE}"),
        format!("--folder={FOLDER}"),
        format!("--datastore={DATASTORE}"),
        format!("--port-group={SWITCH}/{PORT_GROUP}"),
    ];
    let found = site_check::run(environment, shape, &objects, &names).await?;
    ensure!(
        found.iter().all(|finding| finding.severity == Severity::Ok),
        "{found:#?}"
    );

    steps::apply_as_user(environment, &objects).await?;
    steps::available(environment, shape, progress).await?;
    for vm in steps::vms(environment, shape).await? {
        let disks = vm["vmConfig"]["disks"].as_array().context("no disks")?;
        let is_placed = vm["clusterName"] == COMPUTE_CLUSTER
            && vm["folderName"].as_str() == FOLDER.rsplit('/').next()
            && vm["vmConfig"]["nics"][0]["portGroupName"] == PORT_GROUP
            && disks.len() == 4
            && disks
                .iter()
                .all(|disk| disk["datastoreName"] == DATASTORE && disk["isThin"] == true);
        ensure!(is_placed, "a VM is not as requested: {vm}");
    }
    invariants::hold(environment, shape).await?;
    steps::delete(environment, shape, progress).await?;
    // How a site decodes a query is not known. In UTF-8, Chinese characters begin with E4 to E9.
    let audit = environment.site.control("audit").await?.to_string();
    ensure!(!audit.contains("=%E"), "a query has a Chinese name");
    Ok(())
}
