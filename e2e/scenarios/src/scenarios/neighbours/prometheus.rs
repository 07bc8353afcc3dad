//! Prometheus and kube-state-metrics with the files of `deploy/monitoring`.

use std::{collections::BTreeSet, fs, path::Path, time::Duration};

use anyhow::{Result, ensure};
use environment::{
    Environment,
    process::{self, Process, path_flag},
    providers::{BOOTSTRAP, CONTROL_PLANE, DCS, Provider},
};
use regex::{Captures, Regex};
use serde_json::{Value, json};
use tokio::process::Command;
use xtask::{paths, progress::Progress, toolchain::neighbours, unpacked};

use super::common::{free_port, kubectl, shipped};

pub const SCRAPED: [Provider; 3] = [BOOTSTRAP, CONTROL_PLANE, DCS];

/// With the real durations, no alert could fire within a scenario. The site is faster still.
const SECONDS_PER_MINUTE: u32 = 2;

pub struct Prometheus {
    port: u16,
    _processes: [Process; 2],
}

impl Prometheus {
    pub async fn start(environment: &Environment, progress: &Progress) -> Result<Self> {
        let dir = environment.dir.join("prometheus");
        fs::create_dir_all(&dir)?;
        let rules = shipped("monitoring/rules.yaml")?["spec"].to_string();
        test_rules(&rules, &dir, progress).await?;
        fs::write(dir.join("rules.json"), faster(&rules)?)?;

        let of_state = free_port()?;
        let state_metrics = start_state_metrics(environment, of_state, progress).await?;
        let mut targets = vec![json!({"targets": [format!("127.0.0.1:{of_state}")]})];
        for Provider { namespace, .. } in SCRAPED {
            let address = format!(
                "127.0.0.1:{}",
                environment.network.management.webhook(namespace)? + 2
            );
            // The Prometheus operator adds this label to the targets of a PodMonitor.
            targets.push(json!({"targets": [address], "labels": {"namespace": namespace}}));
        }
        let monitor = shipped("monitoring/pod-monitor.yaml")?;
        let settings = json!({
            "global": {"scrape_interval": "1s", "evaluation_interval": "1s"},
            "rule_files": ["rules.json"],
            "scrape_configs": [{
                "job_name": "basalt",
                "honor_labels": monitor["spec"]["podMetricsEndpoints"][0]["honorLabels"],
                "static_configs": targets,
            }],
        });
        fs::write(dir.join("settings.json"), settings.to_string())?;
        let port = free_port()?;
        let mut server = Command::from(unpacked::server("usr/bin/prometheus", progress)?);
        server.current_dir(&dir).args([
            "--config.file=settings.json",
            "--storage.tsdb.path=data",
            &format!("--web.listen-address=127.0.0.1:{port}"),
        ]);
        Ok(Self {
            port,
            _processes: [
                state_metrics,
                Process::start("prometheus", &mut server, &dir)?,
            ],
        })
    }

    /// Returns the series of a query that have a number as their value.
    pub async fn query(&self, query: &str) -> Result<Vec<Value>> {
        let request =
            reqwest::Client::new().get(format!("http://127.0.0.1:{}/api/v1/query", self.port));
        let mut answer: Value = request
            .query(&[("query", query)])
            .timeout(Duration::from_secs(30))
            .send()
            .await?
            .json()
            .await?;
        ensure!(answer["status"] == "success", "{query}: {answer}");
        let mut series: Vec<Value> = serde_json::from_value(answer["data"]["result"].take())?;
        series.retain(|found| found["value"][1] != "NaN");
        Ok(series)
    }

    /// Returns the alerts that have fired in a past period, such as `5s`.
    pub async fn fired(&self, period: &str) -> Result<BTreeSet<String>> {
        let series = self
            .query(&format!(
                "max_over_time(ALERTS{{alertstate='firing'}}[{period}])"
            ))
            .await?;
        Ok(series
            .iter()
            .filter_map(|alert| alert["metric"]["alertname"].as_str())
            .map(str::to_owned)
            .collect())
    }
}

/// Runs promtool's tests with the real durations. Each alert must have one.
async fn test_rules(rules: &str, dir: &Path, progress: &Progress) -> Result<()> {
    let tests = include_str!("alerts.yaml");
    for alert in Regex::new(r#""alert":"(\w+)""#)?.captures_iter(rules) {
        ensure!(
            tests.contains(&format!("alertname=\"{}\"", &alert[1])),
            "alerts.yaml has no test of {}",
            &alert[1]
        );
    }
    fs::write(dir.join("rules.json"), rules)?;
    fs::write(dir.join("alerts.yaml"), tests)?;
    let mut promtool = Command::from(unpacked::server("usr/bin/promtool", progress)?);
    process::output(
        promtool
            .current_dir(dir)
            .args(["test", "rules", "alerts.yaml"]),
        None,
    )
    .await
    .map(drop)
}

fn faster(rules: &str) -> Result<String> {
    let shorten = |found: &Captures<'_>| {
        let minutes =
            found[1].parse::<u32>().unwrap_or_default() * if &found[2] == "h" { 60 } else { 1 };
        format!("{}s", minutes * SECONDS_PER_MINUTE)
    };
    Ok(Regex::new(r"\b(\d+)([mh])\b")?
        .replace_all(rules, shorten)
        .into_owned())
}

/// Starts kube-state-metrics with only the shipped role.
async fn start_state_metrics(
    environment: &Environment,
    port: u16,
    progress: &Progress,
) -> Result<Process> {
    let management = &environment.management;
    management
        .apply(&shipped("monitoring/kube-state-metrics/role.yaml")?.to_string())
        .await?;
    kubectl(environment, "create serviceaccount state").await?;
    kubectl(
        environment,
        "create clusterrolebinding state \
        --clusterrole=basalt-kube-state-metrics --serviceaccount=default:state",
    )
    .await?;
    let mut program = Command::new(neighbours::program(&neighbours::STATE_METRICS, progress)?);
    program.args([
        "--custom-resource-state-only",
        "--host=127.0.0.1",
        "--telemetry-host=127.0.0.1",
        "--telemetry-port=0",
    ]);
    program.args([
        format!("--port={port}"),
        path_flag(
            "kubeconfig",
            management
                .service_account_kubeconfig("default", "state")
                .await?,
        ),
        path_flag(
            "custom-resource-state-config-file",
            paths::workspace().join("deploy/monitoring/kube-state-metrics/config.yaml"),
        ),
    ]);
    Process::start("kube-state-metrics", &mut program, &environment.dir)
}
