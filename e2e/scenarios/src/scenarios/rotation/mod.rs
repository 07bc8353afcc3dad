//! Rollouts that clients do not notice, and rotations of credentials.

mod serving_cluster;
mod writer;
pub mod year;

use std::fs;

use anyhow::{Context, Result, ensure};
use cluster_api::v1beta2::Machine;
use environment::{
    Environment, backup,
    cluster::{Role, Shape},
    edit,
    kubectl::Kubectl,
    manifests, steps,
};
use kube::ResourceExt;
use serde_json::{Value, json};
use xtask::{fleet::Managers, progress::Progress};

use self::{
    serving_cluster::{begin_service, check_refusals, check_workloads},
    writer::Writer,
};
use super::user::User;
use crate::invariants;

/// Effects that a rotation of the etcd CA reaches.
const COMMON_EFFECTS: [&str; 6] = [
    "own-rotation",
    "start-rotation",
    "record-rotation",
    "rotate-secret",
    "record-revision",
    "write-rotation-status",
];

/// A rotation that cannot work is refused. The etcd CA is rotated with a crash at each effect, and
/// holds while its Secret is edited and while its object is deleted.
pub async fn of_etcd_authority(
    environment: &mut Environment,
    shape: &Shape,
    progress: &Progress,
) -> Result<()> {
    steps::apply_as_user(environment, &with_own_encryption_key(shape)?).await?;
    steps::available(environment, shape, progress).await?;
    let user = User::new(environment, shape, progress)?;
    let name = &shape.name;
    let output = user
        .run(
            environment,
            &format!("! kubectl basalt rotate {name} --credentials all"),
        )
        .await?;
    ensure!(
        output.contains("EncryptionKey cannot be rotated")
            && output.contains("Nothing was changed"),
        "{output}"
    );
    let save = |file: &str| {
        format!(
            "kubectl get secret {name}-etcd --output jsonpath='{{.data}}' | sed 's/.*/data: &/' > \
             {file}"
        )
    };
    user.run(environment, &save("before")).await?;

    environment.crash_points.arm_effects(COMMON_EFFECTS)?;
    user.run(
        environment,
        &format!("kubectl basalt rotate {name} --credentials EtcdCA --until Trust"),
    )
    .await?;
    environment.check_crashes_happened().await?;
    user.run(environment, &save("trusted")).await?;
    let set =
        |file: &str| format!("kubectl patch secret {name}-etcd --type merge --patch-file {file}");
    let manifest = json!({
        "apiVersion": "operations.cluster.x-k8s.io/v1alpha1",
        "kind": "CredentialRotation",
        "metadata": {"name": name},
        "spec": {"serial": 1, "credentials": ["EtcdCA"], "target": "Drop"},
    });
    let wait = |state: &str| {
        format!(
            "kubectl wait credentialrotation/{name} --timeout 5m --for \
             jsonpath='{{.status.conditions[0].reason}}={state}'"
        )
    };
    let apply = format!("echo '{manifest}' | kubectl apply --filename -");
    let edit = [
        "echo 'stringData: {tls.key: edited}' > edited".to_owned(),
        set("edited"),
        format!("kubectl delete credentialrotation {name}"),
        apply.clone(),
        wait("CredentialsWrong"),
    ];
    user.run(environment, &edit.join("\n")).await?;
    // The rotation overwrites the value of another stage.
    user.run(
        environment,
        &[set("before"), wait("Completed"), apply].join("\n"),
    )
    .await?;
    let output = user
        .run(
            environment,
            &format!("kubectl get credentialrotation {name} --output jsonpath='{{.status}}'"),
        )
        .await?;
    ensure!(
        output.contains("refuses the old one"),
        "the status is {output}"
    );
    user.run(
        environment,
        &format!(
            "{}\n! cmp --quiet before after && ! cmp --quiet trusted after",
            save("after")
        ),
    )
    .await?;

    // Only the record knows that the first serial is used.
    let again = format!(
        "kubectl delete credentialrotation {name}
         kubectl patch secret {name}-etcd --patch 'immutable: true'
         ! kubectl basalt rotate {name} --credentials EtcdCA"
    );
    let output = user.run(environment, &again).await?;
    ensure!(
        output.contains("is immutable") && !output.contains("are refused"),
        "{output}"
    );
    recognize_own_cluster(environment, &user).await?;
    let renew = format!(
        "kubectl delete secret {name}-kubeconfig
         kubectl annotate kubeadmcontrolplane {name}-control-plane example.com/renew=now
         kubectl wait --for create --timeout 1m secret/{name}-kubeconfig"
    );
    user.run(environment, &renew).await?;
    invariants::none_was_forced_off(environment, shape).await?;
    invariants::hold(environment, shape).await?;
    steps::delete(environment, shape, progress).await
}

