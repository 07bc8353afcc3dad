//! The phases of the benchmark.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    fs,
    sync::Arc,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, anyhow, bail, ensure};
use environment::{
    Environment,
    cluster::{NAMESPACE, Role, Shape},
    process,
    providers::CORE,
    steps,
};
use futures::{StreamExt, TryStreamExt, stream};
use kube::Client;
use parking_lot::Mutex;
use reqwest::Method;
use serde_json::json;
use tokio::{process::Command, sync::Semaphore, task::JoinSet};
use xtask::{
    fleet::Options,
    progress::{Count, Progress},
};

use super::{
    actions,
    api_server::Counters,
    plan::Plan,
    record::{Phase, Run, Sample, Secrets},
    state::{State, Watch},
};
use crate::measure::{self, Audit, ByProcess, ByProvider, Requests};

/// Phase in which all clusters are created.
pub const CREATE: &str = "create";
/// Phase in which nothing is changed.
pub const IDLE: &str = "idle";

/// Phase in which all machines are replaced by those of another version of Kubernetes.
pub const UPGRADE: &str = "upgrade";

/// Number of clusters that are changed at the same time.
const CONCURRENT_CHANGES: usize = 8;
/// Number of unrelated Secrets that are created at the same time.
const CONCURRENT_SECRETS: usize = 32;
/// Number of times that the list of all clusters is measured.
const LISTINGS: usize = 5;
const POLL_PERIOD: Duration = Duration::from_millis(100);
const SAMPLE_PERIOD: Duration = Duration::from_secs(2);
/// The fleet is idle if the providers write nothing for this time. They delay some changes of a
/// status by up to 20 s.
const SETTLE_TIME: Duration = Duration::from_secs(25);
/// Maximum time to wait for that.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(120);
/// Time until the memory of managers reflects new Secrets.
const MEMORY_DELAY: Duration = Duration::from_secs(10);
/// Every tenth cluster has a failed machine and a disconnected worker.
const FAILURE_INTERVAL: usize = 10;
/// Timeout of a phase on a busy machine with two cores, and additional time per machine.
const TIMEOUT: Duration = Duration::from_secs(420);
const TIMEOUT_PER_MACHINE: Duration = Duration::from_secs(6);

/// Runs all phases. `record` contains the measurements, even if this fails.
pub async fn run(
    environment: &mut Environment,
    plan: &Plan,
    options: &Options,
    record: &mut Run,
    progress: &Progress,
) -> Result<()> {
    let client = environment.management.client.clone();
    record.command_lines = command_lines(environment);
    let first = plan.shapes.first().context("the fleet has no cluster")?;
    actions::prepare(environment, first).await?;
    let watch = Watch::start(&client, NAMESPACE);
    let audit = Audit::from_now(environment.logs())?;
    let now = Instant::now();
    let mut fleet = Fleet {
        environment,
        plan,
        record,
        progress,
        client,
        watch,
        audit,
        started: now,
        sampled: now,
    };
    if options.foreign_secrets > 0 {
        fleet.create_secrets(options.foreign_secrets).await?;
    }
    let all = plan.names();
    let complete = |workers: u32| {
        let machines = plan.machines(workers);
        move |state: &State| state.complete(machines)
    };
    fleet
        .change(CREATE, &all, actions::create, complete(plan.workers))
        .await?;
    fleet
        .idle(Duration::from_secs(u64::from(options.idle)))
        .await?;
    list_clusters(fleet.environment, all.len(), progress).await?;
    if options.short {
        return Ok(());
    }

    let machines = plan.machines(plan.workers);
    let upgrade = |client, shape| actions::upgrade(client, shape, plan.next_version.clone());
    let is_upgraded = |state: &State| state.upgraded(machines, &plan.next_version);
    fleet.change(UPGRADE, &all, upgrade, is_upgraded).await?;
    if options.upgrade_only {
        return Ok(());
    }
    let scale = |workers| move |client, shape| actions::scale(client, shape, workers);
    let more = plan.workers + 1;
    fleet
        .change("scale up", &all, scale(more), complete(more))
        .await?;
    // The health check of the class does not replace the only worker.
    fleet.remediate(more).await?;
    fleet
        .change(
            "scale down",
            &all,
            scale(plan.workers),
            complete(plan.workers),
        )
        .await?;
    fleet.disconnect_workers(complete(plan.workers)).await?;
    fleet
        .change("delete", &all, actions::delete, |state: &State| {
            state.deleted(&all)
        })
        .await?;
    fleet.clean_up().await
}

