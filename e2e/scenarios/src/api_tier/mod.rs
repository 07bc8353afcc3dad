//! Tests with a real etcd and API server: CRDs, webhooks and RBAC of the providers, and the
//! conformance tests of the model API server.
//!
//! The managers are not leaders. They serve webhooks and conversions, but no controller changes the
//! objects of a check.

mod check;
mod conversion;
mod installation;
mod model;
mod namespaced_metrics;
mod objects;
mod published;
mod rejections;
mod self_managed;
mod server;
mod stored_versions;
mod templates;
mod variables;
mod writing;

use std::{
    fs,
    path::{Path, PathBuf},
};

use anyhow::{Context, Result, bail};
use clap::Args;
use environment::{
    Inputs,
    crash_points::CrashPoints,
    management::{self, Management},
    managers::{Launcher, Manager},
    manifests,
    network::{Guests, Network},
    providers::{BOOTSTRAP, CONTROL_PLANE, DCS},
};
use serde_json::json;
use tokio::sync::Mutex;
use xtask::{paths, progress::Progress, run_folder::RunFolder, toolchain};

use self::{check::check, server::Server};
use crate::tally::Tally;

/// Options of the tests.
#[derive(Args, Clone)]
pub struct Options {
    /// Run only checks whose name contains this text
    #[arg(long)]
    filter: Option<String>,
    /// Test program of the model API server whose ignored tests also run
    #[arg(long, value_name = "FILE")]
    model_tests: Vec<PathBuf>,
}

/// Runs the selected checks, and prints a line for each.
pub async fn run(inputs: &Inputs, options: &Options, progress: &Progress) -> Result<Tally> {
    let folder = RunFolder::take(paths::run_dir("api"))?;
    let result = async {
        let stage = progress.stage("etcd, API server and providers");
        let mut tier = Tier::start(inputs, folder.path()).await?;
        stage.done("");
        let result = tier
            .check(inputs, &folder.path().join("logs"), options)
            .await;
        tier.stop().await;
        result
    };
    tokio::select! {
        result = result => result,
        () = ::process::wait_for_termination() => bail!("interrupted"),
    }
}

/// The API server and the managers.
struct Tier {
    management: Management,
    managers: Vec<Manager>,
}

impl Tier {
    async fn start(inputs: &Inputs, dir: &Path) -> Result<Self> {
        let logs = dir.join("logs");
        fs::create_dir_all(&logs)?;
        let network = Network::new(Guests::Memory)?;
        let management = management::start(&inputs.toolchain, dir, &logs, &network).await?;
        management.apply(&core_definitions()?).await?;
        let crash_points = CrashPoints::create(dir.join("crash-points"))?;
        let launcher = Launcher {
            release: None,
            management: &management,
            inputs,
            crash_points: &crash_points,
        };
        let overlay = paths::workspace().join("deploy/cert-manager");
        management
            .apply(&manifests::list(
                &manifests::render(&inputs.toolchain, &overlay).await?,
            ))
            .await?;
        let socket = format!("--adapter-socket={}", dir.join("no-adapter.sock").display());
        let mut managers = Vec::new();
        for (provider, lease, extra) in [
            (
                BOOTSTRAP,
                "kubeadm-bootstrap-manager-leader-election-capi",
                None,
            ),
            (
                CONTROL_PLANE,
                "kubeadm-control-plane-manager-leader-election-capi",
                None,
            ),
            (DCS, "controller-leader-election-capdcs", Some(socket)),
        ] {
            let extra = extra
                .into_iter()
                .chain(LEADER_ELECTION.map(str::to_owned))
                .collect();
            let installed = launcher.manager(provider, extra).await?;
            management
                .apply(&locked_lease(provider.namespace, lease))
                .await?;
            managers.push(installed.start()?);
        }
        for manager in &mut managers {
            manager.wait_ready().await?;
        }
        let namespace = json!({
            "apiVersion": "v1",
            "kind": "Namespace",
            "metadata": {"name": objects::NAMESPACE},
        });
        management.apply(&manifests::list(&[namespace])).await?;
        Ok(Self {
            management,
            managers,
        })
    }

