//! The steps of `check --create` that persistent disks and CSI drivers need.

use dcs_proto::{
    MachineError,
    error::Reason,
    v1::{self, machine_service_server::MachineService},
};
use formats::trial::Step;
use tonic::Request;

use super::{COLD_VOLUME, Finding, Trial, TrialVolume, datastore, owner, without_effect};

/// Size of a new volume.
const VOLUME_GIB: u64 = 1;

impl<R: FnMut(Finding)> Trial<'_, R> {
    /// Creates a volume and attaches it to a slot. The caller ends the step.
    pub(super) async fn add_volume(
        &mut self,
        plan: &v1::CreateMachineRequest,
        vm: &str,
        TrialVolume { name, sequence }: TrialVolume,
    ) -> Result<(), MachineError> {
        self.begin(Step::CreateVolume)?;
        let request = v1::CreateVolumeRequest {
            session: self.session.clone(),
            owner: Some(owner()),
            name: name.to_owned(),
            size_gib: VOLUME_GIB,
            datastore_urn: datastore(plan),
            provisioning: plan
                .disks
                .first()
                .map(|disk| disk.provisioning)
                .unwrap_or_default(),
            ..v1::CreateVolumeRequest::default()
        };
        self.finish(self.service.create_volume(Request::new(request)).await)
            .await?;
        let Some(volume) = self.find_volumes(name).await?.pop() else {
            return Err(MachineError::new(
                Reason::Unsupported,
                format!("the site does not list the new volume {name}"),
            ));
        };
        if volume.owner.is_some() {
            self.end("");
        } else {
            self.end(", without its mark: the site does not store custom properties");
        }

        self.begin(Step::AttachVolume)?;
        let session = self.session.clone();
        let machine_urn = vm.to_owned();
        let volume_urn = volume.urn.clone();
        let request = v1::AttachVolumeRequest {
            session,
            machine_urn,
            volume_urn,
            owner: Some(owner()),
            sequence,
            ..Default::default()
        };
        self.finish(self.service.attach_volume(Request::new(request)).await)
            .await?;
        if self
            .read_vm(vm)
            .await?
            .disks
            .iter()
            .any(|disk| disk.volume_urn == volume.urn && disk.sequence == sequence)
        {
            return Ok(());
        }
        Err(MachineError::new(
            Reason::Unsupported,
            format!("the VM does not have {name} in slot {sequence}"),
        ))
    }

    /// Expands and detaches the volume that the VM was started with, if the site has attached it.
    pub(super) async fn change_volume_of_running_vm(
        &mut self,
        vm: &str,
    ) -> Result<(), MachineError> {
        self.begin(Step::ExpandVolume)?;
        let name = COLD_VOLUME.name;
        let disks = self.read_vm(vm).await?.disks;
        let Some(volume) = disks.iter().find(|disk| disk.name == name) else {
            return Ok(());
        };
        match self.expand(vm, volume).await {
            Ok(task) if task.needs_power_cycle => {
                self.warn(
                    "guests see the new size of a persistent disk only after a stop and a start"
                        .to_owned(),
                );
            }
            Ok(_) => self.end(", while the VM is running"),
            Err(error) => self.warn(format!(
                "persistent disks get a new size only with a new machine: {error}"
            )),
        }

        self.begin(Step::DetachVolume)?;
        let detached = self.detach_volume(vm, &volume.volume_urn).await;
        let is_attached = self
            .read_vm(vm)
            .await?
            .disks
            .iter()
            .any(|disk| disk.volume_urn == volume.volume_urn);
        let consequence = "a CSI driver cannot move volumes of the site between running nodes";
        match detached {
            Ok(()) if is_attached => self.warn(format!("{consequence}: the VM still has {name}")),
            Ok(()) => self.end(", while the VM is running"),
            Err(error) => self.warn(format!("{consequence}: {error}")),
        }
        Ok(())
    }

    /// Adds 1 GiB to a disk.
    pub(super) async fn expand(
        &mut self,
        vm: &str,
        disk: &v1::Disk,
    ) -> Result<v1::Task, MachineError> {
        let volume = disk.volume_urn.as_str();
        let size_gib = disk.size_gib + 1;
        let request = v1::GrowDiskRequest {
            session: self.session.clone(),
            machine_urn: vm.to_owned(),
            volume_urn: volume.to_owned(),
            owner: Some(owner()),
            size_gib,
            ..v1::GrowDiskRequest::default()
        };
        let task = self
            .finish(self.service.grow_disk(Request::new(request)).await)
            .await?;
        if self
            .read_vm(vm)
            .await?
            .disks
            .iter()
            .any(|disk| disk.volume_urn == volume && disk.size_gib >= size_gib)
        {
            return Ok(task);
        }
        Err(without_effect("the volume has its old size"))
    }

    pub(super) async fn detach_volume(
        &mut self,
        vm: &str,
        volume: &str,
    ) -> Result<(), MachineError> {
        let request = v1::DetachVolumeRequest {
            session: self.session.clone(),
            machine_urn: vm.to_owned(),
            volume_urn: volume.to_owned(),
            owner: Some(owner()),
            ..v1::DetachVolumeRequest::default()
        };
        self.finish(self.service.detach_volume(Request::new(request)).await)
            .await
            .map(drop)
    }
}
