//! Collects the objects of a reconcile from the caches, and reads data from the site when a
//! decision needs it.

use std::sync::Arc;

use dcs_proto::{MachineError, v1};
use kube::ResourceExt;
use manager::{ErrorCategory, ObjectKey, ReconcileError, secrets};

use super::{
    MachineContext, MachineReconciler, console,
    decide::{
        Blocked, Decision, Fact, Facts, Permit, Plan, ReadError, Reading, blocked,
        conditions::blocked_by_access, decide,
    },
    media,
    vm_cache::CachedVm,
};
use crate::{
    api::{DCSMachine, MachineReason, condition_types},
    controllers::{
        decision::{MAX_READS, read},
        quota::Request,
    },
    records::{
        ip_claims::{self, RecordedAddresses},
        machine::{MachineRecord, vm_name},
    },
    site::{Purpose, Site, StepError},
};

impl MachineReconciler {
    pub(super) fn observe(
        &self,
        machine: Arc<DCSMachine>,
        record: MachineRecord,
    ) -> MachineContext {
        let key = ObjectKey::of(&*machine);
        let owner = self.caches.owner_of(&machine);
        let cluster = self.caches.cluster_of_machine(&machine, owner.as_deref());
        let infra = cluster
            .as_ref()
            .and_then(|cluster| self.caches.infra_of_cluster(cluster));
        let pool = machine.spec.ip_host_pool_ref.own_pool();
        let address_claim = if pool.is_none() {
            self.caches.address_claims.get(&key)
        } else {
            None
        };
        let pool = pool.and_then(|pool| self.caches.pools.get(&key.with_name(pool)));
        let address = address_claim
            .as_ref()
            .and_then(|claim| self.caches.addresses.get(&key.with_name(claim.address()?)));
        MachineContext {
            key,
            machine,
            record,
            owner,
            cluster,
            infra,
            pool,
            address_claim,
            address,
        }
    }

    /// Returns the addresses that other machines of the pool use, if this one has yet to choose an
    /// entry.
    pub(super) fn recorded(&self, context: &MachineContext) -> RecordedAddresses {
        if context.record.ip().is_some() {
            return RecordedAddresses::default();
        }
        let Some(pool) = context.machine.spec.ip_host_pool_ref.own_pool() else {
            return RecordedAddresses::default();
        };
        let others = self.caches.machines_of_pool(&context.key.with_name(pool));
        let others = others
            .iter()
            .filter(|other| other.name_any() != context.key.name);
        ip_claims::collect_recorded(others.map(AsRef::as_ref))
    }

    /// Returns the owner that the VM, the boot medium and the calls of a machine name.
    pub(super) async fn owner_mark(
        &self,
        context: &MachineContext,
    ) -> Result<v1::Owner, ReconcileError> {
        Ok(v1::Owner {
            management_cluster: self.management.uid().await?,
            resource: context.key.to_string(),
            uid: context.machine.metadata.uid.clone().unwrap_or_default(),
            cluster: context.cluster_key().to_string(),
            rival_management_cluster: String::new(),
        })
    }