    async fn check(&mut self, inputs: &Inputs, logs: &Path, options: &Options) -> Result<Tally> {
        let model = model::checks(&self.management, logs, &options.model_tests).await?;
        let server = Server::new(&self.management);
        // The last checks restart the managers.
        let managers = Mutex::new(&mut self.managers);
        let checks = rejections::checks(&server)?
            .into_iter()
            .chain(writing::checks(&server))
            .chain(conversion::checks(&server))
            .chain(published::checks(&server)?)
            .chain(templates::checks(&server, &inputs.toolchain)?)
            .chain(installation::checks(&server, &inputs.toolchain, logs))
            .chain(model)
            .chain([
                check(
                    "an API version can be removed after the migration of stored objects",
                    stored_versions::old_version_can_be_removed(&server),
                ),
                check(
                    "managers with access to one namespace export their metrics",
                    async {
                        namespaced_metrics::metrics_exist(
                            &server,
                            &self.management,
                            &mut managers.lock().await[..],
                        )
                        .await
                    },
                ),
                check(
                    "managers without cert-manager publish their webhook certificates",
                    async {
                        let managers = &mut managers.lock().await[..];
                        self_managed::certificates_are_published(
                            &server,
                            &self.management,
                            inputs,
                            managers,
                        )
                        .await
                    },
                ),
            ]);
        let mut passed = 0;
        let mut failed = 0;
        for check in checks {
            if options
                .filter
                .as_ref()
                .is_some_and(|text| !check.name.contains(text.as_str()))
            {
                continue;
            }
            match check.run.await {
                Ok(()) => {
                    passed += 1;
                    println!("ok      {}", check.name);
                }
                Err(error) => {
                    failed += 1;
                    println!("FAILED  {}: {error:#}", check.name);
                }
            }
        }
        let managers = self.managers.iter_mut().map(|manager| &mut manager.process);
        let processes = managers.chain(&mut self.management.processes);
        for (name, status) in
            processes.filter_map(|process| Some((process.name().to_owned(), process.ended()?)))
        {
            failed += 1;
            println!("FAILED  {name} ended during the checks: {status}");
        }
        Ok(Tally {
            passed,
            failed,
            skipped: 0,
        })
    }

    async fn stop(mut self) {
        for manager in &mut self.managers {
            manager.process.stop().await;
        }
        self.management.stop().await;
    }
}

/// Returns the CRDs of core that the managers read or that templates contain, without webhooks.
fn core_definitions() -> Result<String> {
    let folder = toolchain::source_of("cluster-api")?.join("core/config/crd/bases");
    let mut definitions = Vec::new();
    let plurals = [
        "clusterclasses",
        "clusters",
        "machinedeployments",
        "machinehealthchecks",
        "machinepools",
        "machines",
    ];
    let files = plurals.map(|plural| folder.join(format!("cluster.x-k8s.io_{plural}.yaml")));
    for file in files
        .into_iter()
        .chain([folder.join("addons.cluster.x-k8s.io_clusterresourcesets.yaml")])
    {
        let text =
            fs::read_to_string(&file).with_context(|| format!("cannot read {}", file.display()))?;
        definitions.extend(manifests::documents(&text)?);
    }
    Ok(manifests::list(&definitions))
}

/// A manager acquires a lease that is not renewed for the duration in its own arguments. The sync
/// period applies to a manager whose lease a check unlocks.
const LEADER_ELECTION: [&str; 3] = [
    "--leader-elect=true",
    "--leader-elect-lease-duration=10h",
    "--sync-period=5s",
];

/// Returns a lease that another process holds, so that the manager only serves webhooks.
fn locked_lease(namespace: &str, name: &str) -> String {
    let now = time::OffsetDateTime::now_utc();
    let now = format!(
        "{}T{:02}:{:02}:{:02}.000000Z",
        now.date(),
        now.hour(),
        now.minute(),
        now.second()
    );
    manifests::list(&[json!({
        "apiVersion": "coordination.k8s.io/v1",
        "kind": "Lease",
        "metadata": {"name": name, "namespace": namespace},
        "spec": {
            "holderIdentity": "checks",
            "leaseDurationSeconds": 36_000,
            "acquireTime": now,
            "renewTime": now,
        },
    })])
}
