//! `basalt-dcs-adapter check --create`: creates a VM as the controller does, and deletes it.

mod boot_data;
mod guest;
mod medium;
mod plan;
mod removal;
mod steps;
mod volumes;

use std::time::Duration;

use dcs_proto::{
    MachineError,
    error::Reason,
    v1::{self, TaskState, machine_service_server::MachineService},
};
use formats::trial::{Failure, Step};
use tokio::{
    signal::unix::{SignalKind, signal},
    task::JoinHandle,
    time::{Instant, timeout_at},
};
use tokio_stream::StreamExt;
use tonic::{Response, Status};

pub use self::{boot_data::BootFormat, guest::GuestOptions, plan::Provisioning};
use super::{Finding, NOT_TRIED, Severity, TrialOptions};
use crate::{
    profile::{Feature, Profile},
    service::Service,
};

/// Name of the VM, and UID of its owner. A check finds by them what a killed one has left.
const NAME: &str = "basalt-check";
/// Name of the boot medium.
const MEDIA: &str = "basalt-check.iso";

/// A volume that the check creates.
#[derive(Clone, Copy)]
struct TrialVolume {
    name: &'static str,
    /// Its slot. The slots leave gaps, as those of persistent disks do.
    sequence: u32,
}

/// The volume that is attached before the start of the VM.
const COLD_VOLUME: TrialVolume = TrialVolume {
    name: "basalt-check-1",
    sequence: 8,
};
/// The volume that is attached to the running VM.
const HOT_VOLUME: TrialVolume = TrialVolume {
    name: "basalt-check-2",
    sequence: 10,
};
/// Timeout of a task. A site may zero all disks before it completes a clone.
const TASK_LIMIT: Duration = Duration::from_secs(2 * 3600);
/// Pause between two reads of the VM, and between two tries of a step.
const POLL: Duration = Duration::from_secs(1);

/// How a trial has ended.
#[derive(Default)]
pub struct Ended {
    /// The profile of the site if all steps have worked, or if the site needs a share.
    pub profile: Option<Profile>,
    /// The first step that has failed.
    pub failure: Option<Failure>,
    /// The steps that have had a warning.
    pub(super) warnings: Vec<Step>,
    /// Whether the trial was interrupted, has lost the site, or may have left something there.
    pub(super) must_stop: bool,
    /// The datastore of the VM template's system disk.
    pub(super) template_datastore_urn: String,
    /// A datastore that takes uploads, if the selected one does not.
    pub(super) iso_datastore: Option<String>,
}

/// Creates a VM from a template, starts it with a boot medium and volumes, and deletes them.
/// Reports each step when it ends.
///
/// SIGINT, SIGTERM and SIGHUP end the check after the current step. Also then, everything is
/// deleted.
pub async fn run(
    service: &Service,
    request: v1::OpenSessionRequest,
    options: &TrialOptions,
    report: impl FnMut(Finding),
) -> Ended {
    let mut trial = Trial {
        service,
        session: String::new(),
        ends: Box::pin(tokio_stream::empty()),
        interrupted: tokio::spawn(interruption()),
        step: Step::Template,
        since: Instant::now(),
        cure: None,
        is_started: false,
        vm_urn: None,
        iso_datastore_urn: None,
        ended: Ended::default(),
        report,
    };
    match trial.plan(request, options).await {
        Ok(_) if options.clean_up => {}
        Ok(plan) => trial.create_and_remove(&plan, options).await,
        Err(error) => trial.fail(error),
    }
    trial.ended.must_stop |= trial.interrupted.is_finished();
    trial.interrupted.abort();
    trial.ended
}

async fn interruption() {
    let hangup = async {
        match signal(SignalKind::hangup()) {
            Ok(mut signal) => drop(signal.recv().await),
            Err(_) => std::future::pending().await,
        }
    };
    tokio::select! {
        () = process::wait_for_termination() => {}
        () = hangup => {}
    }
}

/// A check that creates a VM.
struct Trial<'a, R> {
    service: &'a Service,
    session: String,
    /// Tasks of the session that have ended.
    ends: <Service as MachineService>::WatchTasksStream,
    interrupted: JoinHandle<()>,
    /// The current step, and its start.
    step: Step,
    since: Instant,
    /// What a user of this command can do about the failure of the current step.
    cure: Option<String>,
    /// Whether this check has created anything.
    is_started: bool,
    /// The VM that it has cloned. A search does not find it if the site drops its mark.
    vm_urn: Option<String>,
    /// The datastore of `--iso-datastore`.
    iso_datastore_urn: Option<String>,
    ended: Ended,
    report: R,
}

