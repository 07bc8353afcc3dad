//! Checks on running nodes what `docs/hardening.md` promises.

mod issuer;

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use environment::{Environment, cluster::Shape, kubectl::Kubectl, steps, wait};
use serde_json::{Value, json};

pub use self::issuer::Issuer;

const CONTROLS: &str = include_str!("controls.sh");
/// Timeout for the start of a pod, also with software emulation.
const POD_TIMEOUT: Duration = Duration::from_secs(300);
/// Directory of the node in which a pod notes that its `preStop` hook has run.
const NOTES: &str = "/var/lib/pod-notes";

/// Checks a cluster that enforces the Pod Security Standard `baseline` and trusts this issuer.
pub async fn check(
    environment: &Environment,
    shape: &Shape,
    nodes: [&str; 2],
    issuer: &Issuer,
) -> Result<()> {
    let [control_plane, worker] = nodes;
    check_controls(environment, shape, control_plane, "control_plane node").await?;
    check_controls(environment, shape, worker, "node").await?;
    let kubectl = Kubectl::new(environment, shape).await?;

    let refusal = create(&kubectl, &pod_with_hook(worker))
        .await
        .err()
        .context("a pod with a hostPath is accepted")?;
    ensure!(
        refusal
            .to_string()
            .contains("violates PodSecurity \"baseline"),
        "{refusal}"
    );
    let strict = [
        "create",
        "--dry-run=server",
        "--warnings-as-errors",
        "--filename=-",
    ];
    let warned = kubectl
        .run(&strict, Some(pod(worker).to_string().as_bytes()))
        .await;
    let warning = warned
        .err()
        .context("a pod that runs as root gets no warning")?;
    ensure!(
        warning
            .to_string()
            .contains("would violate PodSecurity \"restricted"),
        "{warning}"
    );

    create(&kubectl, &pod(worker)).await?;
    let status = read_in_pod(&kubectl, "/proc/1/status").await?;
    ensure!(
        status.contains("Seccomp:\t2"),
        "the container has no seccomp filter:\n{status}"
    );
    kubectl
        .run(
            &["delete", "pod", "hardened", "--now", "--wait=false"],
            None,
        )
        .await?;
    let limits = "find /sys/fs/cgroup -path '*-pod*.slice/pids.max' -exec cat {} + || true";
    let limits = steps::run_on(environment, shape, worker, limits).await?;
    ensure!(
        limits.lines().any(|limit| limit == "4096"),
        "pods have these limits of processes: {limits}"
    );
    check_reserved_memory(&kubectl, worker).await?;

    let entries = "grep '\"name\":\"hardened\"' /var/log/kubernetes/audit.log";
    let entries = steps::run_on(environment, shape, control_plane, entries).await?;
    ensure!(
        entries.contains("audit-violations") && !entries.contains("requestObject"),
        "the audit log has\n{entries}"
    );

    for port in [6443, 10250, 10257, 10259] {
        let connect =
            format!("openssl s_client -connect 127.0.0.1:{port} -tls1_2 </dev/null -cipher");
        let script = format!("{connect} ECDHE+AESGCM && ! {connect} ECDHE+SHA1");
        let handshakes =
            eventually(async || steps::run_on(environment, shape, control_plane, &script).await);
        handshakes.await.context("only strong ciphers must work")?;
    }

    let review = json!({
        "apiVersion": "authentication.k8s.io/v1",
        "kind": "TokenReview",
        "spec": {"token": issuer.token},
    });
    let status = create(&kubectl, &review).await?["status"].take();
    let user = &status["user"];
    let is_known =
        user["username"] == "oidc:user@example.com" && user["groups"][0] == "oidc:system:masters";
    ensure!(is_known, "the review of the issuer's token is {status}");
    Ok(())
}

/// Checks what needs the kernel of the node image, and leaves a pod for [`check_shutdown`].
pub async fn check_node_image(environment: &Environment, shape: &Shape, node: &str) -> Result<()> {
    check_controls(environment, shape, node, "node node_image").await?;
    let kubectl = Kubectl::new(environment, shape).await?;
    create(&kubectl, &pod_with_hook(node)).await?;
    let profile = read_in_pod(&kubectl, "/proc/1/attr/current").await?;
    ensure!(
        profile.trim() == "cri-containerd.apparmor.d (enforce)",
        "the AppArmor profile is {profile}"
    );
    Ok(())
}

