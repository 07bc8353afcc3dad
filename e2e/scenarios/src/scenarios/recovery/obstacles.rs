//! A rollback from Git, in which each step meets an obstacle first.

use anyhow::{Context, Result, ensure};
use environment::{
    Environment,
    cluster::Shape,
    kubectl::Kubectl,
    steps::{self, run_on},
    wait,
};
use kube::ResourceExt;
use reqwest::Method;
use serde_json::json;
use xtask::progress::Progress;

use super::data::{TIMEOUT, expect, newest_snapshot, write};
use crate::{invariants, scenarios::user::User};

/// Refuses unusable snapshots, waits for a pool entry, a port, space and a webhook, survives
/// reboots, and ends with a rollout.
pub async fn with_obstacles(
    environment: &mut Environment,
    shape: &Shape,
    progress: &Progress,
) -> Result<()> {
    steps::create(environment, shape, progress).await?;
    let mut user = User::new(environment, shape, progress)?;
    user.install(environment).await?;
    // The environment has its own mount namespace.
    user.run(
        environment,
        "mkdir ../store/small && mount --types tmpfs --options size=16M store ../store/small",
    )
    .await?;
    user.values
        .push(("folder: clusters", "folder: small".to_owned()));
    write(environment, shape, "before").await?;
    guard_pods(environment, shape, "create").await?;
    user.follow(environment, "keygen").await?;
    user.follow(environment, "folder: ").await?;
    let snapshot = newest_snapshot(environment, &user).await?;
    guard_pods(environment, shape, "delete").await?;
    write(environment, shape, "after").await?;
    // The snapshot has the Node of a worker that no longer exists.
    steps::scale(environment, &mut user.shape, 1, 1, progress).await?;
    let machines = machine_names(environment, shape).await?;
    refuse_unusable_snapshots(environment, &user, &snapshot).await?;

    let manifest = json!({
        "apiVersion": "operations.cluster.x-k8s.io/v1alpha1",
        "kind": "EtcdRestore",
        "metadata": {"name": shape.name},
        "spec": {"clusterName": shape.name, "snapshot": snapshot},
    });
    let name = &shape.name;
    let machine = format!("{}-cp-2", shape.name);
    let pool = format!("dcsiphostnamepool {name}-control-plane");
    let rule = format!(
        "to {} dport 2379 prohibit",
        shape.control_plane_addresses()[1]
    );
    let obstruct = format!(
        "entries=$(kubectl get {pool} --output jsonpath={{.spec.pool}})
         echo \"{{\\\"spec\\\": {{\\\"pool\\\": $entries}}}}\" > entries
         kubectl patch {pool} --type json --patch '[{remove}, {remove}, {remove}]'
         ip rule add {rule}
         ! cat /dev/zero > ../store/small/filler
         echo '{manifest}' > restore.json
         kubectl apply --filename restore.json
         id=$(kubectl wait etcdrestore/{name} --timeout 2m \
             --for jsonpath={{.status.plan.id}} --output jsonpath={{.status.plan.id}})
         sed --in-place \"s/\\\"snapshot\\\"/\\\"confirm\\\":\\\"$id\\\",&/\" restore.json
         kubectl apply --filename restore.json",
        remove = json!({"op": "remove", "path": "/spec/pool/1"}),
    );
    user.run(environment, &obstruct).await?;
    waits(environment, &user, "Preparing", "add entries").await?;
    user.run(
        environment,
        &format!("kubectl patch {pool} --type merge --patch-file entries"),
    )
    .await?;
    waits(environment, &user, "Preparing", "open that port").await?;
    reboot_when(environment, shape, &machine, "pgrep -x openssl").await?;
    user.run(environment, &format!("ip rule delete {rule}"))
        .await?;
    waits(environment, &user, "Saving", "free space").await?;
    reboot_when(environment, shape, &machine, "pgrep -x openssl").await?;
    let now = machine_names(environment, shape).await?;
    ensure!(
        machines.iter().all(|name| now.contains(name)),
        "the Machines {machines:?} have become {now:?}"
    );

    user.run(environment, "rm ../store/small/filler").await?;
    waits(environment, &user, "Fencing", "").await?;
    reboot_when(environment, shape, &machine, "true").await?;
    // kubeadm is interrupted with the only copy of the data.
    reboot_when(
        environment,
        shape,
        &machine,
        "test -e /etc/kubernetes/manifests/etcd.yaml",
    )
    .await?;
    waits(environment, &user, "Finishing", "pods.policy.example.com").await?;
    guard_pods(environment, shape, "delete").await?;
    waits(environment, &user, "Completed", "").await?;
    expect(environment, shape, &["before"]).await?;
    steps::available(environment, &user.shape, progress).await?;
    steps::nodes_ready(environment, &user.shape, progress).await?;

    apply_again(environment, &user).await?;
    roll_out(environment, &user).await?;
    steps::available(environment, &user.shape, progress).await?;
    expect(environment, shape, &["before"]).await?;
    invariants::hold(environment, &user.shape).await?;
    steps::delete(environment, &user.shape, progress).await
}

