//! Facts of a machine, built step by step.

use cluster_api::ipam::IPAddressSpec;

use super::*;

pub(super) const ID: &str = "0b7c1f0e-8d2f-4a39-9c1a-2f6d3b5a9e10";

pub(super) fn now() -> Timestamp {
    Timestamp::from_second(1_800_000_000).unwrap()
}

pub(super) fn ago(seconds: i64) -> Timestamp {
    now()
        .checked_sub(SignedDuration::from_secs(seconds))
        .unwrap()
}

/// Facts of a machine, built step by step, on which `decide` is called.
pub(super) struct Fixture {
    pub(super) machine: DCSMachine,
    pub(super) record: MachineRecord,
    pub(super) owner: Option<Machine>,
    pub(super) infra: Option<DCSCluster>,
    pub(super) pool: Option<DCSIpHostnamePool>,
    pub(super) cluster: Cluster,
    pub(super) permit: Permit,
    pub(super) rival: Option<String>,
    pub(super) claimant: Option<crate::caches::Claimant>,
    pub(super) may_take_over: bool,
    pub(super) finds_vms: Reading<bool>,
    pub(super) restart_request: Option<crate::records::restart::RestartRequest>,
    pub(super) left: Option<String>,
    pub(super) recorded: ip_claims::RecordedAddresses,
    pub(super) vm: Reading<Option<v1::Machine>>,
    pub(super) vms_of_attempt: Reading<Vec<v1::Machine>>,
    pub(super) vms_with_address: Reading<Vec<v1::Machine>>,
    pub(super) task: Reading<v1::Task>,
    pub(super) console: Reading<String>,
    pub(super) boot_digest: Reading<Option<String>>,
    pub(super) address_claim: Option<IPAddressClaim>,
    pub(super) has_ipam: bool,
    pub(super) address: Option<IPAddressSpec>,
    pub(super) conflict: Option<addresses::Conflict>,
}

pub(super) fn from<K: serde::de::DeserializeOwned>(value: Value) -> K {
    serde_json::from_value(value).unwrap()
}

pub(super) fn cluster() -> Cluster {
    from(json!({
        "apiVersion": "cluster.x-k8s.io/v1beta2",
        "kind": "Cluster",
        "metadata": {"name": "c", "namespace": "ns"},
        "spec": {
            "infrastructureRef": {
                "apiGroup": "infrastructure.cluster.x-k8s.io",
                "kind": "DCSCluster",
                "name": "c",
            },
        },
    }))
}

/// Returns the mark of the machine's VM.
pub(super) fn mark() -> v1::Owner {
    v1::Owner {
        resource: "ns/m".into(),
        management_cluster: "mc".into(),
        ..v1::Owner::default()
    }
}

/// Changes the VM of a fixture.
pub(super) fn with_vm(fixture: Fixture, change: impl FnOnce(&mut v1::Machine)) -> Fixture {
    fixture.but(|fixture| {
        let Reading::Known(Some(vm)) = &mut fixture.vm else {
            panic!("no VM")
        };
        change(vm);
    })
}

impl Fixture {
    /// Returns a machine whose prerequisites exist and for which nothing has been done yet.
    pub(super) fn new() -> Self {
        let meta = |name: &str| {
            json!({
                "name": name,
                "namespace": "ns",
                "uid": format!("uid-{name}"),
                "resourceVersion": "1",
            })
        };
        let infra = json!({
            "apiVersion": "infrastructure.cluster.x-k8s.io/v1beta1",
            "kind": "DCSCluster",
            "metadata": meta("c"),
            "spec": {
                "controlPlaneLoadBalancer": {"type": "external", "host": "h", "port": 6443},
                "credentialSecretRef": {"name": "login"},
                "networkType": "kube-ovn",
            },
            "status": {"ready": true},
        });
        let owner = json!({
            "apiVersion": "cluster.x-k8s.io/v1beta2",
            "kind": "Machine",
            "metadata": meta("m"),
            "spec": {"clusterName": "c", "bootstrap": {"dataSecretName": "boot"}},
        });
        let machine = json!({
            "apiVersion": "infrastructure.cluster.x-k8s.io/v1beta1",
            "kind": "DCSMachine",
            "metadata": meta("m"),
            "spec": {
                "vmTemplateName": "t",
                "ipHostPoolRef": {"name": "p"},
                "vmConfig": {
                    "dcsMachineCpuSpec": {"quantity": 4},
                    "dcsMachineMemorySpec": {"quantity": 8192},
                },
            },
        });
        let pool = json!({
            "apiVersion": "infrastructure.cluster.x-k8s.io/v1beta1",
            "kind": "DCSIpHostnamePool",
            "metadata": meta("p"),
            "spec": {"pool": [{"ip": "10.0.0.7", "mask": "24"}, {"ip": "10.0.0.8", "mask": "24"}]},
        });
        Self {
            machine: from(machine),
            record: MachineRecord::default(),
            owner: Some(from(owner)),
            infra: Some(from(infra)),
            pool: Some(from(pool)),
            cluster: cluster(),
            permit: Permit::Granted,
            rival: None,
            claimant: None,
            may_take_over: true,
            finds_vms: Reading::Known(true),
            restart_request: None,
            left: None,
            recorded: ip_claims::RecordedAddresses::default(),
            vm: Reading::Unread,
            vms_of_attempt: Reading::Unread,
            vms_with_address: Reading::Known(Vec::new()),
            task: Reading::Unread,
            console: Reading::Unread,
            boot_digest: Reading::Unread,
            address_claim: None,
            has_ipam: true,
            address: None,
            conflict: None,
        }
    }

