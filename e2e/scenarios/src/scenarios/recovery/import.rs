//! A protected cluster is imported into a new management cluster, and its file still rules.

use std::time::Duration;

use anyhow::{Result, ensure};
use environment::{
    Environment,
    cluster::{Role, Shape},
    edit, steps, wait,
};
use kube::ResourceExt;
use serde_json::json;
use xtask::progress::Progress;

use crate::{
    invariants,
    scenarios::{clusterctl, user::User},
};

const PROTECTED: &str = "infrastructure.cluster.x-k8s.io/protected";

pub async fn run(environment: &mut Environment, shape: &Shape, progress: &Progress) -> Result<()> {
    let mut plain = shape.objects()?;
    edit::add_data_disks(&mut plain, shape, Role::Worker)?;
    let mut labelled = plain.clone();
    for role in [Role::ControlPlane, Role::Worker] {
        edit::group(&mut labelled, role)?["metadata"]["labels"]["removed"] = json!("later");
    }
    steps::apply_as_user(environment, &labelled).await?;
    steps::available(environment, shape, progress).await?;
    steps::media_deleted(environment, shape).await?;
    let user = User::new(environment, shape, progress)?;
    let Shape {
        name, namespace, ..
    } = shape;
    let protected =
        format!("cluster/{name} dcsiphostnamepool/{name}-workers namespace/{namespace}");
    let export = format!(
        "kubectl label {protected} {PROTECTED}=true
         mkdir objects
         clusterctl move --config ../releases/clusterctl.yaml --to-directory objects"
    );
    user.run(environment, &export).await?;
    refuses_deletion(environment, &user, &protected).await?;

    let before = clusterctl::resources(environment, shape).await?;
    environment.lose_management_cluster().await?;
    user.run(environment, "basalt-backup import objects")
        .await?;
    steps::available(environment, shape, progress).await?;
    refuses_deletion(environment, &user, &protected).await?;
    let pause = json!({"spec": {"paused": true}});
    let replace = format!(
        "basalt-backup import objects 2>&1 || true
         basalt-backup import --replace objects 2>&1 || true
         kubectl patch cluster {name} --type merge --patch '{pause}'
         basalt-backup import --replace objects"
    );
    let output = user.run(environment, &replace).await?;
    ensure!(
        output.contains("add --replace") && output.contains("is not paused"),
        "an active cluster was replaced"
    );
    steps::available(environment, shape, progress).await?;
    clusterctl::only_marks_changed(environment, shape, &before).await?;

    for (objects, is_set) in [(&labelled, true), (&plain, false)] {
        steps::apply_as_user(environment, objects).await?;
        wait::until(Duration::from_secs(120), async || {
            let machines = steps::machines(environment, shape).await?;
            let follow = machines
                .iter()
                .all(|machine| machine.labels().contains_key("removed") == is_set);
            Ok(wait::met(follow, || {
                "the labels of a Machine are not those of the file".to_owned()
            }))
        })
        .await?;
    }
    invariants::hold(environment, shape).await?;
    user.run(
        environment,
        &format!("kubectl label {protected} {PROTECTED}-"),
    )
    .await?;
    steps::delete(environment, shape, progress).await
}

async fn refuses_deletion(
    environment: &mut Environment,
    user: &User<'_>,
    objects: &str,
) -> Result<()> {
    let delete = format!("kubectl delete --wait=false {objects} 2>&1 || true");
    let output = user.run(environment, &delete).await?;
    ensure!(
        output.matches("it is protected").count() == objects.split(' ').count(),
        "a deletion was accepted"
    );
    Ok(())
}