/// Replaces the restored control plane Machine, and waits until it is deleted.
async fn roll_out(environment: &mut Environment, user: &User<'_>) -> Result<()> {
    let name = &user.shape.name;
    let restored = machine_names(environment, &user.shape).await?;
    user.run(
        environment,
        &format!("clusterctl alpha rollout restart kubeadmcontrolplane/{name}-control-plane"),
    )
    .await?;
    let old = restored
        .iter()
        .find(|name| name.contains("-control-plane-"))
        .context("there is no control plane Machine")?;
    user.run(
        environment,
        &format!("kubectl wait machine/{old} --for delete --timeout 10m"),
    )
    .await?;
    Ok(())
}

/// Creates or deletes a webhook whose Service does not exist, so that no pod can be created.
async fn guard_pods(environment: &Environment, shape: &Shape, verb: &str) -> Result<()> {
    let webhook = json!({
        "name": "pods.policy.example.com",
        "admissionReviewVersions": ["v1"],
        "sideEffects": "None",
        "failurePolicy": "Fail",
        "clientConfig": {"service": {"namespace": "default", "name": "policy"}},
        "rules": [{
            "apiGroups": [""],
            "apiVersions": ["v1"],
            "operations": ["CREATE"],
            "resources": ["pods"],
        }],
    });
    let configuration = json!({
        "apiVersion": "admissionregistration.k8s.io/v1", "kind": "ValidatingWebhookConfiguration",
        "metadata": {"name": "policy"}, "webhooks": [webhook],
    });
    let kubectl = Kubectl::new(environment, shape).await?;
    kubectl
        .run(
            &[verb, "--filename=-"],
            Some(configuration.to_string().as_bytes()),
        )
        .await
        .map(drop)
}

