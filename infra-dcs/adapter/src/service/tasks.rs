//! Tasks of the site. One loop per stream polls them, so that no call blocks until its task ends.

use std::{pin::Pin, sync::Arc, time::Duration};

use dcs_proto::{
    MachineError,
    error::Reason,
    v1::{Failure, GetTaskRequest, Task, TaskState},
};
use tokio::{sync::watch, time::Instant};
use tokio_stream::{Stream, wrappers::ReceiverStream};
use tonic::Status;

use super::disk_options;
use crate::{
    session::Session,
    vrm::{absolute, codes, task_path, wire},
};

/// Minimum interval between two polls of the running tasks. Above it, the interval is a quarter of
/// the age of the youngest task: starting a VM takes a second, cloning one takes minutes.
const MIN_POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Maximum interval between two polls of the running tasks.
const MAX_POLL_INTERVAL: Duration = Duration::from_secs(3);
/// Time for which a command waits for a task. In an import, the hosts copy a whole disk.
const TASK_LIMIT: Duration = Duration::from_secs(4 * 3600);
/// Number of running tasks from which they are polled with at most one of [`POLL_SHARE`] requests
/// that the rate allows.
const MANY_TASKS: usize = 3;
const POLL_SHARE: u32 = 20;
/// Time for which the progress of a running task is returned from the cache. Longer than the
/// maximum poll interval.
const PROGRESS_LIFETIME: Duration = Duration::from_secs(4);
/// Maximum number of tasks per request. VRM accepts 100, but their URNs must fit into a URL.
const MAX_TASKS_PER_REQUEST: usize = 50;
/// Number of updates that are buffered for a slow reader. When the buffer is full, polling stops.
const STREAM_BUFFER: usize = 64;

/// Returns a task that is already done, for calls that needed no change.
pub(super) fn done(entity_urn: impl Into<String>) -> Task {
    Task {
        entity_urn: entity_urn.into(),
        progress: 100,
        state: TaskState::Done.into(),
        ..Task::default()
    }
}

/// Returns the task that a call started, and follows it.
pub(crate) fn started(session: &Session, answer: &wire::TaskResponse, entity_urn: &str) -> Task {
    let path = task_path(answer.task_uri.as_deref(), answer.task_urn.as_deref());
    let entity_urn = answer.urn.clone().unwrap_or_else(|| entity_urn.to_owned());
    match path {
        Some(path) => {
            let task = Task {
                id: path,
                entity_urn,
                state: TaskState::Running.into(),
                ..Task::default()
            };
            session.tasks.record(&task);
            task
        }
        // Calls that complete immediately return no task.
        None => done(entity_urn),
    }
}

pub(super) async fn get(session: &Session, request: GetTaskRequest) -> Result<Task, MachineError> {
    let prefix = format!("{}/tasks/", session.site_path);
    let number = request
        .id
        .strip_prefix(&prefix)
        .filter(|number| number.bytes().all(|c| c.is_ascii_alphanumeric()));
    if number.is_none_or(str::is_empty) {
        return Err(MachineError::new(
            Reason::Invalid,
            format!("id: {:?} is not a task of this site", request.id),
        ));
    }
    if let Some(known) = session.tasks.get_recent(&request.id, PROGRESS_LIFETIME) {
        return Ok(known);
    }
    let task = read(session, &request.id).await?;
    record(session, &task);
    Ok(task)
}

/// Records the state of a task.
fn record(session: &Session, task: &Task) {
    session.tasks.record(task);
    session.vrm.metrics().end_task(task);
    if matches!(task.state(), TaskState::Done | TaskState::Failed) {
        let datastores = session.datastore_ranking.take_creation(&task.id);
        if let Some(failure) = &task.failure {
            disk_options::record_refusal(session, &failure.code, &datastores);
        }
    }
}