/// Prints the times of `kubectl basalt clusters`, beside those of `kubectl get` for two of its kinds.
async fn list_clusters(environment: &Environment, count: usize, progress: &Progress) -> Result<()> {
    let plugin = environment.inputs.binaries.join("kubectl-basalt");
    let kubectl = environment.toolchain.join("kubectl");
    for (program, arguments) in [
        (plugin, &["clusters"][..]),
        (kubectl, &["get", "clusters,machines"]),
    ] {
        let mut seconds = Vec::new();
        for _ in 0..LISTINGS {
            let mut command = Command::new(&program);
            command
                .args(arguments)
                .arg("--all-namespaces")
                .env("KUBECONFIG", &environment.management.kubeconfig);
            let started = Instant::now();
            let output = process::output(&mut command, None).await?;
            seconds.push(started.elapsed().as_secs_f64());
            ensure!(output.lines().count() > count, "a cluster is not listed");
        }
        progress.line(format!("{}: {seconds:.2?} s", arguments.join(" ")));
    }
    Ok(())
}

struct Fleet<'a> {
    environment: &'a mut Environment,
    plan: &'a Plan,
    record: &'a mut Run,
    progress: &'a Progress,
    client: Client,
    watch: Watch,
    audit: Audit,
    started: Instant,
    sampled: Instant,
}

/// All counters at one time.
struct Snapshot {
    at: Instant,
    processes: ByProcess,
    requests: ByProvider,
    server: Counters,
}

/// When the change of each cluster started.
type Started = Arc<Mutex<HashMap<String, Instant>>>;

