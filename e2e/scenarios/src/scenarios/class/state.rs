//! A cluster at one time: its objects, and its VMs and volumes at the site.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context, Result, ensure};
use environment::{Environment, cluster::Shape, tree};
use serde_json::{Value, json};

pub const CONTROL_PLANE: &str = "control-plane";
pub const GROUP_LABEL: &str = "topology.cluster.x-k8s.io/deployment-name";

pub struct State {
    objects: Vec<Value>,
    pub machines: BTreeMap<String, Member>,
    /// The VM of each volume of the site, or null, by the URN of the volume.
    volumes: BTreeMap<String, Value>,
}

/// A Machine with what belongs to it. Parts that do not exist yet are null.
pub struct Member {
    pub group: String,
    pub machine: Value,
    pub infrastructure: Value,
    pub bootstrap: Value,
    pub vm: Value,
}

pub fn items(list: &Value) -> &[Value] {
    list.as_array().map_or(&[], Vec::as_slice)
}

pub fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

impl State {
    pub async fn read(environment: &Environment, shape: &Shape) -> Result<Self> {
        let objects = tree::objects(&environment.management.client, &shape.namespace).await?;
        let vms = environment.site.control("vms").await?;
        let volumes = environment.site.control("volumes").await?;
        let attachment = |volume: &Value| (text(&volume["urn"]).to_owned(), volume["vm"].clone());
        let mut state = Self {
            objects: objects.iter().map(|object| json!(object)).collect(),
            machines: BTreeMap::new(),
            volumes: items(&volumes).iter().map(attachment).collect(),
        };
        for machine in &state.objects {
            let spec = &machine["spec"];
            if machine["kind"] != "Machine" || spec["clusterName"] != shape.name {
                continue;
            }
            let follow = |to: &Value| state.object(text(&to["kind"]), text(&to["name"])).clone();
            let infrastructure = follow(&spec["infrastructureRef"]);
            let urn = &infrastructure["spec"]["vmUrn"];
            let vm = items(&vms).iter().find(|vm| vm["urn"] == *urn);
            let group = machine["metadata"]["labels"][GROUP_LABEL].as_str();
            let member = Member {
                group: group.unwrap_or(CONTROL_PLANE).to_owned(),
                machine: machine.clone(),
                bootstrap: follow(&spec["bootstrap"]["configRef"]),
                vm: vm.cloned().unwrap_or_default(),
                infrastructure,
            };
            let name = text(&machine["metadata"]["name"]).to_owned();
            state.machines.insert(name, member);
        }
        Ok(state)
    }

    /// Returns an object of the namespace, or null.
    pub fn object(&self, kind: &str, name: &str) -> &Value {
        let is_named =
            |object: &&Value| object["kind"] == kind && object["metadata"]["name"] == name;
        self.objects.iter().find(is_named).unwrap_or_default()
    }

    /// Returns the mount point of each persistent volume of the namespace, by its URN.
    pub fn persistent_volumes(&self) -> BTreeMap<&str, &Value> {
        let objects = self.objects.iter();
        let disks = objects.flat_map(|pool| items(&pool["status"]["persistentDiskStatus"]));
        disks
            .filter_map(|disk| Some((disk["volumeUrn"].as_str()?, &disk["path"])))
            .collect()
    }

    /// No edit deletes a persistent volume, whatever its plan says.
    pub fn keeps_volumes_of(&self, before: &Self) -> Result<()> {
        for urn in before.persistent_volumes().into_keys() {
            ensure!(self.volumes.contains_key(urn), "the volume {urn} is gone");
        }
        Ok(())
    }

    /// Fails if a machine has gone that the plan does not name, or a disk with it.
    pub fn has_lost_only(&self, plan: &Value, before: &Self) -> Result<()> {
        for (name, old) in &before.machines {
            if let Some(same) = self.machines.get(name) {
                ensure!(same.vm["id"] == old.vm["id"], "{name} has another VM");
                continue;
            }
            let planned = group_of(plan, &old.group);
            let lists = |field: &str, item: &Value| items(&planned[field]).contains(item);
            ensure!(lists("machines", &json!(name)), "{name} is gone unplanned");
            for disk in items(&old.infrastructure["spec"]["vmConfig"]["dcsMachineDiskSpec"]) {
                let path = json!(disk["path"].as_str().unwrap_or("/"));
                // The other members of etcd have its data.
                let is_copied = old.group == CONTROL_PLANE && path == "/var/lib/etcd";
                ensure!(
                    is_copied || lists("lostDisks", &path),
                    "{name} has lost {path} unplanned"
                );
            }
        }
        self.keeps_volumes_of(before)
    }

    /// Fails unless the machines and persistent disks have ended as the plan says.
    pub fn completes(&self, plan: &Value, before: &Self) -> Result<()> {
        self.has_lost_only(plan, before)?;
        let members = before.machines.values().chain(self.machines.values());
        let named = items(&plan["groups"])
            .iter()
            .map(|planned| text(&planned["group"]));
        let groups: BTreeSet<_> = members
            .map(|member| member.group.as_str())
            .chain(named)
            .collect();
        for group in groups {
            for (verb, with, without) in [("create", self, before), ("delete", before, self)] {
                let count = with.machines.iter().filter(|(name, member)| {
                    member.group == group && !without.machines.contains_key(*name)
                });
                let count = count.count();
                ensure!(
                    count == planned(plan, group, verb),
                    "{group}: {verb}d {count} machines"
                );
            }
        }
        for (urn, path) in before.persistent_volumes() {
            let old = before.volumes.get(urn).context("a volume is missing")?;
            let new = &self.volumes[urn];
            let mut members = before.machines.values();
            let Some(holder) = members.find(|member| !old.is_null() && member.vm["id"] == *old)
            else {
                continue;
            };
            let fate = if new.is_null() {
                "detachedDisks"
            } else {
                "keptDisks"
            };
            let is_named = items(&group_of(plan, &holder.group)[fate]).contains(path);
            ensure!(new == old || is_named, "{path} of {old} belongs in {fate}");
        }
        Ok(())
    }
}

fn group_of<'a>(plan: &'a Value, group: &str) -> &'a Value {
    let mut groups = items(&plan["groups"]).iter();
    groups
        .find(|planned| planned["group"] == group)
        .unwrap_or_default()
}

/// Returns how many machines a plan wants to `create` or to `delete`, with those that it replaces.
pub fn planned(plan: &Value, group: &str, verb: &str) -> usize {
    let count = |field: &str| usize::try_from(group_of(plan, group)[field].as_u64()?).ok();
    [verb, "replace"].into_iter().filter_map(count).sum()
}