/// Reads the current state of a task.
pub(crate) async fn read(session: &Session, path: &str) -> Result<Task, MachineError> {
    match session.vrm.get::<wire::Task>(path, &[]).await {
        Ok(task) => Ok(translate(path, &task)),
        // The site drops old tasks. Such a task may have succeeded or failed.
        Err(error) if error.reason == Reason::NotFound || codes::is(&error, &["10000008"]) => {
            Ok(Task {
                id: path.to_owned(),
                state: TaskState::Unknown.into(),
                ..Task::default()
            })
        }
        Err(error) => Err(error),
    }
}

/// Waits until a task has ended, and reports each tenth of its progress. Returns its failure.
pub(crate) async fn wait(
    session: &Session,
    mut task: Task,
    mut report: impl FnMut(String),
) -> Result<Option<MachineError>, MachineError> {
    let begun = Instant::now();
    while task.state() == TaskState::Running {
        if begun.elapsed() > TASK_LIMIT {
            return Err(MachineError::new(
                Reason::OutcomeUnknown,
                format!("the site did not finish task {}", task.id),
            ));
        }
        tokio::time::sleep((begun.elapsed() / 4).clamp(MIN_POLL_INTERVAL, MAX_POLL_INTERVAL)).await;
        let before = task.progress;
        task = read(session, &task.id).await?;
        if task.progress / 10 > before / 10 {
            report(format!(
                "{:3} % after {} s",
                task.progress,
                begun.elapsed().as_secs()
            ));
        }
    }
    Ok(task.failure.as_ref().map(MachineError::from))
}

fn translate(path: &str, task: &wire::Task) -> Task {
    let code = task.reason.as_ref().map(wire::number).unwrap_or_default();
    let needs_power_cycle = codes::NEEDS_POWER_CYCLE.contains(&code.as_str());
    let state = match task.status.as_str() {
        "waiting" | "running" | "cancelling" => TaskState::Running,
        "success" => TaskState::Done,
        "failed" if needs_power_cycle => TaskState::Done,
        "failed" => TaskState::Failed,
        _ => TaskState::Unknown,
    };
    let failure = (state == TaskState::Failed).then(|| {
        let error = codes::error(
            &code,
            400,
            task.reason_des
                .as_deref()
                .unwrap_or("the site returned no reason"),
        );
        Failure {
            reason: error.reason.into(),
            needs_person: error.needs_person(),
            message: error.message,
            code,
        }
    });
    #[allow(clippy::cast_possible_truncation, clippy::cast_sign_loss)] // Clamped to 0..=100.
    let progress = task.progress.unwrap_or(0.0).clamp(0.0, 100.0) as u32;
    Task {
        id: path.to_owned(),
        entity_urn: task.entity_urn.clone().unwrap_or_default(),
        progress,
        state: state.into(),
        failure,
        needs_power_cycle,
    }
}

/// Streams the tasks of a session as they end, until the reader disconnects or the process stops.
/// Sends no requests to the site while no task is running.
pub(super) fn watch(
    session: Arc<Session>,
    mut closing: watch::Receiver<bool>,
) -> Pin<Box<dyn Stream<Item = Result<Task, Status>> + Send>> {
    let (sender, receiver) = tokio::sync::mpsc::channel(STREAM_BUFFER);
    tokio::spawn(async move {
        let mut last_poll = Instant::now();
        loop {
            let is_busy = session.tasks.running().len() >= MANY_TASKS;
            let shortest = if is_busy {
                session.vrm.rate().interval() * POLL_SHARE
            } else {
                Duration::ZERO
            };
            let pause = session.tasks.latest_start().map(|since| {
                (since.elapsed() / 4)
                    .max(shortest)
                    .clamp(MIN_POLL_INTERVAL, MAX_POLL_INTERVAL)
            });
            let next_poll = last_poll + pause.unwrap_or_default();
            tokio::select! {
                () = tokio::time::sleep_until(next_poll), if pause.is_some() => {}
                () = session.tasks.wait_for_running() => continue,
                () = sender.closed() => return,
                _ = closing.wait_for(|closing| *closing) => return,
            }
            for task in ended(&session).await {
                if sender.send(Ok(task)).await.is_err() {
                    return;
                }
            }
            last_poll = Instant::now();
        }
    });
    Box::pin(ReceiverStream::new(receiver))
}