impl Fleet<'_> {
    /// Changes clusters, a few at the same time, and waits until `is_done` returns all of them.
    async fn change<F>(
        &mut self,
        phase: &str,
        clusters: &[String],
        action: impl Fn(Client, Shape) -> F,
        is_done: impl Fn(&State) -> BTreeSet<String>,
    ) -> Result<()>
    where
        F: Future<Output = Result<()>> + Send + 'static,
    {
        let started = Started::default();
        let limit = Arc::new(Semaphore::new(CONCURRENT_CHANGES));
        let mut actions = JoinSet::new();
        for shape in self
            .plan
            .shapes
            .iter()
            .filter(|shape| clusters.contains(&shape.name))
        {
            let name = shape.name.clone();
            let action = action(self.client.clone(), shape.clone());
            let started = Arc::clone(&started);
            let limit = Arc::clone(&limit);
            actions.spawn(async move {
                let _permit = limit.acquire_owned().await?;
                started.lock().insert(name, Instant::now());
                action.await
            });
        }
        self.wait(phase, clusters, &started, actions, is_done).await
    }

    /// Waits until `is_done` returns all of these clusters, and records the phase.
    async fn wait(
        &mut self,
        phase: &str,
        clusters: &[String],
        started: &Started,
        mut actions: JoinSet<Result<()>>,
        is_done: impl Fn(&State) -> BTreeSet<String>,
    ) -> Result<()> {
        let count = u32::try_from(clusters.len())?;
        let timeout =
            TIMEOUT + TIMEOUT_PER_MACHINE * count * (self.plan.control_plane + self.plan.workers);
        let stage = self.progress.stage(phase);
        let mut view = self
            .progress
            .count(format!("{phase}: clusters"), u64::from(count));
        let before = self.snapshot().await?;
        let mut durations = BTreeMap::new();
        let mut result = Ok(());
        while durations.len() < clusters.len() && result.is_ok() {
            result = self.poll().await;
            while let Some(action) = actions.try_join_next() {
                action??;
            }
            let now = Instant::now();
            let done = is_done(&self.watch.state());
            for name in clusters.iter().filter(|name| done.contains(*name)) {
                if let Some(start) = started.lock().get(name) {
                    durations
                        .entry(name.clone())
                        .or_insert_with(|| now.duration_since(*start).as_secs_f64());
                }
            }
            self.show(&mut view, durations.len());
            if before.at.elapsed() > timeout {
                let missing: Vec<&String> = clusters
                    .iter()
                    .filter(|name| !durations.contains_key(*name))
                    .collect();
                result = Err(self.timed_out(phase, &missing, timeout).await);
            }
        }
        drop(view);
        let mut each: Vec<f64> = durations.into_values().collect();
        each.sort_by(f64::total_cmp);
        self.record(phase, &before, each, clusters.len()).await?;
        result?;
        stage.done(format!("{count} clusters"));
        Ok(())
    }

    /// Records a phase that has ended.
    async fn record(
        &mut self,
        phase: &str,
        before: &Snapshot,
        each: Vec<f64>,
        clusters: usize,
    ) -> Result<()> {
        let after = self.snapshot().await?;
        let none = Requests::default();
        let requests = after.requests.iter().map(|(name, requests)| {
            (
                (*name).to_owned(),
                requests.since(before.requests.get(name).unwrap_or(&none)),
            )
        });
        self.record.phases.push(Phase {
            name: phase.to_owned(),
            from: before.at.duration_since(self.started).as_secs_f64(),
            seconds: after.at.duration_since(before.at).as_secs_f64(),
            clusters,
            each,
            processes: measure::used_since(&before.processes, &after.processes),
            requests: requests.collect(),
            server: after.server.since(&before.server),
        });
        Ok(())
    }

    /// Returns an error, and saves the objects of the first cluster that is not done.
    async fn timed_out(
        &self,
        phase: &str,
        missing: &[&String],
        timeout: Duration,
    ) -> anyhow::Error {
        let first = self
            .plan
            .shapes
            .iter()
            .filter(|shape| Some(&&shape.name) == missing.first());
        steps::dump(self.environment, phase, &first.cloned().collect::<Vec<_>>()).await;
        let count = missing.len();
        let seconds = timeout.as_secs();
        anyhow!(
            "{phase}: {count} clusters are not done after {seconds} s, such as {:?}",
            missing.first()
        )
    }

    /// Waits for a moment, checks the processes, and takes a sample if it is time.
    async fn poll(&mut self) -> Result<()> {
        tokio::time::sleep(POLL_PERIOD).await;
        self.environment.check_processes()?;
        if self.sampled.elapsed() >= SAMPLE_PERIOD {
            self.sampled = Instant::now();
            let processes = self.processes()?;
            let requests = self.audit.requests()?;
            let counts =
                |requests: &Requests| [requests.reads(), requests.writes(), requests.conflicts];
            let state = self.watch.state();
            self.record.samples.push(Sample {
                at: self.started.elapsed().as_secs_f64(),
                available: state.count("Available"),
                machines_available: state.available_machines(),
                processes: processes
                    .into_iter()
                    .map(|(name, used)| (name, [used.cpu_seconds, used.resident_mib]))
                    .collect(),
                requests: requests
                    .iter()
                    .map(|(name, requests)| ((*name).to_owned(), counts(requests)))
                    .collect(),
            });
        }
        Ok(())
    }

    fn show(&self, view: &mut Count, done: usize) {
        let state = self.watch.state();
        let available = state.available_machines();
        let machines = state.machines();
        let detail = format!(
            "infrastructure {}, API {}, available {}; machines {available}/{machines}",
            state.count("InfrastructureReady"),
            state.count("ControlPlaneInitialized"),
            state.count("Available"),
        );
        view.set(u64::try_from(done).unwrap_or_default(), &detail);
    }

    fn processes(&self) -> Result<ByProcess> {
        let own = [("fleet bench".to_owned(), std::process::id())];
        let all = self.environment.all_pids().into_iter().chain(own);
        all.map(measure::usage).collect()
    }

    async fn snapshot(&self) -> Result<Snapshot> {
        let metrics = self
            .client
            .request_text(http::Request::get("/metrics").body(Vec::new())?)
            .await;
        let server =
            Counters::parse(&metrics.context("cannot read the metrics of the API server")?);
        Ok(Snapshot {
            at: Instant::now(),
            processes: self.processes()?,
            requests: self.audit.requests()?,
            server,
        })
    }

    /// Waits until the fleet is idle, then measures it for this time.
    async fn idle(&mut self, duration: Duration) -> Result<()> {
        let writes = |all: &ByProvider| -> usize {
            all.iter()
                .filter(|(name, _)| **name != CORE.name)
                .map(|(_, requests)| requests.writes())
                .sum()
        };
        let started = Instant::now();
        let mut known = 0;
        let mut since = started;
        while since.elapsed() < SETTLE_TIME && started.elapsed() < SETTLE_TIMEOUT {
            self.poll().await?;
            let now = writes(&self.audit.requests()?);
            if now != known {
                known = now;
                since = Instant::now();
            }
        }
        let stage = self.progress.stage(IDLE);
        let before = self.snapshot().await?;
        while before.at.elapsed() < duration {
            self.poll().await?;
            stage.detail(format!(
                "{} of {} s",
                before.at.elapsed().as_secs(),
                duration.as_secs()
            ));
        }
        self.record(IDLE, &before, Vec::new(), 0).await?;
        stage.done("");
        Ok(())
    }

    /// Names of the clusters in which machines fail.
    fn failing(&self) -> Vec<String> {
        self.plan
            .names()
            .into_iter()
            .step_by(FAILURE_INTERVAL)
            .collect()
    }

    /// Replaces a machine of some clusters: of the control plane if it has others, otherwise a
    /// worker.
    async fn remediate(&mut self, workers: u32) -> Result<()> {
        let role = if self.plan.control_plane >= 3 {
            Role::ControlPlane
        } else {
            Role::Worker
        };
        let names = self.failing();
        let mut failed = BTreeMap::new();
        for name in &names {
            let machine = self.watch.state().machine(name, role);
            failed.insert(
                name.clone(),
                machine.with_context(|| format!("{name} has no {role:?} machine"))?,
            );
        }
        let machines = self.plan.machines(workers);
        let old: Vec<String> = failed.values().cloned().collect();
        let remediate = |client, shape: Shape| {
            let machine = failed.get(&shape.name).cloned().unwrap_or_default();
            actions::remediate(client, shape, machine)
        };
        self.change("remediation", &names, remediate, |state: &State| {
            state.replaced(machines, &old)
        })
        .await
    }

    /// Disconnects a worker of some clusters until core reports it, then connects it again.
    async fn disconnect_workers(
        &mut self,
        complete: impl Fn(&State) -> BTreeSet<String>,
    ) -> Result<()> {
        let names = self.failing();
        let vms = self.environment.site.control("vms").await?;
        let mut workers = Vec::new();
        for name in &names {
            let prefix = format!("{name}-worker-");
            let mut found = vms
                .as_array()
                .into_iter()
                .flatten()
                .filter_map(|vm| vm["name"].as_str());
            let worker = found.find(|name| name.starts_with(&prefix));
            workers.push((
                name,
                worker
                    .with_context(|| format!("{name} has no VM of a worker"))?
                    .to_owned(),
            ));
        }
        let set_partitioned =
            async |environment: &Environment, partitioned: bool| -> Result<Started> {
                let started = Started::default();
                for (cluster, worker) in &workers {
                    let body = json!({"partitioned": partitioned});
                    environment
                        .site
                        .request(Method::PUT, &format!("vms/{worker}/guest"), &body)
                        .await?;
                    started.lock().insert((*cluster).clone(), Instant::now());
                }
                Ok(started)
            };
        let started = set_partitioned(self.environment, true).await?;
        self.wait(
            "node failure",
            &names,
            &started,
            JoinSet::new(),
            State::impaired,
        )
        .await?;
        let started = set_partitioned(self.environment, false).await?;
        self.wait("node recovery", &names, &started, JoinSet::new(), complete)
            .await
    }

    /// Deletes the pools, and checks that the site has no VMs and volumes of the fleet.
    async fn clean_up(&mut self) -> Result<()> {
        actions::clean_up(&self.client, NAMESPACE, TIMEOUT).await?;
        for kind in ["vms", "volumes"] {
            let objects = self.environment.site.control(kind).await?;
            let names = objects
                .as_array()
                .into_iter()
                .flatten()
                .filter_map(|object| object["name"].as_str());
            let remaining: Vec<&str> = names.filter(|name| name.contains("fleet-")).collect();
            if let Some(first) = remaining.first() {
                bail!(
                    "{} {kind} remain on the site, such as {first}",
                    remaining.len()
                );
            }
        }
        Ok(())
    }

    /// Creates Secrets that no provider needs, and records the memory of the managers before and
    /// after.
    async fn create_secrets(&mut self, number: u32) -> Result<()> {
        const UNRELATED: &str = "unrelated";
        let stage = self.progress.stage(format!("{number} unrelated Secrets"));
        tokio::time::sleep(MEMORY_DELAY).await;
        let before = self.processes()?;
        actions::create_namespace(&self.client, UNRELATED).await?;
        let create =
            |index| actions::create_secret(self.client.clone(), UNRELATED.to_owned(), index);
        stream::iter(0..number)
            .map(create)
            .buffer_unordered(CONCURRENT_SECRETS)
            .try_collect::<()>()
            .await?;
        tokio::time::sleep(MEMORY_DELAY).await;
        let after = self.processes()?.into_iter();
        let memory = after.filter_map(|(name, after)| {
            let before = before.get(&name)?.resident_mib;
            Some((name, [before, after.resident_mib]))
        });
        self.record.secrets = Some(Secrets {
            number,
            resident_mib: memory.collect(),
        });
        stage.done("");
        Ok(())
    }
}

/// Returns the command line of each process.
fn command_lines(environment: &Environment) -> BTreeMap<String, Vec<String>> {
    let words = |pid: u32| {
        let line = fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default();
        String::from_utf8_lossy(&line)
            .split('\0')
            .filter(|word| !word.is_empty())
            .map(str::to_owned)
            .collect()
    };
    environment
        .all_pids()
        .into_iter()
        .map(|(name, pid)| (name, words(pid)))
        .collect()
}
