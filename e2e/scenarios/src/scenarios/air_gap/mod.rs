//! Follows `docs/air-gap.md`. Sandbox guests have no preloaded images, so each image must come from
//! the registry inside.

mod outside;

use std::{fs, time::Duration};

use anyhow::{Result, ensure};
use environment::{Environment, cluster::Shape, example, kubectl::Kubectl, steps, versions, wait};
use xtask::progress::Progress;

use super::{
    class,
    hardening::{self, Issuer},
    private_registry::{Login, Registry},
    user::User,
    workload,
};
use crate::invariants;

const UPGRADE_TIMEOUT: Duration = Duration::from_secs(1200);

/// Creates a cluster of the ClusterClass, runs a workload, and upgrades the cluster.
pub async fn run(environment: &mut Environment, shape: &Shape, progress: &Progress) -> Result<()> {
    let mut user = User::new(environment, shape, progress)?;
    let registry =
        Registry::start(environment.network, Login::Password, &user.dir, progress).await?;
    let issuer = Issuer::start(environment.network).await?;
    user.values = vec![
        ("registry.example.com", registry.tls.host().to_owned()),
        ("prod", shape.name.clone()),
    ];
    user.variables.insert(
        "REGISTRY_AUTH_FILE",
        user.dir.join("logins.json").display().to_string(),
    );
    let file =
        class::examples::production(shape, &registry.tls.certificate, &issuer.tls.certificate)?
            .replace("registry.example.com", registry.tls.host())
            .replace("https://login.example.com", &issuer.tls.url);
    // The image of keepalived in this release is a substitute.
    fs::write(
        user.dir.join(format!("{}.yaml", shape.name)),
        example::behind_load_balancer(&file),
    )?;
    outside::provide(
        environment,
        &user,
        &format!("{}/kubernetes", registry.tls.host()),
    )
    .await?;
    follow_outside(environment, &mut user, "--archive images.tar").await?;
    user.follow(environment, "images push").await?;
    let installed = user.follow(environment, "init list-images").await?;
    ensure!(
        installed.contains("cluster-api-controller") && installed.contains("@sha256:"),
        "clusterctl installs {installed}"
    );
    for image in installed.lines() {
        ensure!(
            image.starts_with(registry.tls.host()),
            "{image} is not in the mirror"
        );
        check_pushed(environment, &user, image).await?;
    }

    let mut site = example::prerequisites(shape)?;
    site.retain(|object| object["kind"] == "Namespace" || object["kind"] == "Secret");
    steps::apply_as_user(environment, &site).await?;
    user.follow(environment, "secret generic registry-login")
        .await?;

    user.follow(environment, "apply --filename app.yaml")
        .await?;
    let control_plane = shape.first_control_plane_node();
    let worker = shape.first_worker_node();
    hardening::check(environment, shape, [&control_plane, &worker], &issuer).await?;
    let hosts = steps::run_on(
        environment,
        shape,
        &worker,
        "grep -rh '^.host[.]' /etc/containerd/certs.d",
    )
    .await?;
    ensure!(
        hosts.lines().all(|host| host.contains(&registry.tls.url)),
        "{worker} pulls images from {hosts}"
    );

    user.run(
        environment,
        &class::edits::command(shape, "air-gap", "coreDNS")?,
    )
    .await?;
    follow_outside(environment, &mut user, "--archive upgrade.tar").await?;
    user.follow(environment, "registry-ca upgrade.tar").await?;
    wait_for_upgrade(environment, &user).await?;
    workload::check(environment, shape, progress).await?;
    invariants::hold(environment, shape).await?;
    steps::delete(environment, shape, progress).await?;
    // These have several gigabytes.
    user.run(environment, "rm -r images.tar upgrade.tar registry")
        .await
        .map(drop)
}

/// Fails unless the nodes' login finds the image under its tag, with the digest that it names.
async fn check_pushed(environment: &mut Environment, user: &User<'_>, image: &str) -> Result<()> {
    let (tagged, digest) = image.split_once("@sha256:").unwrap_or((image, ""));
    let inspect = format!(
        "skopeo inspect --raw --cert-dir registry-ca --creds \"puller:$(cat pull-password)\" \
             docker://{tagged} > manifest\n\
         sha256sum manifest"
    );
    let found = user.run(environment, &inspect).await?;
    ensure!(found.starts_with(digest), "{image} has the digest {found}");
    Ok(())
}

/// Runs a block of the manual without access to the management cluster.
async fn follow_outside(
    environment: &mut Environment,
    user: &mut User<'_>,
    text: &str,
) -> Result<()> {
    fs::write(
        user.dir.join("no-cluster"),
        "{apiVersion: v1, kind: Config, current-context: none}",
    )?;
    user.variables.insert("KUBECONFIG", "no-cluster".to_owned());
    let output = user.follow(environment, text).await;
    user.variables.remove("KUBECONFIG");
    output.map(drop)
}

/// Waits until the machines, kube-proxy and CoreDNS have the versions of the new kubeadm.
async fn wait_for_upgrade(environment: &mut Environment, user: &User<'_>) -> Result<()> {
    let version = versions::pinned()?;
    let stage = user.progress.stage(format!("upgrade to {version}"));
    let list = format!(
        "./kubeadm-{version} config images list --kubernetes-version {version} | grep -v pause"
    );
    let expected = user.run(environment, &list).await?;
    wait::until(UPGRADE_TIMEOUT, async || {
        environment.check_processes()?;
        let machines = steps::machines(environment, &user.shape).await?;
        let are_new = machines
            .iter()
            .all(|machine| machine.spec.version == version);
        if !are_new || !steps::are_available(&machines, &user.shape) {
            return Ok(Err("the machines are not upgraded".to_owned()));
        }
        let images = "--output=jsonpath={.items[*].spec.containers[*].image}";
        let get = [
            "get",
            "pods",
            "--namespace=kube-system",
            "--field-selector=status.phase=Running",
            images,
        ];
        let running = Kubectl::new(environment, &user.shape)
            .await?
            .run(&get, None)
            .await?;
        Ok(wait::met(
            expected.lines().all(|image| running.contains(image)),
            || format!("these images run: {running}"),
        ))
    })
    .await?;
    stage.done("");
    Ok(())
}
