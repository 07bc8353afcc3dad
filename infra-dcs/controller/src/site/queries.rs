//! Reads of objects at a site.

use dcs_proto::{MachineError, error::Reason, v1};

use super::Site;

impl Site {
    /// Reads the properties of the site. This requires a login.
    pub async fn properties(&self) -> Result<v1::Site, MachineError> {
        self.call(|mut client, session| async move {
            client.get_site(v1::GetSiteRequest { session }).await
        })
        .await
    }

    /// Reads a VM by its URN.
    pub async fn vm(&self, urn: &str) -> Result<v1::Machine, MachineError> {
        self.call(|mut client, session| async move {
            client
                .get_machine(v1::GetMachineRequest {
                    session,
                    urn: urn.to_owned(),
                })
                .await
        })
        .await
    }

    /// Reads a VM by its URN. Returns `None` if it does not exist.
    pub async fn find_vm(&self, urn: &str) -> Result<Option<v1::Machine>, MachineError> {
        unless_missing(self.vm(urn).await)
    }

    /// Returns whether the site finds any object of a kind. Only then does "not found" say
    /// something about another one.
    pub async fn finds_any(&self, kind: v1::InventoryKind) -> Result<bool, MachineError> {
        self.check_inventory(kind, "").await
    }

    /// Returns whether the other answers of the site agree that a VM is missing: it finds other
    /// VMs, and does not list this one.
    pub async fn confirms_absence(&self, urn: &str) -> Result<bool, MachineError> {
        self.check_inventory(v1::InventoryKind::Machines, urn).await
    }

    async fn check_inventory(
        &self,
        kind: v1::InventoryKind,
        denied: &str,
    ) -> Result<bool, MachineError> {
        let checked = self.call(|mut client, session| async move {
            client
                .check_inventory(v1::CheckInventoryRequest {
                    session,
                    kind: kind.into(),
                    denied_machine_urn: denied.to_owned(),
                })
                .await
        });
        match checked.await {
            // An older adapter cannot check this.
            Err(error) if error.reason == Reason::Unsupported => Ok(true),
            answer => Ok(answer?.finds_objects),
        }
    }

    /// Passes on the answer of a call. "Not found" from a site that finds no VM at all becomes a
    /// temporary error.
    pub async fn unless_doubtful<T>(
        &self,
        answer: Result<T, MachineError>,
    ) -> Result<T, MachineError> {
        match answer {
            Err(error)
                if error.reason == Reason::NotFound
                    && !self.finds_any(v1::InventoryKind::Machines).await? =>
            {
                let message = format!(
                    "{error}, but the site finds no VM or VM template either; check its manager"
                );
                Err(MachineError::new(Reason::Busy, message))
            }
            answer => answer,
        }
    }

    /// Returns the VMs that match a query.
    pub async fn find_vms(
        &self,
        query: v1::FindMachinesRequest,
    ) -> Result<Vec<v1::Machine>, MachineError> {
        let found = self.call(|mut client, session| {
            let request = v1::FindMachinesRequest {
                session,
                ..query.clone()
            };
            async move { client.find_machines(request).await }
        });
        Ok(unless_missing(found.await)?.unwrap_or_default().machines)
    }

    /// Returns the last lines of a VM's console output.
    pub async fn console(
        &self,
        urn: &str,
        owner: &v1::Owner,
        lines: u32,
    ) -> Result<String, MachineError> {
        let console = self.call(|mut client, session| {
            let request = v1::GetConsoleRequest {
                session,
                urn: urn.to_owned(),
                lines,
                owner: Some(owner.clone()),
            };
            async move { client.get_console(request).await }
        });
        Ok(console.await?.output)
    }

    /// Returns the volumes that match a query.
    pub async fn find_volumes(
        &self,
        query: v1::FindVolumesRequest,
    ) -> Result<Vec<v1::Volume>, MachineError> {
        let found = self.call(|mut client, session| {
            let request = v1::FindVolumesRequest {
                session,
                ..query.clone()
            };
            async move { client.find_volumes(request).await }
        });
        Ok(found.await?.volumes)
    }

    /// Reads a task by its ID.
    pub async fn task(&self, id: &str) -> Result<v1::Task, MachineError> {
        self.call(|mut client, session| async move {
            client
                .get_task(v1::GetTaskRequest {
                    session,
                    id: id.to_owned(),
                })
                .await
        })
        .await
    }

    /// Resolves names of objects at the site to URNs.
    pub async fn resolve_placement(
        &self,
        names: v1::ResolvePlacementRequest,
    ) -> Result<v1::Placement, MachineError> {
        self.call(|mut client, session| {
            let request = v1::ResolvePlacementRequest {
                session,
                ..names.clone()
            };
            async move { client.resolve_placement(request).await }
        })
        .await
    }

    /// Returns the compute clusters of the site.
    pub async fn compute_clusters(&self) -> Result<Vec<v1::ComputeCluster>, MachineError> {
        self.compute_clusters_reaching("").await
    }

    /// Returns the compute clusters whose hosts all reach the datastore with this URN.
    pub async fn compute_clusters_reaching(
        &self,
        datastore: &str,
    ) -> Result<Vec<v1::ComputeCluster>, MachineError> {
        let listed = self.call(|mut client, session| async move {
            client
                .list_compute_clusters(v1::ListComputeClustersRequest {
                    session,
                    datastore_urn: datastore.to_owned(),
                })
                .await
        });
        Ok(listed.await?.compute_clusters)
    }

    /// Reads a DRS exclusion rule. Returns `None` if it does not exist.
    pub async fn find_exclusion_rule(
        &self,
        compute_cluster: &str,
        name: &str,
        owner: &v1::Owner,
    ) -> Result<Option<v1::ExclusionRule>, MachineError> {
        let rule = self.call(|mut client, session| {
            let compute_cluster_urn = compute_cluster.to_owned();
            let name = name.to_owned();
            let request = v1::GetExclusionRuleRequest {
                session,
                compute_cluster_urn,
                name,
                owner: Some(owner.clone()),
            };
            async move { client.get_exclusion_rule(request).await }
        });
        unless_missing(rule.await)
    }
}

fn unless_missing<T>(result: Result<T, MachineError>) -> Result<Option<T>, MachineError> {
    match result {
        Ok(found) => Ok(Some(found)),
        Err(error) if error.reason == Reason::NotFound => Ok(None),
        Err(error) => Err(error),
    }
}
