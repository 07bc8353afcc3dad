//! Uploads and deletes the boot medium of a machine.

use std::sync::Arc;

use dcs_proto::{
    error::{FOREIGN_MEDIUM, Reason},
    v1,
};
use kube::ResourceExt;
use manager::{ErrorCategory, ReconcileError, fault};
use serde_json::json;

use super::{StepOutcome, StepResult, boot_data::RenderedBootData};
use crate::{
    api::{MachineReason, condition_types, machine::BootMediaLayout},
    controllers::{
        disks::readiness,
        machine::{
            MachineContext, MachineReconciler,
            decide::{blocked, blocked_by_error},
            media, volumes,
        },
    },
    records::{
        machine::{MachineRecord, Media, Work},
        requests::CONFIRM_LOST,
    },
    site::{Site, StepError},
};

impl MachineReconciler {
    pub(super) async fn upload_media(
        &self,
        context: &MachineContext,
        site: &Site,
        vm: &v1::Machine,
    ) -> StepResult {
        let (Some(placement), Some(attempt)) = (&context.record.placement, &context.record.attempt)
        else {
            return Err(ReconcileError::new(
                ErrorCategory::Bug,
                "the record has no placement or attempt for the boot medium",
            ));
        };
        let rendered = self.boot_data(context, site, attempt, vm).await;
        let RenderedBootData { data, content } = match rendered {
            Ok(rendered) => rendered,
            Err(StepError::Blocked(blocked)) => return Ok(StepOutcome::Blocked(blocked)),
            Err(StepError::Failed(error)) => return Err(error),
        };
        let owner = self.owner_mark(context).await?;
        let format = match data.layout {
            BootMediaLayout::Ignition => v1::MediaFormat::Ignition,
            BootMediaLayout::ConfigDrive => v1::MediaFormat::ConfigDrive,
        };
        let desired = v1::PutBootMediaRequest {
            session: String::new(),
            owner: Some(owner),
            attempt: attempt.id.clone(),
            datastore_urn: placement.media_datastore.clone(),
            compute_cluster_urn: placement.compute_cluster.clone(),
            format: format.into(),
            user_data: data.user_data,
            meta_data: data.meta_data,
            network_data: data.network_data,
            file_name: media::name(&context.key.name, attempt),
        };
        // Record the upload before the call. After a crash, the mark shows that an upload of
        // unknown outcome exists.
        let in_doubt = context.record.uploading;
        let context = if in_doubt {
            context.clone()
        } else {
            self.begin_upload(context).await?
        };
        let call = site.upload(|mut client, session| {
            let request = v1::PutBootMediaRequest {
                session,
                ..desired.clone()
            };
            async move { client.put_boot_media(request).await }
        });
        match fault::around("machine-put-media", call).await {
            // This upload stored nothing. If an earlier upload may still complete, keep the
            // datastore, which is needed to find and delete its file.
            Err(error) if error.reason == Reason::Capacity && !in_doubt => {
                let condition =
                    blocked_by_error(condition_types::MEDIA, "uploading the boot medium", &error)
                        .condition;
                self.retry(&context, attempt, condition).await
            }
            Err(error) => Ok(StepOutcome::Blocked(blocked_by_error(
                condition_types::MEDIA,
                "uploading the boot medium",
                &error,
            ))),
            Ok(put) => {
                let media = Media {
                    path: put.path,
                    datastore: put.datastore_urn,
                    until: in_doubt.then(|| media::latest_upload_end(self.clock.now())),
                    ..content
                };
                let persistent = readiness::surviving_volumes(context.pool.as_deref()).urns;
                self.record("machine-record-media", &context, |record| {
                    record.uploading = false;
                    record.media = Some(media);
                    record.volumes = volumes::of_clone(&context.machine.spec, vm, &persistent);
                })
                .await
            }
        }
    }

    /// Records that an upload starts, and returns the context with the updated machine and record.
    async fn begin_upload(
        &self,
        context: &MachineContext,
    ) -> Result<MachineContext, ReconcileError> {
        let record = MachineRecord {
            uploading: true,
            ..context.record.clone()
        };
        let written = fault::around(
            "machine-begin-upload",
            self.write(context, &record, json!({})),
        )
        .await?;
        Ok(MachineContext {
            machine: Arc::new(written),
            record,
            ..context.clone()
        })
    }

    pub(super) async fn delete_media(&self, context: &MachineContext, site: &Site) -> StepResult {
        let now = self.clock.now();
        let unrecorded = || media::unrecorded(&context.key.name, &context.record, now);
        let Some(media) = context.record.media.clone().or_else(unrecorded) else {
            return Ok(StepOutcome::Done);
        };
        let owner = self.owner_mark(context).await?;
        let call = site.call(|mut client, session| {
            let path = media.path.clone();
            let datastore_urn = media.datastore.clone();
            let request = v1::DeleteBootMediaRequest {
                session,
                path,
                datastore_urn,
                owner: Some(owner.clone()),
            };
            async move { client.delete_boot_media(request).await }
        });
        let answer = fault::around("machine-delete-media", call).await;
        let is_confirmed = context.machine.annotations().contains_key(CONFIRM_LOST);
        match if is_confirmed {
            answer
        } else {
            site.unless_doubtful(answer).await
        } {
            // The record of a copy names the medium of another machine.
            Err(error) if error.reason != Reason::NotFound && !error.is_about(FOREIGN_MEDIUM) => {
                Ok(StepOutcome::Blocked(blocked_by_error(
                    condition_types::DETACHED,
                    "deleting the boot medium",
                    &error,
                )))
            }
            answer => {
                // Without a record of the medium or of its upload, there is none.
                let may_exist = context.record.media.is_some() || context.record.uploading;
                let media = Media {
                    remains: may_exist && answer.is_ok_and(|answer| answer.unlisted),
                    ..media
                };
                if media.remains {
                    let remains = blocked(
                        condition_types::MEDIA_DELETED,
                        MachineReason::BootMediumRemains,
                        media::describe_remaining(&media),
                    );
                    self.emit_warnings(context, &[remains.condition]).await;
                }
                self.record("machine-record-media-deleted", context, |record| {
                    // The next attempt reports why a creation failed, and a deletion proves that
                    // the VM was deleted.
                    record.task = record
                        .task
                        .take()
                        .filter(|task| matches!(task.work, Work::Create | Work::Delete));
                    record.uploading = false;
                    record.media = Some(media::removed(media.clone(), now));
                })
                .await
            }
        }
    }
}
