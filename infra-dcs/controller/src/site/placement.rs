//! Judges what a site has resolved for a new VM, within the limits of a `DCSClusterIdentity`.

use dcs_proto::v1;

use super::{
    Site,
    limits::{LimitCheck, check_request},
    request,
};
use crate::{
    api::{DCSMachineSpec, MachineReason, Problem, machine::NetworkConfig},
    records::machine::Placement,
};

/// What decides where a VM is created.
#[derive(Clone, Copy)]
pub struct NewVm<'a> {
    /// Spec of its machine.
    pub spec: &'a DCSMachineSpec,
    /// Failure domain of its Machine.
    pub failure_domain: Option<&'a str>,
    /// Its pool entry.
    pub network: Option<&'a NetworkConfig>,
}

fn refusal(message: String) -> Problem<MachineReason> {
    Problem::new(MachineReason::NotAllowedByIdentity, message)
}

fn limits_of(site: &Site) -> Option<LimitCheck<'_>> {
    LimitCheck::new(site.identity()?)
}

impl NewVm<'_> {
    /// Returns the request that resolves its names.
    pub fn names(self) -> v1::ResolvePlacementRequest {
        request::placement(self.spec, self.failure_domain, self.network)
    }

    /// Checks the limits that need no call to the site.
    pub fn check_names(self, site: &Site) -> Result<(), Problem<MachineReason>> {
        let Some(mut limits) = limits_of(site) else {
            return Ok(());
        };
        limits.machine("spec", self.spec);
        limits.take_result().map_err(refusal)?;
        check_request(&mut limits, &self.names());
        limits.take_result().map_err(refusal)
    }

    /// Returns the placement that the site has found, unless it is incomplete or exceeds the limits.
    pub async fn place(
        self,
        site: &Site,
        found: &v1::Placement,
    ) -> Result<Placement, Problem<MachineReason>> {
        self.check_names(site)?;
        let placement = request::to_placement(self.spec, self.failure_domain, found)?;
        let Some(mut limits) = limits_of(site) else {
            return Ok(placement);
        };
        limits.size("spec", self.spec, placement.template_gb.unwrap_or_default());
        let urn = &placement.compute_cluster;
        if self.names().compute_cluster.is_none() && !limits.allows_compute_cluster(urn) {
            let all = site.compute_clusters().await.map_err(|error| {
                Problem::new(
                    MachineReason::SiteUnreachable,
                    format!("reading the compute clusters: {error}"),
                )
            })?;
            let name = all
                .iter()
                .find(|cluster| cluster.urn == *urn)
                .map_or(urn, |cluster| &cluster.name);
            limits.compute_cluster(
                "spec.resource is not set, so that the VM template decides",
                name,
            );
        }
        limits.take_result().map_err(refusal)?;
        Ok(placement)
    }
}