/// Checks after a reboot that the kubelet has ended the pod. systemd would not have run its hook.
pub async fn check_shutdown(environment: &Environment, shape: &Shape, node: &str) -> Result<()> {
    let noted = steps::run_on(
        environment,
        shape,
        node,
        &format!("test -f {NOTES}/stopped"),
    )
    .await;
    noted.context("the shutdown has not run the preStop hook of a pod")?;
    // Kubernetes has evicted the pod if the emulated reboot took more than five minutes.
    Kubectl::new(environment, shape)
        .await?
        .run(
            &[
                "delete",
                "pod",
                "hardened",
                "--wait=false",
                "--ignore-not-found",
            ],
            None,
        )
        .await
        .map(drop)
}

async fn check_controls(
    environment: &Environment,
    shape: &Shape,
    node: &str,
    groups: &str,
) -> Result<()> {
    eventually(async || {
        let unmet = steps::run_on(
            environment,
            shape,
            node,
            &format!("set -- {groups}\n{CONTROLS}"),
        )
        .await?;
        ensure!(
            unmet.trim().is_empty(),
            "{node} does not meet these controls: {unmet}"
        );
        Ok(())
    })
    .await
}

/// Repeats a check of a container that may be starting. On a busy host, a controller can lose its
/// lease and restart.
async fn eventually<T>(check: impl AsyncFn() -> Result<T>) -> Result<T> {
    wait::until(POD_TIMEOUT, async || {
        Ok(check().await.map_err(|error| format!("{error:#}")))
    })
    .await
}

async fn check_reserved_memory(kubectl: &Kubectl<'_>, node: &str) -> Result<()> {
    let node: Value = serde_json::from_str(
        &kubectl
            .run(&["get", "node", node, "--output=json"], None)
            .await?,
    )?;
    let kibibytes = |field: &str| {
        let text = node["status"][field]["memory"].as_str()?;
        let in_unit = |(unit, factor): (&str, u64)| {
            Some(text.strip_suffix(unit)?.parse::<u64>().ok()? * factor)
        };
        [("Ki", 1), ("Mi", 1 << 10), ("Gi", 1 << 20)]
            .into_iter()
            .find_map(in_unit)
    };
    let reserved = kibibytes("capacity")
        .zip(kibibytes("allocatable"))
        .map(|(all, for_pods)| (all - for_pods) / 1024);
    ensure!(reserved >= Some(768), "{reserved:?} MiB are reserved");
    Ok(())
}

fn pod(node: &str) -> Value {
    let spec = json!({
        "nodeName": node,
        "containers": [{"name": "web", "image": "registry.k8s.io/web:1.0"}],
    });
    json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "hardened"}, "spec": spec})
}

fn pod_with_hook(node: &str) -> Value {
    let mut pod = pod(node);
    pod["spec"]["volumes"] =
        json!([{"name": "notes", "hostPath": {"path": NOTES, "type": "DirectoryOrCreate"}}]);
    let container = &mut pod["spec"]["containers"][0];
    container["volumeMounts"] = json!([{"name": "notes", "mountPath": "/notes"}]);
    container["lifecycle"] =
        json!({"preStop": {"exec": {"command": ["/bin/sh", "-c", "echo > /notes/stopped"]}}});
    pod
}

async fn create(kubectl: &Kubectl<'_>, object: &Value) -> Result<Value> {
    let create = [
        "create",
        "--validate=false",
        "--filename=-",
        "--output=json",
    ];
    Ok(serde_json::from_str(
        &kubectl
            .run(&create, Some(object.to_string().as_bytes()))
            .await?,
    )?)
}

async fn read_in_pod(kubectl: &Kubectl<'_>, file: &str) -> Result<String> {
    eventually(async || {
        kubectl
            .run(&["exec", "hardened", "--", "cat", file], None)
            .await
    })
    .await
}

#[cfg(test)]
mod tests {
    use std::{collections::BTreeSet, fs};

    use super::CONTROLS;

    #[test]
    fn checks_each_control_that_the_manual_calls_met() {
        let page = fs::read_to_string(xtask::paths::workspace().join("docs/hardening.md")).unwrap();
        let rows = page
            .lines()
            .filter(|row| row.contains("| yes"))
            .filter_map(|row| row.split('|').nth(1));
        let met: BTreeSet<_> = rows
            .flat_map(|numbers| numbers.trim().split(", "))
            .collect();
        let lines = CONTROLS
            .lines()
            .filter_map(|line| line.strip_prefix("  control ")?.split(' ').next());
        assert!(!met.is_empty());
        assert_eq!(met, lines.flat_map(|numbers| numbers.split(',')).collect());
    }
}
