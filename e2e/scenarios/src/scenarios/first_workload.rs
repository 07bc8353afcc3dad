//! A `StatefulSet` gets volumes and an external address from the add-ons of the class, and
//! keeps both.

use std::{
    collections::BTreeSet,
    net::Ipv4Addr,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, bail, ensure};
use environment::{
    Environment,
    cluster::{Role, Shape},
    edit::{self, DATA_PATH},
    kubectl::Kubectl,
    manifests, steps, wait,
};
use kube::ResourceExt;
use reqwest::Method;
use serde_json::{Value, json};
use xtask::progress::Progress;

use super::{outages, placement, user::User};
use crate::invariants;

const WORKLOAD: &[u8] = include_bytes!("first_workload.yaml");
/// Timeout for pods, and for what they do.
const TIMEOUT: Duration = Duration::from_secs(180);
const ROLLOUT_TIMEOUT: Duration = Duration::from_secs(900);
/// Longest time for which the Service may be silent in a rollout.
const ROLLOUT_SILENCE: Duration = Duration::from_secs(5);
/// That time after the failure of a node, which Kubernetes needs longer to notice.
const SILENCE: Duration = Duration::from_secs(40);

/// Creates a cluster with all add-ons, replaces its workers, and powers one off.
pub async fn run(environment: &mut Environment, shape: &Shape, progress: &Progress) -> Result<()> {
    let first = shape.worker_address(20);
    let address = shape.worker_address(21);
    steps::apply_as_user(environment, &shape.with_add_ons(first)?).await?;
    steps::available(environment, shape, progress).await?;

    let stage = progress.stage("StatefulSet behind a Service");
    let kubectl = Kubectl::new(environment, shape).await?;
    kubectl
        .run(&["apply", "--filename=-"], Some(WORKLOAD))
        .await?;
    let data = Client::new(first)?.responses().await?;
    check_provisioner(environment, shape).await?;
    follow_manual(environment, shape, progress).await?;
    stage.done(first.to_string());

    let stage = progress.stage("another address, and an upgrade of the add-on");
    let objects = upgrade(environment, shape, shape.with_add_ons(address)?, progress).await?;
    let client = Client::new(address)?;
    ensure!(
        client.responses().await? == data,
        "other pods respond at {address}"
    );
    stage.done(address.to_string());

    let stage = progress.stage("rollout of all workers");
    delay_pod_network(environment, shape).await?;
    let mut longest = Duration::ZERO;
    tokio::select! {
        result = replace_workers(environment, shape, objects) => result?,
        result = client.keep_calling(&mut longest, progress) => result?,
    }
    if longest > ROLLOUT_SILENCE {
        let columns = "--output=custom-columns=:.lastTimestamp,:.involvedObject.name,:.message";
        let get = [
            "get",
            "events",
            "--all-namespaces",
            "--sort-by=.lastTimestamp",
            columns,
        ];
        let events = Kubectl::new(environment, shape)
            .await?
            .run(&get, None)
            .await?;
        bail!("the Service was silent for {longest:.1?}:\n{events}");
    }
    let after = client.responses().await?;
    ensure!(
        after == data,
        "the volumes had {data:?}, and have {after:?}"
    );
    stage.done(format!(
        "same data, longest silence {:.1} s",
        longest.as_secs_f64()
    ));
    placement::check_node_labels(environment, shape, 2).await?;
    invariants::none_was_forced_off(environment, shape).await?;
    invariants::hold(environment, shape).await?;

    power_off_announcer(environment, shape, &client, progress).await?;
    steps::delete(environment, shape, progress).await
}

/// Creates the claim and the pod of `docs/storage.md`, and deletes them.
async fn follow_manual(
    environment: &mut Environment,
    shape: &Shape,
    progress: &Progress,
) -> Result<()> {
    let user = User::new(environment, shape, progress)?;
    user.follow(environment, "storageClassName: local-path")
        .await?;
    let delete = ["delete", "pod,persistentvolumeclaim", "notes", "--now"];
    let kubectl = Kubectl::new(environment, shape).await?;
    kubectl.run(&delete, None).await.map(drop)
}

