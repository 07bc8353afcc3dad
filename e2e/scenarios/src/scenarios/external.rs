//! Clusters whose etcd, or whose certificate authority, is kept outside of Cluster API. The real
//! kubeadm judges their boot data.

use std::{net::IpAddr, time::Duration};

use anyhow::{Context, Result, ensure};
use base64::{Engine, engine::general_purpose::STANDARD};
use crypto::pki::{self, CertificateConfig, EncryptionAlgorithm, KeyPair};
use environment::{
    Environment,
    cluster::{Role, Shape},
    edit, kinds, kubectl,
    process::Process,
    steps, wait,
};
use jiff::Timestamp;
use kube::{
    ResourceExt,
    api::{Patch, PatchParams},
};
use serde_json::{Value, json};
use tokio::process::Command;
use xtask::progress::Progress;

use crate::invariants;

const TIMEOUT: Duration = Duration::from_secs(420);
const ALGORITHM: EncryptionAlgorithm = EncryptionAlgorithm::EcdsaP256;
const PKI: &str = "/etc/kubernetes/pki";

/// The control plane waits for the certificates of its etcd, and its only machine is replaced
/// without a loss of data.
pub async fn etcd(environment: &mut Environment, shape: &Shape, progress: &Progress) -> Result<()> {
    let authority = authority("etcd")?;
    let address = environment.network.site_address();
    let url = format!("https://{address}:2379");
    let mut server = start_etcd(environment, &authority, &url, address.into())?;
    let mut objects = shape.objects()?;
    let config = &mut edit::first(&mut objects, kinds::CONTROL_PLANE)?["spec"]["kubeadmConfigSpec"];
    config["clusterConfiguration"]["etcd"] = json!({
        "external": {
            "endpoints": [url],
            "caFile": format!("{PKI}/etcd/ca.crt"),
            "certFile": format!("{PKI}/apiserver-etcd-client.crt"),
            "keyFile": format!("{PKI}/apiserver-etcd-client.key"),
        },
    });
    steps::apply_as_user(environment, &objects).await?;
    reported(
        environment,
        shape,
        "Create them with the certificates of the external etcd",
        progress,
    )
    .await?;
    let client = issue(&authority, "kube-apiserver", &[], &[], &[])?;
    let secrets = [
        secret(shape, "etcd", json!({"tls.crt": authority.certificate})),
        secret(
            shape,
            "apiserver-etcd-client",
            json!({"tls.crt": client.certificate, "tls.key": *client.key}),
        ),
    ];
    steps::apply_as_user(environment, &secrets).await?;
    steps::available(environment, shape, progress).await?;
    let kubeconfig = steps::kubeconfig(environment, shape).await?;
    kubectl::run(
        environment,
        &kubeconfig,
        &["create", "configmap", "kept"],
        None,
    )
    .await?;

    let stage = progress.stage("replacing the control plane");
    let first = steps::machines(environment, shape)
        .await?
        .pop()
        .context("there is no Machine")?
        .name_any();
    let control_planes = kinds::api(
        &environment.management.client,
        &shape.namespace,
        kinds::CONTROL_PLANE,
    );
    let after = Timestamp::now().strftime("%Y-%m-%dT%H:%M:%SZ").to_string();
    let rollout = Patch::Merge(json!({"spec": {"rollout": {"after": after}}}));
    control_planes
        .patch(
            &shape.group_name(Role::ControlPlane),
            &PatchParams::default(),
            &rollout,
        )
        .await?;
    wait::until(TIMEOUT, async || {
        environment.check_processes()?;
        let machines = steps::machines(environment, shape).await?;
        let is_replaced = steps::are_available(&machines, shape)
            && machines.iter().all(|machine| machine.name_any() != first);
        Ok(wait::met(is_replaced, || {
            format!("Machine {first} is not replaced")
        }))
    })
    .await?;
    stage.done("");
    kubectl::run(
        environment,
        &kubeconfig,
        &["get", "configmap", "kept"],
        None,
    )
    .await?;
    let pods = [
        "get",
        "pods",
        "--namespace=kube-system",
        "--selector=component=etcd",
        "--output=name",
    ];
    let pods = kubectl::run(environment, &kubeconfig, &pods, None).await?;
    ensure!(pods.trim().is_empty(), "a machine runs etcd: {pods}");
    invariants::hold(environment, shape).await?;
    steps::delete(environment, shape, progress).await?;
    server.stop().await;
    Ok(())
}