/// The provider cannot rotate a key that the user has written into the cluster's file.
fn with_own_encryption_key(shape: &Shape) -> Result<Vec<Value>> {
    let key = json!({"aescbc": {"keys": [{"name": "own", "secret": "A".repeat(43) + "="}]}});
    let configuration = json!({
        "apiVersion": "apiserver.config.k8s.io/v1",
        "kind": "EncryptionConfiguration",
        "resources": [{"resources": ["secrets"], "providers": [key]}],
    });
    let files = json!([{
        "path": "/etc/kubernetes/encryption-provider.conf",
        "content": configuration.to_string(),
    }]);
    let mut objects = shape.objects()?;
    edit::override_variable(&mut objects, Role::ControlPlane, "files", files)?;
    Ok(objects)
}

/// With the Node of a control plane Machine, the management cluster looks like one that manages
/// itself.
async fn recognize_own_cluster(environment: &mut Environment, user: &User<'_>) -> Result<()> {
    let name = &user.shape.name;
    let machine = steps::machines(environment, &user.shape)
        .await?
        .pop()
        .context("there is no Machine")?;
    let node = json!({
        "apiVersion": "v1",
        "kind": "Node",
        "metadata": {"name": machine.node_name()},
        "spec": {"providerID": machine.spec.provider_id},
    });
    let restore = json!({
        "apiVersion": "operations.cluster.x-k8s.io/v1alpha1",
        "kind": "EtcdRestore",
        "metadata": {"name": name},
        "spec": {"clusterName": name, "snapshot": "20270131T030000Z"},
    });
    fs::write(user.dir.join("own.json"), manifests::list(&[node, restore]))?;
    let commands = format!(
        "kubectl create --filename own.json
         kubectl basalt rotate {name} --credentials ClusterCA --until Drop --dry-run
         kubectl wait etcdrestore/{name} --timeout 1m \
             --for jsonpath='{{.status.conditions[0].reason}}=Blocked' --output json
         kubectl delete --filename own.json"
    );
    let output = user.run(environment, &commands).await?;
    ensure!(
        output.contains("may fail after Trust") && output.contains("The cluster manages itself"),
        "{output}"
    );
    Ok(())
}

