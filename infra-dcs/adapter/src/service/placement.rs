//! Site details, and resolution of names to URNs. VRM matches names partially, so results are
//! filtered again here.

use dcs_proto::{
    MachineError,
    error::Reason,
    v1::{
        Capability, ComputeCluster, GetSiteRequest, ListComputeClustersRequest,
        ListComputeClustersResponse, NetworkReference, ObjectKind, Placement,
        ResolvePlacementRequest, Site, Template, Unresolved,
    },
};

use super::{datastores, templates};
use crate::{
    inventory::{self, name_filter, template_filter},
    session::Session,
    vrm::{path_of, wire},
};

pub(crate) async fn site(session: &Session, _: GetSiteRequest) -> Result<Site, MachineError> {
    let site: wire::NamedObject = session.vrm.get_cached(&session.site_path, &[]).await?;
    let version = session.site_version().await;
    let capabilities = capabilities(&version).into_iter().map(Into::into).collect();
    Ok(Site {
        id: session.site.clone(),
        urn: site.urn,
        name: site.name,
        status: site.status.unwrap_or_default(),
        version,
        capabilities,
    })
}

/// Returns the capabilities of a DCS release. An unknown version counts as the latest.
fn capabilities(version: &str) -> Vec<Capability> {
    let number = version
        .trim_start_matches(|character: char| !character.is_ascii_digit())
        .split('.')
        .next();
    let is_old = number
        .and_then(|number| number.parse::<u32>().ok())
        .is_some_and(|number| number < 8);
    let on_stopped = (!is_old).then_some(Capability::MediaOnStopped);
    on_stopped
        .into_iter()
        .chain([Capability::MediaDetachRunning])
        .collect()
}

pub(super) async fn compute_clusters(
    session: &Session,
    request: ListComputeClustersRequest,
) -> Result<ListComputeClustersResponse, MachineError> {
    let listed: wire::UnpagedLists = session
        .vrm
        .get_cached(&format!("{}/clusters", session.site_path), &[])
        .await?;
    let all = hosts(session, &[]).await?;
    let mut compute_clusters: Vec<_> = listed
        .clusters
        .into_iter()
        .map(|cluster| capacity(cluster, &all))
        .collect();
    if !request.datastore_urn.is_empty() {
        let connected = hosts(session, &[("scope", &request.datastore_urn)]).await?;
        compute_clusters.retain(|cluster| {
            let own = connected
                .iter()
                .filter(|host| host.cluster_urn == cluster.urn);
            u32::try_from(own.count()) == Ok(cluster.hosts)
        });
    }
    Ok(ListComputeClustersResponse { compute_clusters })
}

async fn hosts(session: &Session, query: &[(&str, &str)]) -> Result<Vec<wire::Host>, MachineError> {
    session
        .vrm
        .list_cached(&format!("{}/hosts", session.site_path), query, "hosts")
        .await
}

/// Adds up the hosts of a compute cluster.
fn capacity(cluster: wire::NamedObject, hosts: &[wire::Host]) -> ComputeCluster {
    let mut total = ComputeCluster {
        urn: cluster.urn,
        name: cluster.name,
        ..ComputeCluster::default()
    };
    for host in hosts.iter().filter(|host| host.cluster_urn == total.urn) {
        total.hosts += 1;
        total.usable_hosts += u32::from(host.status == "normal" && !host.is_maintaining);
        total.cpus += wire::number(&host.cpu_total_cores)
            .parse::<u32>()
            .unwrap_or_default();
        total.memory_mib += wire::number(&host.mem_quantity_mb)
            .parse::<u64>()
            .unwrap_or_default();
    }
    total
}