fn start_etcd(
    environment: &Environment,
    authority: &KeyPair,
    url: &str,
    address: IpAddr,
) -> Result<Process> {
    let dir = environment.dir.join("external-etcd");
    let own = issue(authority, "etcd", &[], &[], &[address])?;
    std::fs::create_dir_all(&dir)?;
    let mut etcd = Command::new(environment.toolchain.join("etcd"));
    for (flag, content) in [
        ("trusted-ca", &authority.certificate),
        ("cert", &own.certificate),
        ("key", &own.key),
    ] {
        std::fs::write(dir.join(flag), content)?;
        etcd.arg(format!("--{flag}-file={flag}"));
    }
    etcd.current_dir(dir).args([
        "--client-cert-auth",
        "--unsafe-no-fsync",
        "--log-level=warn",
    ]);
    etcd.args([
        format!("--listen-client-urls={url}"),
        format!("--advertise-client-urls={url}"),
    ]);
    Process::start("external-etcd", &mut etcd, environment.logs())
}

/// The key of the cluster's authority is in neither cluster. The user provides all that it signs.
pub async fn certificate_authority(
    environment: &mut Environment,
    shape: &Shape,
    progress: &Progress,
) -> Result<()> {
    let authority = authority("kubernetes")?;
    let server = format!("https://{}:6443", shape.endpoint());
    let node = shape.first_control_plane_node();
    let files = signed_files(shape, &authority, &server)?;
    let key = |path: &str| path.replace('/', "-");
    let mut objects = shape.objects()?;
    for listed in
        edit::kubeadm_configs(&mut objects).filter_map(|config| config["files"].as_array_mut())
    {
        listed.extend(files.iter().map(|(path, _)| {
            let from = json!({
                "secret": {"name": format!("{}-signed", shape.name), "key": key(path)},
            });
            json!({
                "path": format!("/etc/kubernetes/{path}"),
                "permissions": "0600",
                "contentFrom": from,
            })
        }));
    }
    let signed = files
        .iter()
        .map(|(path, content)| (key(path), content.as_str()))
        .collect();
    steps::apply_as_user(environment, &objects[..1]).await?;
    steps::apply_as_user(
        environment,
        &[
            secret(shape, "signed", signed),
            secret(shape, "ca", json!({"tls.crt": authority.certificate})),
        ],
    )
    .await?;
    steps::apply_as_user(environment, &objects).await?;
    reported(
        environment,
        shape,
        &format!("create Secret {}-kubeconfig yourself", shape.name),
        progress,
    )
    .await?;
    let admin = kubeconfig(&authority, &server, "cluster-api", &["system:masters"])?;
    steps::apply_as_user(
        environment,
        &[secret(shape, "kubeconfig", json!({"value": admin}))],
    )
    .await?;
    steps::available(environment, shape, progress).await?;
    steps::run_on(
        environment,
        shape,
        &node,
        &format!("test -s {PKI}/ca.crt && test ! -e {PKI}/ca.key"),
    )
    .await?;
    invariants::hold(environment, shape).await?;
    steps::delete(environment, shape, progress).await
}

