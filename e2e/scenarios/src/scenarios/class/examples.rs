//! Creates the three examples. A member of the team applies the last one, with only its role.

use std::fs;

use anyhow::{Result, bail, ensure};
use environment::{Environment, cluster::Shape, example, kubectl::Kubectl, manifests, steps};
use serde_json::json;
use xtask::{paths, progress::Progress};

use super::file::{self, ClusterFile};
use crate::scenarios::identity;

/// Returns the example for production with the certificates of two authorities, in PEM.
pub fn production(shape: &Shape, of_registry: &str, of_issuer: &str) -> Result<String> {
    let mut text = example::read("production", shape)?;
    for (server, certificate) in [("registry", of_registry), ("issuer", of_issuer)] {
        let placeholder = format!("(paste the certificate of the {server}'s authority in PEM)");
        text = text.replace(
            &placeholder,
            &certificate.trim().replace('\n', "\n          "),
        );
    }
    Ok(text)
}

pub async fn run(
    environment: &mut Environment,
    shapes: &[Shape],
    progress: &Progress,
) -> Result<()> {
    let [basic, offline, team] = shapes else {
        bail!("three clusters are required")
    };
    before_its_class(&ClusterFile::of(environment, basic, progress)).await?;
    let basic = ClusterFile::new(environment, basic, progress).await?;
    // As an editor on Windows saves it, with the pools first.
    let text = example::read("basic", basic.shape)?;
    let documents: Vec<_> = text.rsplit("---\n").collect();
    fs::write(
        &basic.path,
        format!("\u{feff}{}", documents.join("---\n").replace('\n', "\r\n")),
    )?;

    let offline = ClusterFile::new(environment, offline, progress).await?;
    let authority = fs::read_to_string(&environment.site.ca)?;
    fs::write(
        &offline.path,
        production(offline.shape, &authority, &authority)?,
    )?;
    offline
        .expect(
            "create secret generic registry-login --from-literal auth=YTpi",
            0,
        )
        .await?;

    let team = of_team(environment, team, progress).await?;
    let (_, _, plan) = tokio::try_join!(basic.change(), offline.change(), team.change())?;
    ensure!(
        plan["unchecked"].to_string().contains("limits"),
        "the team has read its identity: {plan}"
    );
    let get = [
        "get",
        "nodes",
        "--selector=node-role.kubernetes.io/batch",
        "--output=jsonpath={.items[*].spec.taints}",
    ];
    let taints = Kubectl::new(environment, team.shape)
        .await?
        .run(&get, None)
        .await?;
    ensure!(
        taints.contains("dedicated"),
        "the batch nodes have the taints {taints}"
    );

    // A label that Flux has applied, and that the file no longer has.
    let labelled = text.replace("add-ons.\n", "add-ons.\n    owner: a\n");
    fs::write(&basic.path, labelled)?;
    basic.expect("apply --server-side --force-conflicts --field-manager kustomize-controller --filename FILE", 0).await?;
    basic.plan(0).await?;
    fs::write(&basic.path, text)?;
    basic.plan(1).await?;

    file::delete_all(environment, shapes, progress).await?;
    identity::delete_identity(environment, "blue").await
}

/// Applies a Cluster before its class, so that core stores it without defaults and adds them later.
/// It has no pools, and so gets no VM.
async fn before_its_class(file: &ClusterFile<'_>) -> Result<()> {
    let shape = file.shape;
    let prerequisites = example::prerequisites(shape)?;
    let mut early = prerequisites.clone();
    early.extend(example::in_namespace(
        &example::read("basic", shape)?,
        shape,
    )?);
    early.retain(|object| object["kind"] == "Namespace" || object["kind"] == "Cluster");
    steps::apply_as_user(file.environment, &early).await?;
    let cluster = format!("cluster/{}", shape.name);
    let get_port = format!("get {cluster} --output jsonpath={{.spec.topology..value.port}}");
    let port = file.expect(&get_port, 0).await?;
    ensure!(port.is_empty(), "the Cluster already has the port {port}");

    steps::apply_as_user(file.environment, &prerequisites).await?;
    let wait =
        format!("wait {cluster} --for jsonpath={{.spec.infrastructureRef.name}} --timeout 3m");
    file.expect(&wait, 0).await?;
    file.expect(&format!("delete {cluster}"), 0).await.map(drop)
}

async fn of_team<'a>(
    environment: &'a Environment,
    shape: &'a Shape,
    progress: &'a Progress,
) -> Result<ClusterFile<'a>> {
    let mut file = ClusterFile::new(environment, shape, progress).await?;
    let mut objects = example::prerequisites(shape)?;
    identity::move_to_identity(&mut objects, &shape.namespace)?;
    objects[0]["metadata"]["name"] = json!("blue");
    objects.extend(
        manifests::render(
            &environment.toolchain,
            &paths::workspace().join("deploy/teams"),
        )
        .await?,
    );
    steps::apply_as_user(environment, &objects).await?;
    for command in [
        "delete secret dcs-credentials",
        "create serviceaccount member",
        &format!(
            "create rolebinding team --clusterrole basalt-team --serviceaccount {}:member",
            shape.namespace
        ),
    ] {
        file.expect(command, 0).await?;
    }
    file.kubeconfig = environment
        .management
        .service_account_kubeconfig(&shape.namespace, "member")
        .await?;
    fs::write(&file.path, example::read("team", shape)?)?;
    Ok(file)
}
