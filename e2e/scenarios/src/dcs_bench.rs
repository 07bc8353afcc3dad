//! `cargo xtask bench dcs`: measures the creation of many machines at once, and what they cost
//! afterwards.
//!
//! Each site is a simulator of its own. It answers each request after 100 ms and clones a VM in 10
//! s, and the adapter limits its requests as by default. Compare runs with and without
//! `--dead-site` or `--slow-site`: the additional site must not delay the machines of the others.

use std::{
    fs,
    time::{Duration, Instant},
};

use anyhow::{Context, Result};
use cluster_api::v1beta2::Machine;
use environment::{
    Environment, Inputs, Setup, SiteSetup,
    cluster::{NAMESPACE, Role, Shape},
    inventory::{self, add_capacity},
    kinds, manifests,
    network::{Guests, Network},
    site::{self, Site},
    steps, versions, wait,
};
use jiff::Timestamp;
use kube::{
    Api, ResourceExt,
    api::{DeleteParams, ListParams, Patch, PatchParams},
};
use reqwest::Method;
use serde_json::json;
use xtask::{dcs_bench::Options, paths, progress::Progress};

use crate::{
    fleet::Spread,
    measure::{self, Usage},
};

/// Timeout for the creation of all machines.
const TIMEOUT: Duration = Duration::from_secs(3 * 60 * 60);
/// Time without new available machines after which broken Machines are searched.
const STALL: Duration = Duration::from_secs(60);
/// Time after which a site that works answers.
const LATENCY: Duration = Duration::from_millis(100);
/// Time after which a slow site answers. It is too short for the site to count as unavailable.
const SLOW: Duration = Duration::from_secs(4);

/// A cluster, and the number of workers that the measurement adds.
struct Growth {
    shape: Shape,
    added: u16,
}

/// A location whose simulator runs.
struct Running {
    location: Location,
    site: Site,
}

/// Numbers of requests to sites.
struct SiteRequests {
    requests: u64,
    refused: u64,
}

/// A site with its clusters.
struct Location {
    id: String,
    network: Network,
    clusters: Vec<Growth>,
    /// Delay of the answers if the site is slow or dead.
    fault: Option<Duration>,
}

impl Location {
    /// Returns the site with this number. The one after those that work has the fault.
    fn new(number: u16, options: &Options) -> Result<Self> {
        let network = Network::new(Guests::Memory)?;
        let version = versions::pinned()?;
        let all = options.sites * options.clusters;
        let cluster = |index: u16| {
            let position = (number * options.clusters + index) % all;
            let added = options.machines / all + u16::from(position < options.machines % all);
            let shape = Shape::new(&format!("s{number}c{index}"), version.clone(), network);
            Growth {
                shape: Shape {
                    index,
                    control_plane: 1,
                    workers: 1,
                    ..shape
                },
                added,
            }
        };
        Ok(Self {
            id: format!("5A1C0D{number:02X}"),
            network,
            clusters: (0..options.clusters).map(cluster).collect(),
            fault: (number == options.sites).then_some(if options.dead_site {
                TIMEOUT
            } else {
                SLOW
            }),
        })
    }

    async fn site_options(&self, inputs: &Inputs, options: &Options) -> Result<site::Options> {
        let mut inventory = inventory::default(&inputs.binaries).await?;
        inventory["id"] = json!(self.id);
        add_capacity(
            &mut inventory,
            self.clusters
                .iter()
                .map(|cluster| 2 * usize::from(cluster.added) + 10)
                .sum(),
        )?;
        let balancers = self
            .clusters
            .iter()
            .map(|cluster| cluster.shape.balancer())
            .collect();

        Ok(site::Options {
            balancers,
            inventory: Some(inventory),
            real_time: !options.fast,
        })
    }
}