/// Returns the certificates and kubeconfigs that kubeadm would sign, by their paths in
/// `/etc/kubernetes`.
fn signed_files(shape: &Shape, authority: &KeyPair, server: &str) -> Result<Vec<(String, String)>> {
    let node = shape.first_control_plane_node();
    let address = IpAddr::from(shape.control_plane_addresses()[0]);
    let service = format!("10.{}.0.1", 20 + shape.index % 50).parse()?;
    let domains = ["", ".default", ".default.svc", ".default.svc.cluster.local"]
        .map(|rest| format!("kubernetes{rest}"));
    let names: Vec<_> = domains.iter().chain([&node]).map(String::as_str).collect();
    let mut files = Vec::new();
    for (file, pair) in [
        (
            "apiserver",
            issue(
                authority,
                "kube-apiserver",
                &[],
                &names,
                &[service, address, shape.endpoint().into()],
            )?,
        ),
        (
            "apiserver-kubelet-client",
            issue(
                authority,
                "kube-apiserver-kubelet-client",
                &["system:masters"],
                &[],
                &[],
            )?,
        ),
        (
            "kubelet",
            issue(authority, &node, &[], &[&node], &[address])?,
        ),
    ] {
        files.extend([
            (format!("pki/{file}.crt"), pair.certificate),
            (format!("pki/{file}.key"), pair.key.to_string()),
        ]);
    }
    for (file, user, groups) in [
        ("admin", "kubernetes-admin", &["kubeadm:cluster-admins"][..]),
        ("super-admin", "kubernetes-super-admin", &["system:masters"]),
        ("controller-manager", "system:kube-controller-manager", &[]),
        ("scheduler", "system:kube-scheduler", &[]),
        ("kubelet", &format!("system:node:{node}"), &["system:nodes"]),
    ] {
        files.push((
            format!("{file}.conf"),
            kubeconfig(authority, server, user, groups)?,
        ));
    }
    Ok(files)
}

fn authority(name: &str) -> Result<KeyPair> {
    Ok(pki::generate_ca(
        name,
        ALGORITHM,
        pki::CA_DAYS,
        Timestamp::now(),
    )?)
}

fn issue(
    authority: &KeyPair,
    name: &str,
    organisations: &[&str],
    dns: &[&str],
    addresses: &[IpAddr],
) -> Result<KeyPair> {
    let config = CertificateConfig {
        name,
        organisations,
        dns,
        addresses,
        server: !addresses.is_empty(),
        client: true,
    };
    Ok(pki::issue(authority, &config, ALGORITHM, Timestamp::now())?)
}

fn kubeconfig(authority: &KeyPair, server: &str, user: &str, groups: &[&str]) -> Result<String> {
    let pair = issue(authority, user, groups, &[], &[])?;
    let trusted = STANDARD.encode(&authority.certificate);
    let certificate = STANDARD.encode(&pair.certificate);
    let key = STANDARD.encode(pair.key.as_bytes());
    let config = json!({
        "apiVersion": "v1",
        "kind": "Config",
        "current-context": "user",
        "contexts": [{"name": "user", "context": {"cluster": "cluster", "user": user}}],
        "clusters": [{
            "name": "cluster",
            "cluster": {"server": server, "certificate-authority-data": trusted},
        }],
        "users": [{
            "name": user,
            "user": {"client-certificate-data": certificate, "client-key-data": key},
        }],
    });
    Ok(config.to_string())
}

/// Returns a Secret of the cluster. The providers do not adopt that with the signed files, so it
/// has no label.
fn secret(shape: &Shape, suffix: &str, values: Value) -> Value {
    let labels = json!({cluster_api::labels::CLUSTER_NAME: shape.name});
    let labels = if suffix == "signed" {
        json!({})
    } else {
        labels
    };
    let metadata = json!({
        "name": format!("{}-{suffix}", shape.name),
        "namespace": shape.namespace,
        "labels": labels,
    });
    let type_ = cluster_api::labels::SECRET_TYPE;
    json!({
        "apiVersion": "v1",
        "kind": "Secret",
        "metadata": metadata,
        "type": type_,
        "stringData": values,
    })
}

/// Waits until a condition of the control plane contains a cure.
async fn reported(
    environment: &mut Environment,
    shape: &Shape,
    cure: &str,
    progress: &Progress,
) -> Result<()> {
    let control_planes = kinds::api(
        &environment.management.client,
        &shape.namespace,
        kinds::CONTROL_PLANE,
    );
    let message = wait::until(TIMEOUT, async || {
        environment.check_processes()?;
        let control_plane = control_planes
            .get(&shape.group_name(Role::ControlPlane))
            .await?;
        let conditions = control_plane.data["status"]["conditions"]
            .as_array()
            .into_iter()
            .flatten();
        let found = conditions
            .filter_map(|condition| condition["message"].as_str())
            .find(|text| text.contains(cure));
        Ok(found
            .map(str::to_owned)
            .ok_or_else(|| format!("no condition contains {cure:?}")))
    })
    .await?;
    progress.line(format!("    {message}"));
    Ok(())
}