/// A cluster is moved after Trust, and its rotation is aborted after Switch. Upstream's providers
/// then replace no Machine.
pub async fn moved_and_aborted(
    environment: &mut Environment,
    shape: &Shape,
    progress: &Progress,
) -> Result<()> {
    steps::create(environment, shape, progress).await?;
    let mut target = backup::start_move_target(environment, progress).await?;
    let name = &shape.name;
    let kubeconfig = target.management.kubeconfig.clone();
    let result = async {
        let digest =
            format!("kubectl get secret {name}-etcd --output jsonpath='{{.data}}' | sha256sum");
        let user = User::new(environment, shape, progress)?;
        let original = user.run(environment, &digest).await?;
        let begin = format!(
            "kubectl basalt rotate {name} --credentials EtcdCA --until Trust
             clusterctl move --config ../releases/clusterctl.yaml --to-kubeconfig {}",
            kubeconfig.display()
        );
        user.run(environment, &begin).await?;
        let mut user = User::new(&target, shape, progress)?;
        let wait =
            format!("kubectl wait credentialrotation/{name} --timeout 5m --for condition=Ready");
        let rotate = format!("kubectl basalt rotate {name}");
        user.run(
            &mut target,
            &format!("{wait}\n{rotate} --until Switch\n{rotate} --abort"),
        )
        .await?;
        ensure!(
            user.run(&mut target, &digest).await? == original,
            "the CA is not the original"
        );
        steps::available(&mut target, shape, progress).await?;
        let before = steps::machines(&target, shape).await?;
        target.replace_kubeadm(Managers::Upstream, progress).await?;
        steps::scale(&mut target, &mut user.shape, 1, 2, progress).await?;
        let after = steps::machines(&target, shape).await?;
        ensure!(
            before
                .iter()
                .all(|old| after.iter().any(|new| new.uid() == old.uid())),
            "a Machine was replaced"
        );
        steps::delete(&mut target, &user.shape, progress).await
    };
    let result = result.await;
    target.stop().await;
    result
}

/// No write fails while the control plane is replaced, except at the one change of etcd's leader.
/// With three machines, `maxSurge` is 0.
pub async fn rollout(
    environment: &mut Environment,
    shape: &Shape,
    progress: &Progress,
) -> Result<()> {
    let mut objects = shape.objects()?;
    if shape.control_plane == 3 {
        edit::set_variable(&mut objects, "controlPlaneMaxSurge", json!(0))?;
    }
    steps::apply_as_user(environment, &objects).await?;
    steps::available(environment, shape, progress).await?;
    let user = User::new(environment, shape, progress)?;
    let old = steps::machines(environment, shape)
        .await?
        .into_iter()
        .filter(Machine::is_control_plane);
    let old: Vec<_> = old
        .map(|machine| format!("machine/{}", machine.name_any()))
        .collect();
    let writer = Writer::start(&steps::kubeconfig(environment, shape).await?).await?;
    let restart = format!(
        "clusterctl alpha rollout restart kubeadmcontrolplane/{}-control-plane",
        shape.name
    );
    user.run(
        environment,
        &format!(
            "{restart}\nkubectl wait --for delete --timeout 15m {}",
            old.join(" ")
        ),
    )
    .await?;
    steps::available(environment, shape, progress).await?;
    writer.finish(environment, 1, progress)?;
    steps::delete(environment, shape, progress).await
}

/// All credentials are rotated with the commands of the manual and a crash at each effect, while a
/// client writes and pods use what they have read once. Afterwards the first credentials are
/// refused.
pub async fn of_everything(
    environment: &mut Environment,
    shape: &Shape,
    progress: &Progress,
) -> Result<()> {
    let user = begin_service(environment, shape, progress).await?;
    let effects = crate::effects::of_rotations().chain([
        "record-revision",
        "roll-workers",
        "stop-api-server",
    ]);
    environment.crash_points.arm_effects(effects)?;

    let writer = Writer::start(&steps::kubeconfig(environment, shape).await?).await?;
    user.follow(environment, "--credentials all\n").await?;
    writer
        .reload(&steps::kubeconfig(environment, shape).await?)
        .await?;
    let output = user
        .run(
            environment,
            &format!("! kubectl basalt rotate {} --until Drop", shape.name),
        )
        .await?;
    ensure!(
        output.contains("default/lasting have tokens of the old key"),
        "the token is not named:\n{output}"
    );
    let kubectl = Kubectl::new(environment, shape).await?;
    kubectl.run(&["delete", "secret", "lasting"], None).await?;
    user.run(
        environment,
        &format!("kubectl basalt rotate {}", shape.name),
    )
    .await?;
    environment.check_crashes_happened().await?;
    check_workloads(environment, shape).await?;
    check_refusals(environment, &user).await?;
    writer.finish(environment, 3, progress)?;
    invariants::none_was_forced_off(environment, shape).await?;
    invariants::hold(environment, shape).await?;
    steps::delete(environment, shape, progress).await
}