    /// Decides on the next step and reads the facts from the site that the decision needs.
    pub(super) async fn decide(&self, context: &MachineContext) -> Result<Plan, ReconcileError> {
        let management_cluster = self.management.uid().await?;
        let is_placed = context.machine.spec.vm_urn.is_none() && context.record.placement.is_some();
        let conflict = match &context.infra {
            Some(infra) if is_placed => self.caches.find_conflict(&context.machine, infra),
            _ => None,
        };
        let mut facts = Facts {
            management_cluster: &management_cluster,
            conflict,
            machine: &context.machine,
            record: &context.record,
            owner: context.owner.as_deref(),
            cluster: context.cluster.as_deref(),
            infra: context.infra.as_deref(),
            pool: context.pool.as_deref(),
            address_claim: context.address_claim.as_deref(),
            has_ipam: self.caches.address_claims.is_served(),
            recorded: self.recorded(context),
            rival: self.caches.rival_of(&context.cluster_key()),
            claimant: self.caches.other_claim_to_vm(&context.machine),
            may_take_over: context.infra.as_deref().is_some_and(|infra| {
                self.caches
                    .identities
                    .takeovers(infra)
                    .allow(&context.vm_urn())
            }),
            permit: Permit::NotRequested,
            now: self.clock.now(),
            stop_timeout: context
                .machine
                .spec
                .stop_timeout(self.defaults.stop_timeout),
            restart_request: context
                .owner
                .as_deref()
                .and_then(|owner| self.caches.restart_request(owner)),
            vm: Reading::Unread,
            vms_of_attempt: Reading::Unread,
            vms_with_address: Reading::Unread,
            finds_vms: Reading::Unread,
            task: Reading::Unread,
            console: Reading::Unread,
            boot_digest: Reading::Unread,
            address: context.address.as_ref().map(|address| &address.spec),
        };
        let mut cached: Option<CachedVm> = None;
        for _ in 0..MAX_READS {
            match decide(&facts) {
                Decision::Plan(plan)
                    if cached
                        .as_ref()
                        .is_none_or(|vm| vm.is_enough_for(&plan.step, facts.now)) =>
                {
                    return Ok(plan);
                }
                Decision::Plan(_) => {
                    cached = None;
                    self.read(context, Fact::Vm, &mut facts).await?;
                }
                Decision::Need(Fact::Vm) => {
                    cached = self.vm_cache.get(context, state_of(&facts.task), facts.now);
                    match &cached {
                        Some(known) => facts.vm = Reading::Known(known.vm.clone()),
                        None => self.read(context, Fact::Vm, &mut facts).await?,
                    }
                }
                Decision::Need(Fact::Permit) => facts.permit = self.request_permit(context),
                Decision::Need(Fact::Inventory) => {
                    self.read(context, Fact::Inventory, &mut facts).await?;
                    // The site may have recovered between the two answers, so ask for the VM again.
                    if matches!(facts.finds_vms, Reading::Known(true)) {
                        cached = None;
                        let search = if context.machine.spec.vm_urn.is_some() {
                            Fact::Vm
                        } else {
                            Fact::VmsOfAttempt
                        };
                        self.read(context, search, &mut facts).await?;
                    }
                }
                Decision::Need(fact) => self.read(context, fact, &mut facts).await?,
            }
        }
        Err(ReconcileError::new(
            ErrorCategory::Bug,
            "the decision on a machine requires the same fact repeatedly",
        ))
    }

    fn request_permit(&self, context: &MachineContext) -> Permit {
        let now = self.clock.now();
        if let Some(infra) = &context.infra
            && let Err(refusal) = self.quota.permit(infra, Request::vm(&context.machine), now)
        {
            return Permit::Refused(refusal);
        }
        if self.queue.request(context, now) {
            Permit::Granted
        } else {
            Permit::Queued
        }
    }

    async fn read(
        &self,
        context: &MachineContext,
        fact: Fact,
        facts: &mut Facts<'_>,
    ) -> Result<(), ReconcileError> {
        if fact == Fact::BootData {
            facts.boot_digest = Reading::Known(self.boot_digest(context).await?);
            return Ok(());
        }
        let site = match self.site(context, Purpose::Read).await {
            Ok(site) => Ok(site),
            Err(StepError::Blocked(blocked)) => Err(ReadError::Unavailable(blocked.condition)),
            Err(StepError::Failed(error)) => return Err(error),
        };
        match fact {
            Fact::Vm => {
                facts.vm = read(&site, async |site| site.find_vm(&context.vm_urn()).await)
                    .await
                    .into();
                if let Reading::Known(vm) = &facts.vm {
                    self.vm_cache
                        .insert(context, state_of(&facts.task), vm.clone(), facts.now);
                }
            }
            Fact::VmsOfAttempt => {
                facts.vms_of_attempt =
                    read(&site, async |site| find_vms_of_attempt(context, site).await)
                        .await
                        .into();
            }
            Fact::VmsWithAddress => {
                let address = context.record.ip().unwrap_or_default().to_owned();
                let query = v1::FindMachinesRequest {
                    address,
                    ..v1::FindMachinesRequest::default()
                };
                facts.vms_with_address = read(&site, async |site| site.find_vms(query).await)
                    .await
                    .into();
            }
            Fact::Task => {
                let id = context
                    .record
                    .task
                    .as_ref()
                    .map(|task| task.id.as_str())
                    .unwrap_or_default();
                facts.task = read(&site, async |site| site.task(id).await).await.into();
            }
            Fact::Inventory => {
                let finds = read(&site, async |site| {
                    site.confirms_absence(&context.vm_urn()).await
                })
                .await;
                facts.finds_vms = finds.into();
            }
            Fact::Console => {
                let urn = context.vm_urn();
                let owner = self.owner_mark(context).await?;
                let output = read(&site, async |site| {
                    site.console(&urn, &owner, console::LINES_TO_READ).await
                })
                .await;
                facts.console = output.into();
            }
            Fact::BootData | Fact::Permit => {}
        }
        Ok(())
    }