/// Each case spoils the snapshot or the settings, and names what the refusal must contain.
async fn refuse_unusable_snapshots(
    environment: &mut Environment,
    user: &User<'_>,
    snapshot: &str,
) -> Result<()> {
    let Shape {
        name, namespace, ..
    } = &user.shape;
    let edit = |script: &str| {
        format!(
            "age --decrypt --identity backup.key $file.objects.age | sed '{script}' > edited
             age --encrypt --identity backup.key edited > $file.objects.age"
        )
    };
    let set = |spec: &str| {
        format!("kubectl patch etcdbackup {name} --type merge --patch '{{\"spec\": {spec}}}'")
    };
    let other_key = format!(
        "age-keygen --output other.key && kubectl create secret generic {name}-other \
         --from-file other.key --dry-run=client --output json | kubectl apply --filename -\n{}",
        set(&format!(r#"{{"keySecretName": "{name}-other"}}"#))
    );
    let unreachable = format!(
        "kubectl create secret generic {name}-s3 --from-literal AWS_ACCESS_KEY_ID=a \
         --from-literal AWS_SECRET_ACCESS_KEY=b\n{}",
        set(&format!(
            r#"{{"folder": null, "s3": {{"endpoint": "127.0.0.1:1", "bucket": "none", "secretName": "{name}-s3"}}}}"#
        ))
    );
    let settings = set(&format!(
        r#"{{"keySecretName": "{name}-backup-key", "folder": "small", "s3": null}}"#
    ));
    user.run(environment, &format!("kubectl basalt backup {name}"))
        .await?;
    for (spoil, cause) in [
        (
            "cp $(ls $folder/*.db.gz.age | tail -1) $file.db.gz.age".to_owned(),
            "of another snapshot",
        ),
        (
            edit(&format!(r#"s/"cluster":"{name}"/"cluster":"other"/"#)),
            "belongs to another cluster",
        ),
        (edit(r#"s/"format":1/"format":2/"#), "upgrade the add-on"),
        (unreachable, "check that the store answers"),
        (other_key, "key"),
    ] {
        let commands = format!(
            "folder=$(echo ../store/small/{namespace}/{name}/*) && file=$folder/{snapshot}
             mkdir --parents intact && cp $file.* intact
             {spoil}
             ! kubectl basalt restore {name} --snapshot {snapshot}
             cp intact/* $folder && {settings}"
        );
        let output = user.run(environment, &commands).await?;
        let refusal = output
            .lines()
            .rev()
            .skip_while(|line| *line != "Nothing was changed.")
            .nth(1);
        ensure!(
            refusal.is_some_and(|line| line.contains(cause)),
            "the refusal does not contain {cause}:\n{output}"
        );
    }
    Ok(())
}

/// Git applies the confirmed manifest again, also after its object was deleted. Then a restore is
/// deleted while it runs.
async fn apply_again(environment: &mut Environment, user: &User<'_>) -> Result<()> {
    let name = &user.shape.name;
    let before = machine_names(environment, &user.shape).await?;
    user.run(
        environment,
        "kubectl apply --filename restore.json && kubectl replace --filename restore.json",
    )
    .await?;
    user.run(
        environment,
        &format!("kubectl get etcdrestore {name} --output yaml | grep x-k8s.io/progress"),
    )
    .await?;
    waits(environment, user, "Completed", "").await?;
    user.run(
        environment,
        "kubectl delete --filename restore.json && kubectl apply --filename restore.json",
    )
    .await?;
    waits(
        environment,
        user,
        "Planning",
        "spec.confirm is not the ID of the current plan",
    )
    .await?;

    environment.crash_points.arm_effects(["release-restore"])?;
    let confirm = format!(
        r#"id=$(kubectl get etcdrestore {name} --output jsonpath={{.status.plan.id}})
           kubectl patch etcdrestore {name} --type merge --patch "{{\"spec\": {{\"confirm\": \"$id\"}}}}""#
    );
    user.run(environment, &confirm).await?;
    waits(environment, user, "Preparing", "waits for its VM").await?;
    user.run(environment, "kubectl delete --filename restore.json")
        .await?;
    wait::until(TIMEOUT, async || {
        environment.check_processes()?;
        let now = machine_names(environment, &user.shape).await?;
        Ok(wait::met(now == before, || {
            format!("the Machines {before:?} have become {now:?}")
        }))
    })
    .await?;
    environment.check_crashes_happened().await?;
    Ok(())
}

/// Waits until the restore has a phase, and a message that contains a text.
async fn waits(
    environment: &mut Environment,
    user: &User<'_>,
    phase: &str,
    text: &str,
) -> Result<()> {
    let state = r#"{.status.phase} {.status.conditions[?(@.type=="Ready")].message}"#;
    let get = format!(
        "kubectl get etcdrestore {} --output jsonpath='{state}'",
        user.shape.name
    );
    let command = format!(
        "for _ in $(seq 300); do {get} > state; ! grep '^{phase} .*{text}' state || exit 0; sleep \
         1; done; cat state; exit 1"
    );
    user.run(environment, &command).await.map(drop)
}

/// Resets a VM as soon as a command succeeds in it.
async fn reboot_when(
    environment: &Environment,
    shape: &Shape,
    vm: &str,
    command: &str,
) -> Result<()> {
    let succeeds = async |command: &str| {
        let run = async || {
            Ok(run_on(environment, shape, vm, command)
                .await
                .map(drop)
                .map_err(|error| error.to_string()))
        };
        wait::until(TIMEOUT, run).await
    };
    succeeds(command).await?;
    run_on(environment, shape, vm, "touch /run/booted").await?;
    environment
        .site
        .request(Method::POST, &format!("vms/{vm}/reset"), &json!({}))
        .await?;
    succeeds("test ! -e /run/booted").await
}

async fn machine_names(environment: &Environment, shape: &Shape) -> Result<Vec<String>> {
    Ok(steps::machines(environment, shape)
        .await?
        .iter()
        .map(ResourceExt::name_any)
        .collect())
}