pub(super) async fn resolve(
    session: &Session,
    request: ResolvePlacementRequest,
) -> Result<Placement, MachineError> {
    let mut placement = match resolve_names(session, request.clone()).await {
        Ok(placement) if placement.unresolved.is_empty() => placement,
        Err(error) if error.reason != Reason::NotFound => return Err(error),
        // The object may have been added or replaced since it was cached.
        _ => {
            session.vrm.expire_stable();
            resolve_names(session, request.clone()).await?
        }
    };
    if !request.datastores.is_empty() {
        let query: &[(&str, &str)] = &[("scope", &placement.compute_cluster_urn)];
        let query = if placement.compute_cluster_urn.is_empty() {
            &[]
        } else {
            query
        };
        let path = format!("{}/datastores", session.site_path);
        let mut known: Vec<wire::Datastore> =
            session.vrm.list_cached(&path, query, "datastores").await?;
        for wanted in &request.datastores {
            let shown = known.clone();
            let urn = take(
                datastores::select(wanted, &mut known, &session.datastore_ranking),
                &mut placement.unresolved,
            )?;
            let warning = shown
                .iter()
                .find(|store| store.urn == urn)
                .and_then(datastores::almost_full);
            placement
                .warnings
                .extend(warning.filter(|warning| !placement.warnings.contains(warning)));
            placement.datastore_urns.push(urn);
        }
    }
    Ok(placement)
}

/// Resolves all names but those of datastores.
async fn resolve_names(
    session: &Session,
    request: ResolvePlacementRequest,
) -> Result<Placement, MachineError> {
    let mut placement = Placement::default();
    let mut home = String::new();
    let mut home_port_group = None;
    if let (None, Some(zone)) = (&request.template, &request.compute_cluster)
        && !zone.urn.is_empty()
    {
        placement.compute_cluster_urn = zone.urn.clone();
        return Ok(placement);
    }
    let template = request.template.unwrap_or_default();
    match template_of(session, &template.name, &template.urn).await {
        Ok(vm) => {
            home = vm.cluster_urn.clone().unwrap_or_default();
            let primary = vm
                .vm_config
                .nics
                .iter()
                .flatten()
                .min_by_key(|nic| nic.sequence_num);
            home_port_group = primary.and_then(|nic| nic.port_group_urn.clone());
            if let Err(problem) =
                templates::check_drive(&session.vrm.get_stable(&path_of(&vm.urn)?, &[]).await?)
            {
                placement.unresolved.push(missing(
                    ObjectKind::VmTemplate,
                    &vm.name,
                    Reason::Unsupported,
                    problem,
                ));
            }
            placement.template = Some(describe(vm));
        }
        Err(LookupError::Unresolved(unresolved)) => placement.unresolved.push(unresolved),
        Err(LookupError::Failed(error)) => return Err(error),
    }
    let selects_cluster = request.compute_cluster.is_some();
    placement.compute_cluster_urn = match request.compute_cluster {
        None => home,
        Some(reference) if !reference.urn.is_empty() => reference.urn,
        Some(reference) => {
            let listed: wire::UnpagedLists = session
                .vrm
                .get_stable(
                    &format!("{}/clusters", session.site_path),
                    &name_filter("name", &reference.name),
                )
                .await?;
            let found = exactly(ObjectKind::ComputeCluster, &reference.name, listed.clusters);
            take(found, &mut placement.unresolved)?
        }
    };
    placement.folder_urn = match request.folder {
        None => String::new(),
        Some(reference) if !reference.urn.is_empty() => reference.urn,
        Some(reference) => take(
            folder(session, &reference.name).await,
            &mut placement.unresolved,
        )?,
    };
    for network in &request.networks {
        let mut found = port_group(session, network, home_port_group.as_deref()).await;
        if selects_cluster
            && let Ok(urn) = &found
            && !is_connected(session, urn, &placement.compute_cluster_urn).await
        {
            let name = if network.port_group_name.is_empty() {
                urn
            } else {
                &network.port_group_name
            };
            let message = format!(
                "port group {name} is not available in the target compute cluster; add the hosts \
                 of the compute cluster to the distributed switch, or select another port group"
            );
            found = Err(missing(ObjectKind::PortGroup, name, Reason::NotFound, message).into());
        }
        let urn = take(found, &mut placement.unresolved)?;
        placement.port_group_urns.push(urn);
    }
    Ok(placement)
}

pub(super) type Found = Result<String, Unresolved>;

/// Why a name has no URN.
enum LookupError {
    /// The site has no single, usable object with this name.
    Unresolved(Unresolved),
    /// The site could not be read.
    Failed(MachineError),
}

impl From<Unresolved> for LookupError {
    fn from(unresolved: Unresolved) -> Self {
        Self::Unresolved(unresolved)
    }
}