    pub(super) fn protected() -> Self {
        let mut fixture = Self::new();
        fixture.machine.metadata.finalizers = Some(vec![crate::api::MACHINE_FINALIZER.to_owned()]);
        fixture
    }

    pub(super) fn holding() -> Self {
        let mut fixture = Self::protected();
        let pool = fixture.pool.as_mut().unwrap();
        let held =
            ip_claims::IpClaims::from([("10.0.0.7".to_owned(), ip_claims::IpClaim::new("m"))]);
        pool.metadata.annotations = Some([ip_claims::to_annotation(&held)].into());
        fixture.record.network = Some(pool.spec.pool[0].network());
        fixture
    }

    pub(super) fn placed() -> Self {
        let mut fixture = Self::holding();
        fixture.record.placement = Some(Placement {
            template: "urn:t".into(),
            media_datastore: "urn:d".into(),
            ..Placement::default()
        });
        fixture
    }

    pub(super) fn attempted() -> Self {
        let mut fixture = Self::placed();
        fixture.record.attempt = Some(Attempt::first(ID.into(), ago(5)));
        fixture.record.hold(&fixture.machine, None);
        fixture
    }

    /// Returns a machine with a boot medium but no VM, as earlier releases leave it.
    pub(super) fn uploaded() -> Self {
        let mut fixture = Self::attempted();
        fixture.record.media = Some(Media {
            path: "m.iso".into(),
            datastore: "urn:d".into(),
            ..Media::default()
        });
        fixture
    }

    pub(super) fn created() -> Self {
        let mut fixture = Self::uploaded();
        fixture.machine.spec.vm_urn = Some("urn:vm".into());
        fixture.task(Work::Create, Done)
    }

    pub(super) fn running() -> Self {
        let mut fixture = Self::created();
        fixture.machine.spec.provider_id = Some("dcs://m".into());
        fixture.record.task = None;
        fixture.record.started_at = Some(ago(30));
        fixture.vm(Running, "m.iso")
    }

    pub(super) fn task(mut self, work: Work, state: TaskState) -> Self {
        self.record.task = Some(Task {
            id: "task-1".into(),
            work,
            since: ago(20),
            seen: None,
        });
        let failure = (state == Failed).then(|| v1::Failure {
            message: "no space".into(),
            code: "10300097".into(),
            ..v1::Failure::default()
        });
        self.task = Reading::Known(v1::Task {
            id: "task-1".into(),
            state: state.into(),
            failure,
            ..v1::Task::default()
        });
        self
    }

    pub(super) fn vm(mut self, state: PowerState, media: &str) -> Self {
        self.vm = Reading::Known(Some(v1::Machine {
            urn: "urn:vm".into(),
            state: state.into(),
            state_text: format!("{state:?}"),
            boot_media: media.into(),
            attempt: ID.into(),
            owner: Some(mark()),
            ..v1::Machine::default()
        }));
        self
    }

    /// Sets the size of the system disk in the spec (`desired`) and at the site (`actual`).
    pub(super) fn system_disk(mut self, desired: i64, actual: Option<u64>) -> Self {
        let disks = vec![from(
            json!({"quantity": desired, "systemVolume": true, "datastoreName": "ds"}),
        )];
        self.machine
            .spec
            .vm_config
            .as_mut()
            .unwrap()
            .dcs_machine_disk_spec = disks;
        if let Reading::Known(Some(vm)) = &mut self.vm {
            let disk = |size_gib| v1::Disk {
                sequence: 1,
                size_gib,
                volume_urn: "urn:v".into(),
                ..v1::Disk::default()
            };
            vm.disks = actual.map(disk).into_iter().collect();
        }
        self
    }

