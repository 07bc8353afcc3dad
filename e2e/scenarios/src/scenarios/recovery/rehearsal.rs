//! The runbook for a lost management cluster is rehearsed while the real one runs.

use std::time::Duration;

use anyhow::{Result, ensure};
use environment::{Environment, cluster::Shape, kubectl::Kubectl, steps};
use kube::ResourceExt;
use serde_json::{Value, json};
use xtask::{fleet::Managers, progress::Progress};

use crate::{invariants, scenarios::user::User};

/// Time within which providers with credentials mark the VMs of a cluster, or delete them.
const REACTION: Duration = Duration::from_secs(30);

/// Nothing changes at the site, in the workload cluster or in the store, whatever the user does
/// with the copies.
pub async fn rehearse(
    environment: &mut Environment,
    shape: &Shape,
    progress: &Progress,
) -> Result<()> {
    steps::create(environment, shape, progress).await?;
    steps::media_deleted(environment, shape).await?;
    let mut user = User::new(environment, shape, progress)?;
    let store = "--s3-endpoint https://s3.example.com --s3-bucket backups";
    user.values
        .push((store, "--folder ../store/clusters".to_owned()));
    user.install(environment).await?;
    user.follow(environment, "keygen").await?;
    user.follow(environment, "folder: ").await?;
    user.run(
        environment,
        &format!(
            "kubectl wait --for condition=ObjectsStored --timeout 3m etcdbackup/{}",
            shape.name
        ),
    )
    .await?;

    let mut second = environment
        .start_another("rehearsal", Managers::Basalt, progress)
        .await?;
    let result = rehearse_in(&mut second, environment, &user).await;
    second.stop().await;
    result?;
    steps::available(environment, shape, progress).await?;
    invariants::hold(environment, shape).await?;
    steps::delete(environment, shape, progress).await
}

async fn rehearse_in(
    second: &mut Environment,
    real: &mut Environment,
    user: &User<'_>,
) -> Result<()> {
    // As with a bucket, both add-ons have the same store.
    std::os::unix::fs::symlink(real.dir.join("store"), second.dir.join("store"))?;
    std::os::unix::fs::symlink(
        real.dir.join("etcd-releases"),
        second.dir.join("etcd-releases"),
    )?;
    user.install(second).await?;
    let before = outside(real, user).await?;
    let output = user.follow(second, "--rehearsal").await?;
    ensure!(
        output.contains("Each Node has its Machine"),
        "the export has not compared them:\n{output}"
    );
    for machine in steps::machines(real, &user.shape).await? {
        ensure!(
            output.contains(&machine.name_any()),
            "Machine {} is not listed:\n{output}",
            machine.name_any()
        );
    }
    let resume = "kubectl annotate cluster-api,etcdbackups --all cluster.x-k8s.io/paused-";
    let delete = format!("kubectl delete cluster {} --wait=false", user.shape.name);
    for command in ["true", resume, &delete] {
        user.run(second, command).await?;
        tokio::time::sleep(REACTION).await;
        let after = outside(real, user).await?;
        ensure!(
            before == after,
            "after `{command}`, the rehearsal has changed\n{before:#}\nto\n{after:#}"
        );
    }
    Ok(())
}

/// Returns the state of the site, the workload cluster and the store.
async fn outside(real: &mut Environment, user: &User<'_>) -> Result<Value> {
    let mut state = json!({});
    for kind in ["vms", "volumes", "files", "rules", "guest-clusters"] {
        state[kind] = real.site.control(kind).await?;
    }
    // A failed login counts towards the lock of the account.
    let counters = real.site.control("counters").await?;
    state["calls"] = json!([counters["effects"], counters["logins"]]);
    let kubectl = Kubectl::new(real, &user.shape).await?;
    // Kubelets keep writing the status of their Nodes.
    let nodes = "--output=jsonpath={.items[*]['metadata.uid', 'metadata.annotations', 'spec']}";
    state["nodes"] = kubectl.run(&["get", "nodes", nodes], None).await?.into();
    let versions = "--output=jsonpath={.items[*]['metadata.name', 'metadata.resourceVersion']}";
    let get = [
        "get",
        "secrets,configmaps,daemonsets,deployments",
        "--all-namespaces",
        versions,
    ];
    state["objects"] = kubectl.run(&get, None).await?.into();
    state["store"] = user
        .run(real, "find ../store -type f -printf '%p %s %T@\\n' | sort")
        .await?
        .into();
    Ok(state)
}