impl From<MachineError> for LookupError {
    fn from(error: MachineError) -> Self {
        Self::Failed(error)
    }
}

/// Returns the URN that was found. An unresolved name is added to the list, and has an empty URN.
fn take(
    found: Result<String, impl Into<LookupError>>,
    unresolved: &mut Vec<Unresolved>,
) -> Result<String, MachineError> {
    let missing = match found.map_err(Into::into) {
        Ok(urn) => return Ok(urn),
        Err(LookupError::Failed(error)) => return Err(error),
        Err(LookupError::Unresolved(missing)) => missing,
    };
    if !unresolved
        .iter()
        .any(|known| known.kind == missing.kind && known.name == missing.name)
    {
        unresolved.push(missing);
    }
    Ok(String::new())
}

pub(super) fn missing(
    kind: ObjectKind,
    name: &str,
    reason: Reason,
    message: impl Into<String>,
) -> Unresolved {
    Unresolved {
        kind: kind.to_string(),
        object_kind: kind.into(),
        name: name.to_owned(),
        reason: reason.into(),
        message: message.into(),
    }
}

/// Returns the URN of the only item with exactly this name.
fn exactly(kind: ObjectKind, name: &str, found: Vec<wire::NamedObject>) -> Found {
    let mut fitting = found.into_iter().filter(|item| item.name == name);
    match (fitting.next(), fitting.next()) {
        (Some(one), None) => Ok(one.urn),
        (Some(one), Some(other)) => {
            let message = format!(
                "{kind} {name} is ambiguous: {} and {} have this name",
                one.urn, other.urn
            );
            Err(missing(kind, name, Reason::Ambiguous, message))
        }
        _ => Err(missing(
            kind,
            name,
            Reason::NotFound,
            format!("{kind} {name} does not exist at the site"),
        )),
    }
}

async fn template_of(session: &Session, name: &str, urn: &str) -> Result<wire::Vm, LookupError> {
    let kind = ObjectKind::VmTemplate;
    let urn = if urn.is_empty() {
        let path = format!("{}/vms", session.site_path);
        let found: Vec<wire::NamedObject> = session
            .vrm
            .list_stable(&path, &template_filter(name), "vms")
            .await?;
        exactly(kind, name, found)?
    } else {
        urn.to_owned()
    };
    match session
        .vrm
        .get_stable::<wire::Vm>(&path_of(&urn)?, &[])
        .await
    {
        Ok(vm) if vm.is_template == Some(true) => Ok(vm),
        Ok(_) => {
            let message = format!("{name} is a virtual machine, not a template");
            Err(missing(kind, name, Reason::Invalid, message).into())
        }
        Err(error) if error.reason == Reason::NotFound => {
            let message = format!("{kind} {name} does not exist at the site");
            Err(missing(kind, name, Reason::NotFound, message).into())
        }
        Err(error) => Err(error.into()),
    }
}

fn describe(vm: wire::Vm) -> Template {
    let disks = super::disk_order::sorted(&vm);
    let system = disks.first();
    Template {
        urn: vm.urn,
        name: vm.name,
        cpus: vm.vm_config.cpu.quantity,
        memory_mib: vm.vm_config.memory.quantity_mb,
        system_disk_gib: system.map(|disk| disk.quantity_gb).unwrap_or_default(),
        system_datastore_urn: system
            .and_then(|disk| disk.datastore_urn.clone())
            .unwrap_or_default(),
        os_type: vm
            .os_options
            .and_then(|options| options.os_type)
            .unwrap_or_default(),
        architecture: architecture(vm.arch.as_deref().unwrap_or_default()).to_owned(),
    }
}

/// Converts a CPU architecture to the name that Kubernetes uses. Returns an empty text for unknown
/// ones.
fn architecture(word: &str) -> &'static str {
    match word.to_lowercase().as_str() {
        "x86" | "x86_64" => "amd64",
        "arm" | "arm64" | "aarch64" => "arm64",
        _ => "",
    }
}

