//! The owner of the cluster, who has no login on its machines, and does only what `why` says.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use environment::{Environment, steps, wait};
use serde::Deserialize;
use serde_json::Value;
use tokio::time::sleep;

use crate::scenarios::{doctor, nodes, user::User, virtual_address};

/// Timeout for a recovery, which can include a whole rollout.
const TIMEOUT: Duration = Duration::from_secs(1500);
/// Time for which `why` must repeat its advice. Conditions lag behind a fault that has ended.
const PATIENCE: Duration = Duration::from_secs(90);

#[derive(Deserialize)]
struct Answer {
    state: String,
    blockers: Vec<Finding>,
    steps: Vec<Finding>,
}

#[derive(Deserialize)]
struct Finding {
    cause: String,
    cure: Option<String>,
    machines: Vec<String>,
}

impl Answer {
    /// Returns the Machine that the first cure says to delete.
    fn to_delete(&self) -> Option<&String> {
        let first = self.blockers.first()?;
        let cure = first.cure.as_ref()?.to_lowercase();
        first
            .machines
            .first()
            .filter(|_| cure.contains("delete the machine"))
    }
}

/// Waits until the cluster is as desired, each pod runs, and one machine has the address.
pub async fn recover(environment: &mut Environment, user: &User<'_>) -> Result<()> {
    let shape = &user.shape;
    let started = Instant::now();
    let mut shown = String::new();
    let mut since = started;
    wait::until(TIMEOUT, async || {
        sleep(Duration::from_secs(3)).await;
        environment.check_processes()?;
        let kubeconfig = &environment.management.kubeconfig;
        let output =
            doctor::plugin(environment, kubeconfig, shape, &["why", "--output=json"]).await?;
        let report: Value = serde_json::from_slice(&output.stdout)?;
        let answer = Answer::deserialize(&report["clusters"][0])?;
        let Err(error) = check(environment, user, &answer).await else {
            return Ok(Ok(()));
        };
        let state = error.to_string();
        if state != shown {
            user.progress
                .line(format!("    {:>4} s  {state}", started.elapsed().as_secs()));
            shown.clone_from(&state);
            since = Instant::now();
        }
        if let Some(machine) = answer.to_delete().filter(|_| since.elapsed() > PATIENCE) {
            let delete =
                format!("kubectl basalt why || kubectl delete machine {machine} --wait=false");
            user.run(environment, &delete).await?;
            since = Instant::now();
        }
        Ok(Err(state))
    })
    .await
}

async fn check(environment: &Environment, user: &User<'_>, answer: &Answer) -> Result<()> {
    let shape = &user.shape;
    let first = answer.blockers.iter().chain(&answer.steps).next();
    let cause = first.map_or("", |finding| &finding.cause);
    ensure!(answer.state == "Done", "{}: {cause}", answer.state);
    let machines = steps::machines(environment, shape).await?;
    ensure!(
        steps::are_available(&machines, shape),
        "a Machine is not available"
    );
    virtual_address::served(environment, shape, Duration::ZERO).await?;
    nodes::check_pods(environment, shape).await
}
