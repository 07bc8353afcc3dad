//! Checks that a workload cluster can be used.

use std::{
    collections::BTreeSet,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, bail};
use environment::{
    Environment,
    cluster::Shape,
    kubectl::{Kubectl, POD_AND_NODE},
    network::Guests,
    steps,
};
use serde_json::Value;
use xtask::progress::Progress;

/// A Deployment whose pods run on different nodes if possible, and a Service. The site's registry
/// has the image in every repository. The pods must not tolerate a cordon, or they would return to
/// a node that is being drained.
pub const WEB: &str = r"
apiVersion: apps/v1
kind: Deployment
metadata: {name: web, namespace: default}
spec:
  replicas: 2
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      tolerations:
      - {key: node-role.kubernetes.io/control-plane, effect: NoSchedule}
      - {operator: Exists, effect: NoExecute}
      topologySpreadConstraints:
      - {maxSkew: 1, topologyKey: kubernetes.io/hostname, whenUnsatisfiable: ScheduleAnyway, labelSelector: {matchLabels: {app: web}}}
      containers: [{name: web, image: registry.k8s.io/web:1.0, ports: [{containerPort: 8080}]}]
---
apiVersion: v1
kind: Service
metadata: {name: web, namespace: default}
spec:
  selector: {app: web}
  ports: [{port: 80, targetPort: 8080}]
";

/// Timeout for the rollout of pods, and for the Service.
const TIMEOUT: Duration = Duration::from_secs(90);

/// Checks etcd members and a Deployment. With sandbox guests, also a Service and logs: pods of
/// memory guests run no programs.
pub async fn check(environment: &Environment, shape: &Shape, progress: &Progress) -> Result<()> {
    let stage = progress.stage(format!("using {}", shape.name));
    check_etcd_members(environment, shape).await?;
    let kubectl = Kubectl::new(environment, shape).await?;
    roll_out(&kubectl).await?;
    if environment.network.guests == Guests::Sandbox {
        call_service(&kubectl).await?;
        let pod = kubectl.static_pod("kube-apiserver").await?;
        if kubectl
            .run(&["logs", "--namespace=kube-system", &pod, "--tail=1"], None)
            .await?
            .trim()
            .is_empty()
        {
            bail!("kubectl logs of {pod} printed nothing");
        }
    }
    stage.done("etcd members, Deployment");
    Ok(())
}

/// Checks that each control plane machine has an etcd member that votes.
pub async fn check_etcd_members(environment: &Environment, shape: &Shape) -> Result<()> {
    let EtcdMembers { members, voters } = match environment.network.guests {
        Guests::Memory => memory_members(environment, shape).await?,
        Guests::Sandbox | Guests::Qemu => {
            let text = Kubectl::new(environment, shape)
                .await?
                .etcdctl("member list")
                .await?;
            let members: Vec<String> = text
                .lines()
                .filter(|line| !line.is_empty())
                .map(str::to_owned)
                .collect();
            let is_voter =
                |line: &&String| line.contains("started") && line.trim_end().ends_with("false");
            let voters = members.iter().filter(is_voter).count();
            EtcdMembers { members, voters }
        }
    };
    if members.len() != usize::try_from(shape.control_plane)? || voters != members.len() {
        bail!(
            "{} control plane machines, but the etcd members are {members:#?}",
            shape.control_plane
        );
    }
    Ok(())
}

struct EtcdMembers {
    /// A description of each member.
    members: Vec<String>,
    /// Number of members that run and vote.
    voters: usize,
}

/// Returns the etcd members according to the simulator.
async fn memory_members(environment: &Environment, shape: &Shape) -> Result<EtcdMembers> {
    let vms = steps::vms(environment, shape).await?;
    let clusters = environment.site.control("guest-clusters").await?;
    let runs_on = |cluster: &&Value| {
        let machines = cluster["machines"].as_array();
        vms.iter()
            .any(|vm| machines.is_some_and(|machines| machines.contains(&vm["id"])))
    };
    let cluster = clusters.as_array().into_iter().flatten().find(runs_on);
    let members = cluster
        .and_then(|cluster| cluster["members"].as_array())
        .context("no cluster runs on the VMs")?;
    let is_voter = |member: &&Value| member["running"] == true && member["isLearner"] == false;
    Ok(EtcdMembers {
        members: members.iter().map(Value::to_string).collect(),
        voters: members.iter().filter(is_voter).count(),
    })
}

/// Creates [`WEB`] and waits until its pods are ready.
async fn roll_out(kubectl: &Kubectl<'_>) -> Result<()> {
    // Memory guests have no OpenAPI documents.
    kubectl
        .run(
            &["apply", "--validate=false", "--filename", "-"],
            Some(WEB.as_bytes()),
        )
        .await?;
    let status = [
        "rollout",
        "status",
        "deployment/web",
        &format!("--timeout={}s", TIMEOUT.as_secs()),
    ];
    kubectl.run(&status, None).await.map(drop)
}

/// Calls the Service by its name from a pod until each pod has responded.
async fn call_service(kubectl: &Kubectl<'_>) -> Result<()> {
    let pods = kubectl
        .run(&["get", "pods", "--selector=app=web", POD_AND_NODE], None)
        .await?;
    let mut silent: BTreeSet<&str> = pods
        .lines()
        .filter_map(|line| Some(line.split_once(' ')?.0))
        .collect();
    let call = [
        "exec",
        "deployment/web",
        "--",
        "curl",
        "--silent",
        "--max-time",
        "3",
        "http://web.default.svc",
    ];
    let deadline = Instant::now() + TIMEOUT;
    while !silent.is_empty() {
        let response = kubectl.run(&call, None).await;
        if let Ok(text) = &response {
            silent.retain(|pod| !text.contains(pod));
        }
        if Instant::now() > deadline {
            bail!(
                "the pods {silent:?} did not respond through the Service; last response: \
                 {response:?}"
            );
        }
        if response.is_err() {
            tokio::time::sleep(Duration::from_millis(500)).await;
        }
    }
    Ok(())
}