    /// Adds a persistent disk to the pool entry. `phase` is its phase in the pool's status; `vm` is
    /// the VM in its record.
    pub(super) fn disk(mut self, phase: Option<DiskPhase>, vm: Option<&str>) -> Self {
        let pool = self.pool.as_mut().unwrap();
        pool.spec.pool[0].persistent_disk = vec![from(
            json!({"slot": 0, "quantityGB": 40, "datastoreName": "ds"}),
        )];
        let Some(phase) = phase else { return self };
        let urn = (phase != DiskPhase::Creating).then_some("urn:volume");
        pool.status = Some(from(json!({
            "persistentDiskStatus": [{
                "ip": "10.0.0.7",
                "slot": 0,
                "phase": phase,
                "volumeUrn": urn,
                "attachedVmUrn": vm,
            }],
        })));
        let record = crate::records::disks::DiskRecord {
            volume: urn.map(str::to_owned),
            vm: vm.map(str::to_owned),
            left: self.left.clone(),
            size: 40,
            ..Default::default()
        };
        let records = crate::records::disks::DiskRecords::from([(
            crate::records::disks::DiskKey::new("10.0.0.7", 0),
            record,
        )]);
        let annotation = crate::records::disks::to_annotation(&records).unwrap();
        pool.metadata
            .annotations
            .get_or_insert_default()
            .insert(crate::records::disks::ANNOTATION.to_owned(), annotation);
        self
    }

    /// Records in the pool that the disk is to be detached from the VM.
    pub(super) fn detach_recorded(mut self) -> Self {
        self.left = Some("urn:vm".into());
        self
    }

    /// Attaches the disk to the VM.
    pub(super) fn with_disk(mut self) -> Self {
        if let Reading::Known(Some(vm)) = &mut self.vm {
            vm.disks = vec![v1::Disk {
                volume_urn: "urn:volume".into(),
                name: "p-48fbf301".into(),
                size_gib: 40,
                ..Default::default()
            }];
        }
        self
    }

    pub(super) fn started(mut self, seconds: i64, console: Reading<String>) -> Self {
        self.record.started_at = Some(ago(seconds));
        self.console = console;
        self
    }

    pub(super) fn requesting(mut self, request: DiskRequest) -> Self {
        self.record.disks = Some(request);
        self
    }

    pub(super) fn no_vm(mut self) -> Self {
        self.vm = Reading::Known(None);
        self
    }

    /// Deletes the `DCSMachine` as core Cluster API does: after the drain and the hooks of its
    /// Machine.
    pub(super) fn deleting(mut self) -> Self {
        if let Some(owner) = &mut self.owner {
            owner.metadata.deletion_timestamp = Some(
                k8s_openapi::apimachinery::pkg::apis::meta::v1::Time(ago(50)),
            );
            owner
                .status
                .get_or_insert_default()
                .conditions
                .push(from(json!({
                    "type": "Deleting",
                    "status": "True",
                    "reason": "WaitingForInfrastructureDeletion",
                    "message": "",
                    "lastTransitionTime": ago(45),
                })));
        }
        self.machine.metadata.deletion_timestamp = Some(
            k8s_openapi::apimachinery::pkg::apis::meta::v1::Time(ago(45)),
        );
        self
    }

    pub(super) fn but(mut self, change: impl FnOnce(&mut Self)) -> Self {
        change(&mut self);
        self
    }

    pub(super) fn decide(&self) -> Decision {
        decide(&Facts {
            machine: &self.machine,
            record: &self.record,
            owner: self.owner.as_ref(),
            cluster: Some(&self.cluster),
            infra: self.infra.as_ref(),
            pool: self.pool.as_ref(),
            recorded: self.recorded.clone(),
            permit: self.permit.clone(),
            rival: self.rival.clone(),
            claimant: self.claimant,
            may_take_over: self.may_take_over,
            finds_vms: self.finds_vms.clone(),
            now: now(),
            stop_timeout: self.machine.spec.stop_timeout(Duration::from_mins(5)),
            restart_request: self.restart_request,
            vm: self.vm.clone(),
            vms_of_attempt: self.vms_of_attempt.clone(),
            vms_with_address: self.vms_with_address.clone(),
            task: self.task.clone(),
            console: self.console.clone(),
            boot_digest: self.boot_digest.clone(),
            address_claim: self.address_claim.as_ref(),
            has_ipam: self.has_ipam,
            address: self.address.as_ref(),
            conflict: self.conflict.clone(),
            management_cluster: "mc",
        })
    }

    pub(super) fn plan(&self) -> Plan {
        match self.decide() {
            Decision::Plan(plan) => plan,
            Decision::Need(fact) => panic!("needs {fact:?}"),
        }
    }

    /// Takes the step that precedes the deletion of the VM of a failed attempt.
    pub(super) fn failure_recorded(mut self) -> Self {
        let step = self.plan().step;
        assert!(matches!(step, Step::RecordFailure(_)), "{step:?}");
        self.record = act::changed_record(&self.record, &step, now())
            .unwrap()
            .record;
        self
    }

    pub(super) fn first_condition(&self) -> (Status, String) {
        let condition: ConditionUpdate = self.plan().conditions.first().cloned().unwrap();
        (condition.status, condition.reason)
    }
}
