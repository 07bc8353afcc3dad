//! The steps of `check --create` with the boot medium. They take the same ways as the controller.

use dcs_proto::{
    ATTACHMENTS_BEFORE_START, MachineError,
    error::{RUNNING_DRIVE, UPLOAD_DATASTORE, UPLOAD_HOST},
    v1::{self, machine_service_server::MachineService},
};
use formats::trial::Step;
use tonic::Request;

use super::{
    Finding, GuestOptions, MEDIA, POLL, Trial, boot_data, datastore, owner, seen, without_effect,
};
use crate::{inventory, profile::Feature};

impl<R: FnMut(Finding)> Trial<'_, R> {
    /// Returns the datastore to which the boot medium is uploaded.
    pub(super) fn media_datastore(&self, plan: &v1::CreateMachineRequest) -> String {
        self.iso_datastore_urn
            .clone()
            .unwrap_or_else(|| datastore(plan))
    }

    /// Stores the boot medium, and returns its path. After an error, the cure names the way that
    /// the site needs instead.
    pub(super) async fn store_medium(
        &mut self,
        datastore_urn: String,
        guest: &GuestOptions,
        vm: &v1::Machine,
    ) -> Result<String, MachineError> {
        self.begin(Step::StoreMedium)?;
        let error = match self.put_medium(&datastore_urn, guest.medium(vm)?).await {
            Ok(path) => {
                self.end(&format!(", as {path}"));
                return Ok(path);
            }
            Err(error) => error,
        };
        let cure = if error.is_about(UPLOAD_HOST) {
            "open the upload port of the hosts, or set mediaShare in the Secret".to_owned()
        } else if !error.is_about(UPLOAD_DATASTORE) {
            return Err(error);
        } else if let Some(name) = self.find_datastore_for_media(&datastore_urn).await? {
            self.ended.iso_datastore = Some(name.clone());
            format!(
                "datastore {name} takes boot media: use it as cdRomDatastoreName, and with \
                 --iso-datastore"
            )
        } else {
            "no datastore takes boot media: set mediaShare in the Secret".to_owned()
        };
        self.step = Step::StoreMedium;
        self.cure = Some(cure);
        Err(error)
    }

    /// Returns the name of another datastore that takes an upload.
    async fn find_datastore_for_media(
        &mut self,
        refused: &str,
    ) -> Result<Option<String>, MachineError> {
        let session = self.service.sessions.get(&self.session)?;
        let all = inventory::datastores(&session, &[]).await?;
        for store in all
            .into_iter()
            .filter(|store| store.urn != refused && store.status == "NORMAL")
        {
            let stored = self.put_medium(&store.urn, boot_data::empty()).await;
            if !stored
                .as_ref()
                .is_err_and(|error| error.is_about(UPLOAD_DATASTORE))
            {
                self.remove_medium(store.urn).await?;
                return stored.map(|_| Some(store.name));
            }
        }
        session.refused.lock().insert(Feature::Uploads);
        Ok(None)
    }

    async fn put_medium(
        &mut self,
        datastore_urn: &str,
        content: v1::PutBootMediaRequest,
    ) -> Result<String, MachineError> {
        let request = v1::PutBootMediaRequest {
            session: self.session.clone(),
            datastore_urn: datastore_urn.to_owned(),
            file_name: MEDIA.to_owned(),
            ..content
        };
        Ok(seen(self.service.put_boot_media(Request::new(request)).await)?.path)
    }

    /// Starts the VM, and attaches the medium before or, if that does not work, afterwards.
    pub(super) async fn boot_with_medium(
        &mut self,
        urn: &str,
        path: &str,
        guest: &GuestOptions,
    ) -> Result<(), MachineError> {
        let mut request = v1::AttachBootMediaRequest {
            session: self.session.clone(),
            machine_urn: urn.to_owned(),
            path: path.to_owned(),
            owner: Some(owner()),
            ..v1::AttachBootMediaRequest::default()
        };
        self.begin(Step::AttachMedium)?;
        match self.attach_before_start(&request).await {
            Ok(()) => self.end(", before the start"),
            Err(error) if error.is_about(RUNNING_DRIVE) => self.end(", refused: the VM must run"),
            Err(error) if error.is_refusal() => {
                self.end(&format!(", refused before the start: {error}"));
            }
            Err(error) => return Err(error),
        }
        // The controller may read the drive of the stopped VM, which takes another call.
        self.read_vm(urn).await?;

        self.begin(Step::StartVm)?;
        let vm = match self.start_vm(urn).await {
            // A start that fails because of a medium on a share also ejects it.
            Err(error) if error.is_refusal() => self.start_vm(urn).await?,
            started => started?,
        };
        self.end("");
        if vm.boot_media.is_empty() {
            request.started = true;
            self.attach_after_start(&request, guest).await?;
        }
        self.wait_for_guest(guest, urn, request.started).await
    }

    async fn attach_before_start(
        &mut self,
        request: &v1::AttachBootMediaRequest,
    ) -> Result<(), MachineError> {
        for _ in 1..ATTACHMENTS_BEFORE_START {
            match self.attach_medium(request).await {
                Err(error) if error.is_refusal() && !error.is_about(RUNNING_DRIVE) => {
                    tokio::time::sleep(POLL).await;
                }
                result => return result,
            }
        }
        self.attach_medium(request).await
    }

    async fn attach_after_start(
        &mut self,
        request: &v1::AttachBootMediaRequest,
        guest: &GuestOptions,
    ) -> Result<(), MachineError> {
        self.begin(Step::AttachMedium)?;
        self.attach_medium(request).await?;
        if self
            .read_vm(&request.machine_urn)
            .await?
            .boot_media
            .is_empty()
        {
            // Only the guest can show that the site's report is wrong.
            let error = without_effect(
                "reports an empty CD-ROM drive; --address shows if the guest gets the medium",
            );
            if guest.address.is_none() {
                return Err(error);
            }
            self.warn(error.message);
            return Ok(());
        }
        let session = self.service.sessions.get(&self.session)?;
        if !session.lacks(Feature::MediaOnStopped).await {
            session.refused.lock().insert(Feature::MediaOnStopped);
        }
        self.end(", while the VM is running");
        Ok(())
    }

    async fn attach_medium(
        &mut self,
        request: &v1::AttachBootMediaRequest,
    ) -> Result<(), MachineError> {
        let started = self
            .service
            .attach_boot_media(Request::new(request.clone()))
            .await;
        self.finish(started).await.map(drop)
    }

    pub(super) async fn detach_medium(&mut self, urn: &str) -> Result<(), MachineError> {
        let request = v1::DetachBootMediaRequest {
            session: self.session.clone(),
            machine_urn: urn.to_owned(),
            owner: Some(owner()),
            ..Default::default()
        };
        self.finish(self.service.detach_boot_media(Request::new(request)).await)
            .await?;
        if !self.read_vm(urn).await?.boot_media.is_empty() {
            return Err(without_effect("the medium is still in the drive"));
        }
        Ok(())
    }
}