    /// Returns a digest of the current boot data, or `None` if the Secret is missing.
    async fn boot_digest(
        &self,
        context: &MachineContext,
    ) -> Result<Option<String>, ReconcileError> {
        let name = context
            .owner
            .as_ref()
            .and_then(|owner| owner.spec.bootstrap.data_secret_name.clone());
        let Some(name) = name else { return Ok(None) };
        let found = self.secrets.get(&context.key.with_name(name)).await?;
        Ok(found.and_then(|found| secrets::value(&found, "value").map(media::digest_of)))
    }

    /// Returns the site of the machine's cluster, or the condition that explains why it is
    /// unavailable.
    pub(super) async fn site(
        &self,
        context: &MachineContext,
        purpose: Purpose,
    ) -> Result<Site, StepError<Blocked>> {
        let Some(infra) = context.infra.as_deref() else {
            let message = "the DCSCluster of the machine does not exist";
            return Err(StepError::Blocked(blocked(
                condition_types::PROVISIONED,
                MachineReason::DCSClusterNotFound,
                message,
            )));
        };
        let site = self.sites.of_cluster(infra, &self.secrets, purpose).await;
        site.map_err(|error| error.map_blocked(|refusal| blocked_by_access(&refusal)))
    }
}

/// Returns the VMs that were created by the recorded attempt.
///
/// Some sites do not keep the ID of the attempt. So before a machine is deleted, its VM is also
/// searched by name and identified by its owner mark.
async fn find_vms_of_attempt(
    context: &MachineContext,
    site: &Site,
) -> Result<Vec<v1::Machine>, MachineError> {
    let attempt = context
        .record
        .attempt
        .as_ref()
        .map(|attempt| attempt.id.clone())
        .unwrap_or_default();
    let by_attempt = v1::FindMachinesRequest {
        attempt: attempt.clone(),
        ..v1::FindMachinesRequest::default()
    };
    let found = site.find_vms(by_attempt).await?;
    if !found.is_empty() || context.machine.metadata.deletion_timestamp.is_none() {
        return Ok(found);
    }
    let name = vm_name(&context.machine, &context.record);
    let mut found = site
        .find_vms(v1::FindMachinesRequest {
            name,
            ..v1::FindMachinesRequest::default()
        })
        .await?;
    found.retain(|vm| is_marked(vm, &attempt, context.machine.metadata.uid.as_deref()));
    Ok(found)
}

/// Returns whether a VM was created for this machine, according to the ID of the attempt or the UID
/// in its owner mark.
fn is_marked(vm: &v1::Machine, attempt: &str, uid: Option<&str>) -> bool {
    let owner = vm.owner.as_ref().map(|owner| owner.uid.as_str());
    (!attempt.is_empty() && (vm.attempt == attempt || vm.uuid == attempt))
        || (owner.is_some() && owner == uid)
}

/// Returns the state of a task, or `None` if the task could not be read.
fn state_of(task: &Reading<v1::Task>) -> Option<v1::TaskState> {
    if let Reading::Known(task) = task {
        Some(task.state())
    } else {
        None
    }
}