/// Returns the URN of a VM folder. `a/b` names folder `b` in folder `a`.
async fn folder(session: &Session, name: &str) -> Result<String, LookupError> {
    let mut parent = format!("urn:sites:{}", session.site);
    for part in name.split('/') {
        let found = inventory::folders(session, &parent).await?;
        match exactly(ObjectKind::Folder, part, found) {
            Ok(urn) => parent = urn,
            Err(unresolved) if part == name => return Err(unresolved.into()),
            Err(unresolved) => {
                let message = format!("folder {name}: {}", unresolved.message);
                return Err(LookupError::Unresolved(Unresolved {
                    name: name.to_owned(),
                    message,
                    ..unresolved
                }));
            }
        }
    }
    Ok(parent)
}

/// Returns the URN of a port group. A name without a switch must be unique at the site. Without a
/// name, it is `of_template`: that of the VM template's first NIC.
async fn port_group(
    session: &Session,
    wanted: &NetworkReference,
    of_template: Option<&str>,
) -> Result<String, LookupError> {
    let NetworkReference {
        switch_name,
        port_group_name,
        port_group_urn,
    } = wanted;
    if !port_group_urn.is_empty() {
        return Ok(port_group_urn.clone());
    }
    if port_group_name.is_empty() {
        let message = "a NIC names no port group, and the VM template has none; set portGroupName";
        return of_template
            .map(str::to_owned)
            .ok_or_else(|| missing(ObjectKind::PortGroup, "", Reason::NotFound, message).into());
    }
    let path = format!("{}/dvswitchs", session.site_path);
    let switches = if switch_name.is_empty() {
        let listed: wire::UnpagedLists = session.vrm.get_stable(&path, &[]).await?;
        listed
            .dv_switchs
            .into_iter()
            .map(|switch| switch.urn)
            .collect()
    } else {
        let listed: wire::UnpagedLists = session
            .vrm
            .get_stable(&path, &name_filter("name", switch_name))
            .await?;
        vec![exactly(ObjectKind::Switch, switch_name, listed.dv_switchs)?]
    };
    let mut groups: Vec<wire::NamedObject> = Vec::new();
    for switch in switches {
        let path = format!("{}/portgroups", path_of(&switch)?);
        groups.append(
            &mut session
                .vrm
                .list_stable(
                    &path,
                    &name_filter("portGroupName", port_group_name),
                    "portGroups",
                )
                .await?,
        );
    }
    exactly(ObjectKind::PortGroup, port_group_name, groups).map_err(|unresolved| {
        let cure = match unresolved.reason() {
            Reason::Ambiguous => "; set dvSwitchName".to_owned(),
            _ if !switch_name.is_empty() => {
                format!(" on switch {switch_name}; correct portGroupName or dvSwitchName")
            }
            _ => String::new(),
        };
        LookupError::Unresolved(Unresolved {
            message: format!("{}{cure}", unresolved.message),
            ..unresolved
        })
    })
}

/// Returns whether the switch of a port group has hosts of a compute cluster. If the site does not
/// report its hosts, this is assumed.
async fn is_connected(session: &Session, port_group: &str, compute_cluster: &str) -> bool {
    let Some((switch, _)) = port_group.split_once(":portgroups:") else {
        return true;
    };
    let hosts = hosts(session, &[("scope", switch)])
        .await
        .unwrap_or_default();
    hosts.is_empty()
        || hosts
            .iter()
            .any(|host| host.cluster_urn.is_empty() || host.cluster_urn == compute_cluster)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reports_capabilities_by_release() {
        for (version, expected) in [
            ("8.8.1", true),
            ("", true),
            ("V6.5.1", false),
            ("6.3.0", false),
        ] {
            assert_eq!(
                capabilities(version).contains(&Capability::MediaOnStopped),
                expected,
                "{version}"
            );
        }
    }

    #[test]
    fn matches_exact_name_only() {
        let item = |urn: &str, name: &str| wire::NamedObject {
            urn: urn.into(),
            name: name.into(),
            ..wire::NamedObject::default()
        };
        let found = vec![item("1", "Node"), item("2", "node"), item("3", "node-2")];
        assert_eq!(exactly(ObjectKind::VmTemplate, "node", found).unwrap(), "2");
        let twice = exactly(
            ObjectKind::VmTemplate,
            "n",
            vec![item("1", "n"), item("2", "n")],
        )
        .unwrap_err();
        assert_eq!(twice.reason(), Reason::Ambiguous);
    }
}
