//! `describe` and `why`: read the objects, and print the report once or until the clusters rest.

use std::{
    fmt,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, anyhow};
use jiff::Timestamp;
use kubectl_basalt::{
    access::{
        add_ons,
        outage::OUTAGE,
        read::{self, Target},
        terminal::Lines,
    },
    cause::State,
    object::{ObjectReference, Objects},
    registry::Registry,
    report::{ClusterReport, Report},
    text,
    watch::{History, Sample, Verdict},
};

use crate::arguments::{Options, Output};

const INTERVAL: Duration = Duration::from_secs(2);

type ToText = fn(&Report, Timestamp) -> Result<String, fmt::Error>;

struct Reading {
    objects: Objects,
    /// `None` if the requested object does not exist.
    report: Option<Report>,
    /// The first kind that could not be read.
    unreadable: Option<String>,
}

impl Reading {
    /// Asks the chosen clusters whether their add-ons run.
    async fn add_add_ons(&mut self, target: &Target, is_chosen: fn(&ClusterReport) -> bool) {
        let reports = self.report.iter_mut().flat_map(|all| &mut all.clusters);
        let chosen: Vec<_> = reports
            .filter(|report| is_chosen(report))
            .filter_map(|report| {
                let cluster = self
                    .objects
                    .get("Cluster", &report.namespace, &report.name)?;
                Some((cluster, report))
            })
            .collect();
        let clusters = chosen.iter().map(|(cluster, _)| *cluster);
        let mut observed = add_ons::observe(&target.client, clusters).await;
        for (cluster, report) in chosen {
            let found = observed.remove(&ObjectReference::of(cluster));
            report.set_add_ons(found.unwrap_or_default());
        }
    }
}

/// Prints the present state.
pub async fn once(target: &Target, options: &Options, to_text: ToText) -> Result<u8> {
    let mut reading = read(target, options, &Registry::load()?).await?;
    reading.add_add_ons(target, |_| true).await;
    print(target, options, reading.report.as_ref(), to_text)
}

/// Prints progress until all clusters are done or one is blocked, and then their state.
pub async fn watch(target: &Target, options: &Options) -> Result<u8> {
    let registry = Registry::load()?;
    let mut reading = read(target, options, &registry).await?;
    if reading.report.is_none() || reading.unreadable.is_some() {
        return print(target, options, reading.report.as_ref(), text::why);
    }
    let mut lines = Lines::start();
    let mut history = History::default();
    loop {
        // A cluster that is still changing can be slow to answer, and its pods are moving.
        let is_done = |cluster: &ClusterReport| cluster.explanation.state == State::Done;
        reading.add_add_ons(target, is_done).await;
        let Some(report) = &reading.report else { break };
        let sample = Sample::new(&reading.objects, report, Timestamp::now());
        let unchanged_for = history.add(&sample, Instant::now());
        match sample.verdict(unchanged_for) {
            Verdict::Final => return print(target, options, Some(report), text::why),
            Verdict::Stalled => {
                eprintln!("error: nothing changes: {sample}; run `kubectl basalt doctor`");
                return Ok(1);
            }
            Verdict::Continue if options.scope.output == Output::Text => {
                lines.show(sample.to_string());
            }
            Verdict::Continue => {}
        }
        reading = read_again(target, options, &registry).await?;
    }
    eprintln!("The object has been deleted.");
    Ok(0)
}

async fn read_again(target: &Target, options: &Options, registry: &Registry) -> Result<Reading> {
    let started = Instant::now();
    loop {
        tokio::time::sleep(INTERVAL).await;
        let reading =
            read(target, options, registry)
                .await
                .and_then(|reading| match &reading.unreadable {
                    Some(error) => Err(anyhow!("cannot list {error}")),
                    None => Ok(reading),
                });
        if reading.is_ok() || started.elapsed() > OUTAGE {
            return reading;
        }
    }
}

async fn read(target: &Target, options: &Options, registry: &Registry) -> Result<Reading> {
    let requested = options.target(&target.namespace)?;
    let namespace = options.scope.namespace(&target.namespace);
    let listed = read::to_explain(&target.client, namespace).await?;
    let stopped_providers = read::stopped_providers(&target.client).await.found;
    let objects = Objects::new(listed.objects);
    let errors: Vec<_> = listed.errors.iter().map(ToString::to_string).collect();
    Ok(Reading {
        unreadable: errors.first().cloned(),
        report: Report::new(
            &objects,
            errors,
            requested.as_ref(),
            registry,
            Timestamp::now(),
        )
        .map(|report| Report {
            stopped_providers,
            ..report
        }),
        objects,
    })
}

fn print(
    target: &Target,
    options: &Options,
    report: Option<&Report>,
    to_text: ToText,
) -> Result<u8> {
    let namespace = &target.namespace;
    let requested = options
        .target(namespace)?
        .map(|object| object.to_string())
        .unwrap_or_default();
    let report = report.with_context(|| {
        format!(
            "{requested} does not exist in namespace {namespace}, or does not belong to a Cluster"
        )
    })?;
    match options.scope.output {
        Output::Json => println!("{}", serde_json::to_string_pretty(report)?),
        Output::Text if report.clusters.is_empty() && report.exit_code() == 0 => {
            println!(
                "There are no Clusters in {}.",
                options
                    .scope
                    .namespace(namespace)
                    .unwrap_or("any namespace")
            );
        }
        Output::Text => print!("{}", to_text(report, Timestamp::now())?),
    }
    Ok(report.exit_code())
}