/// Runs the benchmark, prints the results and saves them.
pub async fn run(inputs: &Inputs, options: &Options, progress: &Progress) -> Result<()> {
    let first = Location::new(0, options)?;
    // With its default, core overloads an API server on few cores: its cache lags, and most of
    // its writes conflict.
    let core_arguments = vec!["--machine-concurrency=4".to_owned()];
    let site = SiteSetup::Own(first.site_options(inputs, options).await?);
    let setup = Setup {
        site,
        core_arguments,
        ..Setup::default()
    };
    let mut environment =
        Environment::start("dcs-bench", first.network, inputs, &setup, progress).await?;
    let mut sites = vec![Running {
        location: first,
        site: environment.site.share(),
    }];
    let measured = async {
        for number in 1..options.sites + u16::from(options.dead_site || options.slow_site) {
            let location = Location::new(number, options)?;
            let dir = environment.dir.join(format!("site-{number}"));
            fs::create_dir_all(dir.join("logs"))?;
            let site = Site::start(
                &location.network,
                inputs,
                &dir,
                &location.site_options(inputs, options).await?,
            )
            .await?;
            sites.push(Running { location, site });
        }
        prepare(&mut environment, &sites, options, progress).await?;
        let mut text = measure_creation(&mut environment, &sites, options, progress).await?;
        if options.idle > 0 {
            text += &measure_idle(&mut environment, &sites, options.idle, progress).await?;
        }
        Ok(text)
    };
    let result = tokio::select! {
        result = measured => result,
        () = ::process::wait_for_termination() => Err(anyhow::anyhow!("interrupted")),
    };
    environment.stop().await;
    for process in sites
        .iter_mut()
        .filter_map(|running| running.site.process.as_mut())
    {
        process.stop().await;
    }
    let text = result?;
    let dir = paths::target().join("bench");
    fs::create_dir_all(&dir)?;
    let file = dir.join(options.file_name());
    fs::write(&file, &text).with_context(|| format!("cannot write {}", file.display()))?;
    println!("\n{text}\nsaved in {}", file.display());
    Ok(())
}

/// Creates all clusters with one worker, and then sets the latency of the sites.
async fn prepare(
    environment: &mut Environment,
    sites: &[Running],
    options: &Options,
    progress: &Progress,
) -> Result<()> {
    for Running { location, site } in sites {
        for Growth { shape, added } in &location.clusters {
            create(environment, shape, 1 + added, &location.id, site).await?;
        }
    }
    for Growth { shape, .. } in sites.iter().flat_map(|running| &running.location.clusters) {
        steps::available(environment, shape, progress).await?;
    }
    for Running { location, site } in sites {
        if let Some(delay) = location.fault.or((!options.fast).then_some(LATENCY)) {
            site.request(Method::PUT, "latency", &json!({"deployMs": 10_000}))
                .await?;
            let fault = json!({"listener": "vrm", "fault": {"delay": {"ms": delay.as_millis()}}});
            site.request(Method::POST, "faults", &fault).await?;
        }
    }
    Ok(())
}

async fn measure_creation(
    environment: &mut Environment,
    sites: &[Running],
    options: &Options,
    progress: &Progress,
) -> Result<String> {
    take_requests(sites).await?;
    let started = Timestamp::now();
    let before = measure::processes(environment)?;
    let api = kinds::api(
        &environment.management.client,
        NAMESPACE,
        kinds::MACHINE_DEPLOYMENT,
    );
    // The site with the fault is the first, so that its machines get all the workers that they may
    // have.
    for Growth { shape, added } in sites
        .iter()
        .rev()
        .flat_map(|running| &running.location.clusters)
    {
        let patch = Patch::Merge(json!({"spec": {"replicas": 1 + added}}));
        api.patch(
            &shape.group_name(Role::Worker),
            &PatchParams::default(),
            &patch,
        )
        .await?;
    }
    let clusters = working(sites).flat_map(|running| &running.location.clusters);
    let names: Vec<_> = clusters
        .map(|cluster| cluster.shape.name.as_str())
        .collect();
    let measured = ListParams::default().labels(&format!(
        "cluster.x-k8s.io/cluster-name in ({})",
        names.join(",")
    ));
    let stage = progress.stage(format!("{} machines", options.machines));
    let mut last = 0;
    let mut since = Instant::now();
    // Polling the list of all Machines would cost the API server more than their creation.
    wait::until(TIMEOUT, async || {
        environment.check_processes()?;
        let deployments = api.list(&measured).await?.items;
        let counts = deployments
            .iter()
            .filter_map(|found| found.data["status"]["availableReplicas"].as_u64());
        let added: u64 = counts.map(|available| available.saturating_sub(1)).sum();
        if added != last {
            last = added;
            since = Instant::now();
        } else if since.elapsed() > STALL {
            replace_broken(environment, progress).await?;
            since = Instant::now();
        }
        let state = format!("{added} are available");
        stage.detail(&state);
        Ok(wait::met(added == u64::from(options.machines), || state))
    })
    .await?;
    stage.done("available");
    let took = Timestamp::now().duration_since(started).as_secs();
    let SiteRequests { requests, refused } = take_requests(sites).await?;
    let provisioned = provisioned_after(environment, &measured, started).await?;
    let Spread { p50, p99, max } = Spread::of(&provisioned).context("no machine was created")?;
    let mut text = format!(
        "{} machines: available after {took} s\n\
         VM provisioned after: median {p50:.0} s, p99 {p99:.0} s, last {max:.0} s\n\
         requests to the sites: {requests} ({refused} refused)\n",
        options.machines,
    );
    for (
        name,
        Usage {
            cpu_seconds,
            peak_mib,
            ..
        },
    ) in measure::used_since(&before, &measure::processes(environment)?)
    {
        text.push_str(&format!(
            "  {name:<22} peak {peak_mib:>5.1} MiB; {cpu_seconds:>6.1} s CPU\n"
        ));
    }
    Ok(text)
}