fn seen<T>(answer: Result<Response<T>, Status>) -> Result<T, MachineError> {
    answer.map(Response::into_inner).map_err(MachineError::from)
}

/// Returns the error of a step that the site has accepted without its effect.
fn without_effect(result: &str) -> MachineError {
    MachineError::new(
        Reason::Unsupported,
        format!("the site accepted the request, but {result}"),
    )
}

fn owner() -> v1::Owner {
    v1::Owner {
        resource: NAME.to_owned(),
        uid: NAME.to_owned(),
        ..v1::Owner::default()
    }
}

impl<R: FnMut(Finding)> Trial<'_, R> {
    async fn create_and_remove(&mut self, plan: &v1::CreateMachineRequest, options: &TrialOptions) {
        self.is_started = true;
        let failure = self.create(plan, &options.guest).await.err();
        let has_passed = failure.is_none();
        let is_lost = failure
            .as_ref()
            .is_some_and(|error| error.reason == Reason::OutcomeUnknown);
        let mut not_tried = plan::not_tried(options);
        if let Some(error) = failure {
            self.fail(error);
            not_tried.insert(0, "the steps after the failed one");
        }
        if let Err(error) = self.remove(plan, is_lost).await {
            let message =
                format!("{error}; delete VM {NAME}, volumes {NAME}-* and file {MEDIA} at the site");
            self.fail(MachineError { message, ..error });
            self.ended.must_stop = true;
        }
        for step in not_tried {
            (self.report)(Finding::new(Severity::Ok, NOT_TRIED, step));
        }
        let profile = self.profile().await;
        self.ended.profile =
            profile.filter(|profile| has_passed || profile.unsupported.contains(&Feature::Uploads));
    }

    fn begin(&mut self, step: Step) -> Result<(), MachineError> {
        self.step = step;
        self.since = Instant::now();
        self.check_interruption()
    }

    fn check_interruption(&self) -> Result<(), MachineError> {
        if self.interrupted.is_finished() {
            return Err(MachineError::new(
                Reason::Conflict,
                "not finished, because the check was interrupted",
            ));
        }
        Ok(())
    }

    fn end(&mut self, detail: &str) {
        let message = format!("{:.1} s{detail}", self.since.elapsed().as_secs_f64());
        (self.report)(Finding::new(Severity::Ok, self.step.name(), message));
    }

    fn warn(&mut self, message: String) {
        self.ended.warnings.push(self.step);
        (self.report)(Finding::new(Severity::Warning, self.step.name(), message));
    }

    fn fail(&mut self, mut error: MachineError) {
        self.ended.must_stop |= error.affects_all_calls() || error.reason == Reason::OutcomeUnknown;
        self.ended.failure.get_or_insert(Failure {
            step: self.step,
            answer: error.to_string(),
        });
        if let Some(cure) = self.cure.take() {
            error.message = format!("{}; {cure}", error.message.trim_end_matches('.'));
        }
        (self.report)(Finding::new(
            Severity::Problem,
            self.step.name(),
            error.to_string(),
        ));
    }

    /// Returns what the site has refused so far.
    async fn profile(&mut self) -> Option<Profile> {
        let session = self.service.sessions.get(&self.session).ok()?;
        let unsupported = session.refused.lock().clone();
        Some(Profile {
            site_version: session.site_version().await,
            unsupported,
        })
    }

    /// Waits until a task has ended.
    async fn finish(
        &mut self,
        answer: Result<Response<v1::Task>, Status>,
    ) -> Result<v1::Task, MachineError> {
        let mut task = seen(answer)?;
        let deadline = Instant::now() + TASK_LIMIT;
        while task.state() == TaskState::Running {
            match timeout_at(deadline, self.ends.next()).await {
                Ok(Some(Ok(ended))) if ended.id == task.id => task = ended,
                Ok(Some(_)) => {}
                Ok(None) | Err(_) => {
                    let message = format!("the site did not finish task {}", task.id);
                    return Err(MachineError::new(Reason::Conflict, message));
                }
            }
        }
        match &task.failure {
            Some(failure) => Err(MachineError::from(failure)),
            None => Ok(task),
        }
    }
}

fn datastore(plan: &v1::CreateMachineRequest) -> String {
    plan.disks
        .first()
        .map(|disk| disk.datastore_urn.clone())
        .unwrap_or_default()
}
