//! The steps of `check --create`. Each reports how the site behaved where releases differ, or where
//! their documentation leaves it open.

use std::time::Duration;

use dcs_proto::{
    MachineError,
    v1::{self, PowerState, machine_service_server::MachineService},
};
use formats::trial::Step;
use tonic::Request;

use super::{
    COLD_VOLUME, Finding, GuestOptions, HOT_VOLUME, POLL, Trial, owner, seen, without_effect,
};

/// Time within which a VM must show the result of a task that has ended, as for the controller.
const SETTLE: Duration = Duration::from_secs(60);

impl<R: FnMut(Finding)> Trial<'_, R> {
    /// Creates and starts the VM, in the order of the controller. Only a step that would stop a
    /// machine of the default template is an error.
    pub(super) async fn create(
        &mut self,
        plan: &v1::CreateMachineRequest,
        guest: &GuestOptions,
    ) -> Result<(), MachineError> {
        let vm = self.clone_vm(plan).await?;
        self.find_vm(plan, &vm).await?;
        self.grow_system_disk(&vm).await?;
        self.move_to_folder(plan, &vm).await?;
        match self.add_volume(plan, &vm.urn, COLD_VOLUME).await {
            Ok(()) => self.end(", before the start"),
            Err(error) => self.warn(format!(
                "persistent disks may not work on this datastore: {error}"
            )),
        }
        let path = self
            .store_medium(self.media_datastore(plan), guest, &vm)
            .await?;
        self.boot_with_medium(&vm.urn, &path, guest).await?;
        match self.add_volume(plan, &vm.urn, HOT_VOLUME).await {
            Ok(()) => self.end(", while the VM is running"),
            Err(error) => self.warn(format!(
                "disks that are added to a pool entry may need a new machine: {error}"
            )),
        }
        self.change_volume_of_running_vm(&vm.urn).await?;
        self.begin(Step::DetachMedium)?;
        match self.detach_medium(&vm.urn).await {
            Ok(()) => self.end(""),
            Err(error) => self.warn(format!(
                "boot media with their credentials remain until their machines are deleted: {error}"
            )),
        }
        Ok(())
    }

    async fn clone_vm(
        &mut self,
        plan: &v1::CreateMachineRequest,
    ) -> Result<v1::Machine, MachineError> {
        self.begin(Step::CloneVm)?;
        let started = self
            .service
            .create_machine(Request::new(plan.clone()))
            .await?;
        let urn = started.get_ref().entity_urn.clone();
        self.vm_urn = Some(urn.clone());
        self.finish(Ok(started)).await?;
        let has_all_disks = |vm: &v1::Machine| vm.disks.len() >= plan.disks.len();
        let vm = self.read_settled_vm(&urn, has_all_disks).await?;
        if !has_all_disks(&vm) {
            return Err(without_effect(&format!(
                "the VM has {} of {} disks",
                vm.disks.len(),
                plan.disks.len()
            )));
        }
        self.end("");
        Ok(vm)
    }

    /// Checks that the VM would be found again after a lost response, and that it has its mark.
    async fn find_vm(
        &mut self,
        plan: &v1::CreateMachineRequest,
        vm: &v1::Machine,
    ) -> Result<(), MachineError> {
        self.begin(Step::FindVm)?;
        let request = v1::FindMachinesRequest {
            session: self.session.clone(),
            attempt: plan.attempt.clone(),
            ..v1::FindMachinesRequest::default()
        };
        let found = seen(self.service.find_machines(Request::new(request)).await)?.machines;
        if vm.attempt != plan.attempt {
            let message = "the site dropped the description, so nothing proves who owns a new VM; \
                           a DCSClusterIdentity needs allowTakeover";
            self.warn(message.to_owned());
        } else if found.iter().any(|found| found.uuid == plan.attempt) {
            self.end(", by the requested UUID");
        } else {
            self.end(", by its description: the site ignores the requested UUID");
        }
        Ok(())
    }

    async fn grow_system_disk(&mut self, vm: &v1::Machine) -> Result<(), MachineError> {
        self.begin(Step::GrowDisk)?;
        let Some(disk) = vm.disks.first() else {
            return Ok(());
        };
        match self.expand(&vm.urn, disk).await {
            Ok(_) => self.end(", after the clone"),
            Err(error) => self.warn(format!(
                "system disks may be limited to the size of the VM template: {error}"
            )),
        }
        Ok(())
    }

    /// Starts the VM, and returns it.
    pub(super) async fn start_vm(&mut self, urn: &str) -> Result<v1::Machine, MachineError> {
        let request = v1::PowerOnRequest {
            session: self.session.clone(),
            urn: urn.to_owned(),
            owner: Some(owner()),
            ..Default::default()
        };
        self.finish(self.service.power_on(Request::new(request)).await)
            .await?;
        let vm = self
            .read_settled_vm(urn, |vm| vm.state() != PowerState::Transition)
            .await?;
        if vm.state() != PowerState::Running {
            return Err(without_effect(&format!("the VM is {}", vm.state_text)));
        }
        Ok(vm)
    }

    pub(super) async fn reset_vm(&mut self, urn: &str) -> Result<(), MachineError> {
        let request = v1::ResetMachineRequest {
            session: self.session.clone(),
            urn: urn.to_owned(),
            owner: Some(owner()),
        };
        self.finish(self.service.reset_machine(Request::new(request)).await)
            .await
            .map(drop)
    }

    async fn move_to_folder(
        &mut self,
        plan: &v1::CreateMachineRequest,
        vm: &v1::Machine,
    ) -> Result<(), MachineError> {
        if plan.folder_urn.is_empty() {
            return Ok(());
        }
        self.begin(Step::MoveToFolder)?;
        let Some(folder) = &vm.folder_urn else {
            self.end(", skipped: the site does not report the folder of a VM");
            return Ok(());
        };
        if *folder == plan.folder_urn {
            self.end(", together with the clone");
            return Ok(());
        }
        let session = self.session.clone();
        let urn = vm.urn.clone();
        let folder_urn = plan.folder_urn.clone();
        let request = v1::MoveMachineRequest {
            session,
            urn,
            owner: Some(owner()),
            folder_urn,
            ..v1::MoveMachineRequest::default()
        };
        let started = self.service.move_machine(Request::new(request)).await?;
        // The controller does not repeat a move that the site has accepted.
        match self.finish(Ok(started)).await {
            Ok(_) => self.end(", after the clone"),
            Err(error) => self.warn(format!("VMs stay in the folder of their template: {error}")),
        }
        Ok(())
    }

    /// Reads the VM until it meets a condition, or [`SETTLE`] has passed.
    async fn read_settled_vm(
        &mut self,
        urn: &str,
        is_settled: impl Fn(&v1::Machine) -> bool,
    ) -> Result<v1::Machine, MachineError> {
        let begun = tokio::time::Instant::now();
        loop {
            let vm = self.read_vm(urn).await?;
            if is_settled(&vm) || begun.elapsed() > SETTLE {
                return Ok(vm);
            }
            self.check_interruption()?;
            tokio::time::sleep(POLL).await;
        }
    }

    pub(super) async fn read_vm(&mut self, urn: &str) -> Result<v1::Machine, MachineError> {
        let request = v1::GetMachineRequest {
            session: self.session.clone(),
            urn: urn.to_owned(),
        };
        seen(self.service.get_machine(Request::new(request)).await)
    }
}