/// Deletes Machines without their `KubeadmConfig`, as a health check would. While the API server is
/// overloaded, core sometimes deletes the objects of a Machine that it has just created.
async fn replace_broken(environment: &Environment, progress: &Progress) -> Result<()> {
    let api: Api<Machine> = Api::namespaced(environment.management.client.clone(), NAMESPACE);
    for machine in api.list(&ListParams::default()).await? {
        let config = machine
            .conditions()
            .iter()
            .find(|condition| condition.type_ == "BootstrapConfigReady");
        if config.is_some_and(|config| config.reason == "ObjectDoesNotExist")
            && !machine.is_deleting()
        {
            progress.line(format!(
                "    replacing Machine {}, which has no KubeadmConfig",
                machine.name_any()
            ));
            api.delete(&machine.name_any(), &DeleteParams::default())
                .await?;
        }
    }
    Ok(())
}

async fn measure_idle(
    environment: &mut Environment,
    sites: &[Running],
    seconds: u32,
    progress: &Progress,
) -> Result<String> {
    let stage = progress.stage(format!("no changes for {seconds} s"));
    // Boot media are removed after the nodes have joined.
    tokio::time::sleep(Duration::from_secs(60)).await;
    take_requests(sites).await?;
    let before = measure::processes(environment)?;
    tokio::time::sleep(Duration::from_secs(seconds.into())).await;
    environment.check_processes()?;
    let SiteRequests { requests, .. } = take_requests(sites).await?;
    stage.done("");
    let mut text = format!("\n{seconds} s without changes: {requests} requests to the sites\n");
    for (name, usage) in measure::used_since(&before, &measure::processes(environment)?) {
        let load = usage.cpu_seconds * 1000.0 / f64::from(seconds);
        text.push_str(&format!(
            "  {name:<22} {:>5.1} MiB; {load:>5.1} mCPU\n",
            usage.resident_mib
        ));
    }
    Ok(text)
}

fn working(sites: &[Running]) -> impl Iterator<Item = &Running> {
    sites
        .iter()
        .filter(|running| running.location.fault.is_none())
}

/// Returns the number of all requests to the sites that work since the last call, and that of the
/// refused ones.
async fn take_requests(sites: &[Running]) -> Result<SiteRequests> {
    let mut requests = 0;
    let mut refused = 0;
    for Running { site, .. } in working(sites) {
        let counters = site.control("counters").await?;
        site.request(Method::POST, "counters/reset", &json!({}))
            .await?;
        requests += counters["calls"]
            .as_u64()
            .context("the site does not count requests")?;
        refused += counters["refused"]
            .as_u64()
            .context("the site does not count refusals")?;
    }
    Ok(SiteRequests { requests, refused })
}

/// Applies a cluster at the site with this ID, with a pool for this number of workers.
async fn create(
    environment: &Environment,
    shape: &Shape,
    workers: u16,
    id: &str,
    site: &Site,
) -> Result<()> {
    let mut objects = shape.objects()?;
    for object in &mut objects {
        match object["kind"].as_str() {
            Some("Secret") => {
                object["stringData"]["caBundle"] = json!(fs::read_to_string(&site.ca)?);
            }
            Some("DCSCluster") => object["spec"]["site"] = json!(id),
            _ => {}
        }
        if object["metadata"]["name"] != format!("{}-worker-pool", shape.name) {
            continue;
        }
        shape.fill_pool(object, workers)?;
    }
    // kubectl's client-side apply stores a copy of the pool in an annotation, which has no room for
    // 1,000 entries.
    environment
        .management
        .apply(&manifests::list(&objects))
        .await
}

/// Returns the seconds until each VM that was created after `started` was provisioned.
async fn provisioned_after(
    environment: &Environment,
    machines: &ListParams,
    started: Timestamp,
) -> Result<Vec<f64>> {
    let api = kinds::api(
        &environment.management.client,
        NAMESPACE,
        kinds::DCS_MACHINE,
    );
    let mut seconds = Vec::new();
    for machine in api.list(machines).await?.items {
        let conditions = machine.data["status"]["conditions"]
            .as_array()
            .cloned()
            .unwrap_or_default();
        let condition = conditions
            .iter()
            .find(|condition| condition["type"] == "VMProvisioned");
        let time = condition
            .and_then(|condition| condition["lastTransitionTime"].as_str())
            .unwrap_or_default();
        let time: Timestamp = time.parse().context("a VM is not provisioned")?;
        if time > started {
            seconds.push(time.duration_since(started).as_secs_f64());
        }
    }
    Ok(seconds)
}