/// A node without the disk gets no volume, and a deleted claim leaves nothing on the disk.
async fn check_provisioner(environment: &Environment, shape: &Shape) -> Result<()> {
    let kubectl = Kubectl::new(environment, shape).await?;
    let nodes = ["cp", "worker"].map(|role| format!("{}-{role}-1", shape.name));
    let claims = nodes.each_ref().map(|node| {
        json!({
            "apiVersion": "v1",
            "kind": "PersistentVolumeClaim",
            "metadata": {"name": node, "annotations": {"volume.kubernetes.io/selected-node": node}},
            "spec": {
                "accessModes": ["ReadWriteOnce"],
                "resources": {"requests": {"storage": "1Gi"}},
            },
        })
    });
    let claims = manifests::list(&claims);
    kubectl
        .run(&["apply", "--filename=-"], Some(claims.as_bytes()))
        .await?;
    kubectl
        .printed(TIMEOUT, &format!("get pvc {}", nodes[1]), |text| {
            text.contains("Bound")
        })
        .await?;
    let logs = "logs --namespace=local-path-storage --selector=!k8s-app";
    kubectl
        .printed(TIMEOUT, logs, |text| text.contains("no disk is mounted"))
        .await?;
    kubectl
        .run(&["delete", "--filename=-"], Some(claims.as_bytes()))
        .await?;
    kubectl
        .printed(TIMEOUT, "get pv", |text| !text.contains(&nodes[1]))
        .await?;
    for node in &nodes {
        let volumes = steps::run_on(environment, shape, node, &format!("ls {DATA_PATH}")).await?;
        ensure!(!volumes.contains(node), "{node} has the volumes {volumes}");
    }
    Ok(())
}

/// Selects a copy of `MetalLB` with another version, as the manual describes. Returns the objects.
async fn upgrade(
    environment: &mut Environment,
    shape: &Shape,
    objects: Vec<Value>,
    progress: &Progress,
) -> Result<Vec<Value>> {
    let labels = edit::add_on_labels(&objects, "metallb")?;
    let version = outages::text(
        &labels,
        "infrastructure.cluster.x-k8s.io/service-load-balancer-version",
    )?;
    let copy = serde_json::to_string(&objects)?.replace(version, &format!("{version}-next"));
    let objects: Vec<Value> = serde_json::from_str(&copy)?;
    steps::apply_as_user(environment, &objects).await?;
    let user = User::new(environment, shape, progress)?;
    let described = user
        .run(
            environment,
            &format!("kubectl basalt describe cluster {}", shape.name),
        )
        .await?;
    ensure!(
        described.contains("kube-network-policies is installed"),
        "describe prints\n{described}"
    );
    let kubectl = Kubectl::new(environment, shape).await?;
    let speakers = "--namespace=metallb-system daemonset/speaker";
    kubectl
        .printed(TIMEOUT, &format!("get {speakers} --output=wide"), |text| {
            text.contains("-next")
        })
        .await?;
    for daemons in [
        speakers,
        "--namespace=kube-system daemonset/kube-network-policies",
    ] {
        kubectl
            .printed(
                TIMEOUT,
                &format!("rollout status --timeout=30s {daemons}"),
                |text| text.contains("successfully"),
            )
            .await?;
    }
    Ok(objects)
}

/// Starts flannel late on new nodes, as a slow registry does. Until then such a node reaches no
/// pod, so it must not announce the address.
async fn delay_pod_network(environment: &Environment, shape: &Shape) -> Result<()> {
    let delay = json!({
        "name": "delay", "image": "docker.io/library/busybox:1.37.0",
        "command": ["/bin/sh", "-c", "[ -f /cni/10-flannel.conflist ] || sleep 20"],
        "volumeMounts": [{"name": "cni", "mountPath": "/cni"}],
    });
    let patch = json!({"spec": {"template": {"spec": {"initContainers": [delay]}}}}).to_string();
    let kubectl = Kubectl::new(environment, shape).await?;
    // A successor inherits the pods of its node's name, so the old nodes need the delay too.
    for command in [
        ["patch", "--patch", &patch],
        ["rollout", "status", "--timeout=100s"],
    ] {
        kubectl
            .run(
                &[
                    &command[..],
                    &["daemonset/flannel", "--namespace=kube-system"],
                ]
                .concat(),
                None,
            )
            .await?;
    }
    Ok(())
}