/// Returns the tasks of a session that have ended since the last poll, and stops following them.
/// Tasks that could not be read remain for the next poll.
async fn ended(session: &Session) -> Vec<Task> {
    let mut ended = session.tasks.take_ended();
    for paths in session.tasks.running().chunks(MAX_TASKS_PER_REQUEST) {
        let known = match read_several(session, paths).await {
            Err(error) if error.affects_all_calls() => return ended,
            known => known.unwrap_or_default(),
        };
        for path in paths {
            let task = match known.iter().find(|task| absolute(&task.uri) == *path) {
                Some(task) => Ok(translate(path, task)),
                // The list omits tasks that the site has dropped. Only reading the task itself
                // shows whether it was.
                None => read(session, path).await,
            };
            let task = match task {
                Ok(task) => task,
                Err(error) if error.affects_all_calls() => return ended,
                Err(_) => continue,
            };
            record(session, &task);
            if task.state() != TaskState::Running {
                session.tasks.forget(path);
                ended.push(task);
            }
        }
    }
    ended
}

/// Reads several tasks with one request. The caller reads tasks missing from the result one by one.
async fn read_several(
    session: &Session,
    paths: &[String],
) -> Result<Vec<wire::Task>, MachineError> {
    if paths.len() < 2 {
        return Ok(Vec::new());
    }
    let urns: Vec<String> = paths.iter().map(|path| urn_of(path)).collect();
    let path = format!("{}/tasks", session.site_path);
    // VRM honors `taskUrns` only without other parameters, paging included. Otherwise it returns
    // all its tasks.
    let query: Vec<_> = urns.iter().map(|urn| ("taskUrns", urn.as_str())).collect();
    Ok(session.vrm.get::<wire::Tasks>(&path, &query).await?.tasks)
}

/// Converts the path of a task to its URN.
fn urn_of(path: &str) -> String {
    format!(
        "urn:{}",
        path.trim_start_matches("/service/").replace('/', ":")
    )
}

/// Returns the running task of an entity, if there is one.
pub(crate) async fn find_running_task(
    session: &Session,
    entity_urn: &str,
) -> Result<Option<Task>, MachineError> {
    let path = format!("{}/tasks", session.site_path);
    for status in ["running", "waiting"] {
        let query = [("status", status), ("scope", entity_urn)];
        let tasks: Vec<wire::Task> = session.vrm.list(&path, &query, "tasks").await?;
        if let Some(task) = tasks
            .iter()
            .find(|task| task.entity_urn.as_deref() == Some(entity_urn))
        {
            let task = translate(&absolute(&task.uri), task);
            record(session, &task);
            return Ok(Some(task));
        }
    }
    Ok(None)
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn state_of(task: Value) -> Task {
        translate("/t", &serde_json::from_value(task).unwrap())
    }

    #[test]
    fn keeps_failure_code_of_site() {
        let task = state_of(json!({
            "status": "failed",
            "progress": 40,
            "reason": "10410003",
            "reasonDes": "no space",
        }));
        let failure = task.failure.clone().unwrap();
        assert_eq!(
            (task.state(), failure.reason(), failure.code.as_str()),
            (TaskState::Failed, Reason::Capacity, "10410003")
        );
    }

    #[test]
    fn maps_unrecognized_state_to_unknown() {
        assert_eq!(
            state_of(json!({"status": "pondering"})).state(),
            TaskState::Unknown
        );
        assert_eq!(
            state_of(json!({"status": "cancelling"})).state(),
            TaskState::Running,
            "a cancellation can fail"
        );
        assert_eq!(
            state_of(json!({"status": "running", "progress": 300})).progress,
            100
        );
    }
}
