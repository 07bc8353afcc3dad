//! Deletes what a check has created, also an earlier one that was killed.

use std::time::Duration;

use dcs_proto::{
    MachineError,
    error::Reason,
    v1::{self, PowerState, machine_service_server::MachineService},
};
use formats::trial::Step;
use tokio::time::Instant;
use tonic::Request;

use super::{COLD_VOLUME, Finding, HOT_VOLUME, MEDIA, NAME, Trial, owner, seen};

/// Time for which the deletion is retried. A clone whose response was lost appears at the site
/// within this time.
const REMOVAL_LIMIT: Duration = Duration::from_secs(60);
const RETRY: Duration = Duration::from_secs(3);

impl<R: FnMut(Finding)> Trial<'_, R> {
    /// Deletes the VM, the volumes and the medium if they exist. With `is_lost`, the VM may appear
    /// late.
    pub(super) async fn remove(
        &mut self,
        plan: &v1::CreateMachineRequest,
        is_lost: bool,
    ) -> Result<(), MachineError> {
        let begun = Instant::now();
        loop {
            let is_late = begun.elapsed() > REMOVAL_LIMIT;
            match self.remove_vm().await {
                Ok(found) if found || !is_lost || is_late => break,
                Err(error) if is_late || !is_temporary(&error) => return Err(error),
                _ => tokio::time::sleep(RETRY).await,
            }
        }
        while let Err(error) = self
            .remove_volumes()
            .await
            .and(self.remove_medium(self.media_datastore(plan)).await)
        {
            if begun.elapsed() > REMOVAL_LIMIT || !is_temporary(&error) {
                return Err(error);
            }
            tokio::time::sleep(RETRY).await;
        }
        Ok(())
    }

    /// Returns whether the VM existed.
    async fn remove_vm(&mut self) -> Result<bool, MachineError> {
        let service = self.service;
        let session = self.session.clone();
        let detail = self.origin();
        let machines = self.vms().await?;
        for vm in &machines {
            if vm.state() != PowerState::Stopped {
                self.step = Step::StopVm;
                self.since = Instant::now();
                let session = session.clone();
                let urn = vm.urn.clone();
                let request = v1::PowerOffRequest {
                    session,
                    urn,
                    owner: Some(owner()),
                    force: true,
                    ..Default::default()
                };
                self.finish(service.power_off(Request::new(request)).await)
                    .await?;
                self.end(detail);
            }
            let volumes = [COLD_VOLUME.name, HOT_VOLUME.name];
            for disk in vm
                .disks
                .iter()
                .filter(|disk| volumes.contains(&&*disk.name))
            {
                self.step = Step::DetachVolume;
                self.since = Instant::now();
                self.detach_volume(&vm.urn, &disk.volume_urn).await?;
                self.end(detail);
            }
            self.step = Step::DeleteVm;
            self.since = Instant::now();
            let session = session.clone();
            let urn = vm.urn.clone();
            let request = v1::DeleteMachineRequest {
                session,
                urn,
                owner: Some(owner()),
                ..Default::default()
            };
            self.finish(service.delete_machine(Request::new(request)).await)
                .await?;
            self.end(detail);
        }
        Ok(!machines.is_empty())
    }

    /// Returns the VMs of a check.
    async fn vms(&mut self) -> Result<Vec<v1::Machine>, MachineError> {
        let request = v1::FindMachinesRequest {
            session: self.session.clone(),
            name: NAME.to_owned(),
            ..Default::default()
        };
        let mut found = seen(self.service.find_machines(Request::new(request)).await)?.machines;
        found.retain(|vm| {
            self.vm_urn.as_ref() == Some(&vm.urn)
                || vm.owner.as_ref().is_some_and(|mark| mark.uid == NAME)
        });
        Ok(found)
    }

    /// Returns the volumes of a check. They are found by name, because not all sites store their
    /// marks.
    async fn volumes(&mut self) -> Result<Vec<v1::Volume>, MachineError> {
        let mut found = Vec::new();
        for volume in [COLD_VOLUME, HOT_VOLUME] {
            found.extend(self.find_volumes(volume.name).await?);
        }
        Ok(found)
    }

    pub(super) async fn find_volumes(
        &mut self,
        name: &str,
    ) -> Result<Vec<v1::Volume>, MachineError> {
        let request = v1::FindVolumesRequest {
            session: self.session.clone(),
            name: name.to_owned(),
            ..Default::default()
        };
        Ok(seen(self.service.find_volumes(Request::new(request)).await)?.volumes)
    }

    async fn remove_volumes(&mut self) -> Result<(), MachineError> {
        for v1::Volume { urn, name, .. } in self.volumes().await? {
            self.step = Step::DeleteVolume;
            self.since = Instant::now();
            let session = self.session.clone();
            let request = v1::DeleteVolumeRequest {
                session,
                urn,
                name,
                owner: Some(owner()),
                ..Default::default()
            };
            self.finish(self.service.delete_volume(Request::new(request)).await)
                .await?;
            self.end(self.origin());
        }
        Ok(())
    }

    fn origin(&self) -> &'static str {
        if self.is_started {
            ""
        } else {
            ", left by an earlier check"
        }
    }

    pub(super) async fn remove_medium(
        &mut self,
        datastore_urn: String,
    ) -> Result<(), MachineError> {
        // Before the start, this call makes room for the new medium.
        self.step = if self.is_started {
            Step::DeleteMedium
        } else {
            Step::StoreMedium
        };
        self.since = Instant::now();
        let session = self.session.clone();
        let path = MEDIA.to_owned();
        let request = v1::DeleteBootMediaRequest {
            session,
            path,
            datastore_urn,
            owner: Some(owner()),
        };
        let deleted = seen(self.service.delete_boot_media(Request::new(request)).await)?;
        if self.is_started && deleted.unlisted {
            self.warn(format!(
                "the site does not list files, or not with their IDs, so boot media with their \
                 credentials remain; delete {MEDIA} there, and set mediaShare in the Secret"
            ));
        } else if self.is_started {
            self.end("");
        }
        Ok(())
    }
}

fn is_temporary(error: &MachineError) -> bool {
    !error.is_unexpected()
        && matches!(
            error.reason,
            Reason::Busy | Reason::Throttled | Reason::Unreachable | Reason::OutcomeUnknown
        )
}