async fn replace_workers(
    environment: &mut Environment,
    shape: &Shape,
    mut objects: Vec<Value>,
) -> Result<()> {
    let machines = steps::machines(environment, shape).await?;
    let old: Vec<_> = machines
        .iter()
        .filter(|machine| !machine.is_control_plane())
        .map(ResourceExt::name_any)
        .collect();
    edit::override_variable(
        &mut objects,
        Role::Worker,
        "size",
        json!({"cpus": 2, "memoryMB": 8192}),
    )?;
    steps::apply_as_user(environment, &objects).await?;
    wait::until(ROLLOUT_TIMEOUT, async || {
        environment.check_processes()?;
        let machines = steps::machines(environment, shape).await?;
        let remaining = machines
            .iter()
            .filter(|machine| old.contains(&machine.name_any()))
            .count();
        let is_done = remaining == 0 && steps::are_available(&machines, shape);
        Ok(wait::met(is_done, || {
            format!("the rollout has not ended, and {remaining} old workers remain")
        }))
    })
    .await
}

async fn power_off_announcer(
    environment: &Environment,
    shape: &Shape,
    client: &Client,
    progress: &Progress,
) -> Result<()> {
    let stage = progress.stage("powering off the VM that announces the address");
    let kubectl = Kubectl::new(environment, shape).await?;
    let announcers = "get servicel2statuses --namespace=metallb-system \
                      --output=jsonpath={.items[*].status.node}";
    let node = kubectl
        .printed(TIMEOUT, announcers, |nodes| {
            nodes.split_whitespace().count() == 1
        })
        .await?;
    let vms = steps::vms(environment, shape).await?;
    let vm = vms
        .iter()
        .find(|vm| vm["name"] == node)
        .and_then(|vm| vm["id"].as_str())
        .context("the node has no VM")?;
    environment
        .site
        .request(Method::POST, &format!("vms/{vm}/power-off"), &json!({}))
        .await?;
    wait::until(SILENCE, async || {
        Ok(wait::met(client.call().await.is_err(), || {
            format!("{node} still serves")
        }))
    })
    .await?;
    let silence = client.next_response().await?;
    kubectl
        .printed(TIMEOUT, announcers, |nodes| {
            nodes.split_whitespace().any(|other| other != node)
        })
        .await?;
    stage.done(format!(
        "{node}, response {:.1} s after the first failed call",
        silence.as_secs_f64()
    ));
    Ok(())
}

/// Calls the Service from outside the cluster.
struct Client {
    http: reqwest::Client,
    url: String,
}

impl Client {
    fn new(address: Ipv4Addr) -> Result<Self> {
        let http = reqwest::Client::builder()
            .no_proxy()
            .timeout(Duration::from_secs(1))
            .build()?;
        Ok(Self {
            http,
            url: format!("http://{address}"),
        })
    }

    async fn call(&self) -> Result<String> {
        Ok(self.http.get(&self.url).send().await?.text().await?)
    }

    /// Waits for a response, and returns how long that took.
    async fn next_response(&self) -> Result<Duration> {
        let started = Instant::now();
        wait::until(SILENCE, async || {
            Ok(self.call().await.map_err(|error| format!("{error:#}")))
        })
        .await?;
        Ok(started.elapsed())
    }

    /// Records the longest wait for a response. Returns only if one is too long.
    async fn keep_calling(&self, longest: &mut Duration, progress: &Progress) -> Result<()> {
        loop {
            let began = jiff::Timestamp::now();
            let silence = self.next_response().await?;
            if silence.as_secs() > 0 {
                progress.line(format!("    silent for {silence:.1?} from {began:.0}"));
            }
            *longest = silence.max(*longest);
            tokio::time::sleep(Duration::from_millis(500)).await;
        }
    }

    /// Returns the responses of both pods.
    async fn responses(&self) -> Result<BTreeSet<String>> {
        let mut responses = BTreeSet::new();
        wait::until(TIMEOUT, async || {
            responses.extend(self.call().await.ok());
            Ok(wait::met(responses.len() == 2, || {
                format!("{} has returned only {responses:?}", self.url)
            }))
        })
        .await?;
        Ok(responses)
    }
}
