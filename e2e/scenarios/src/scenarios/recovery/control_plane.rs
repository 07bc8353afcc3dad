//! Access to the VMs of a control plane and to their etcd members.

use std::{fs, time::Duration};

use anyhow::Result;
use cluster_api::v1beta2::Machine;
use environment::{
    Environment,
    steps::{self, run_on},
    wait,
};
use reqwest::Method;
use serde_json::json;
use tokio::{net::TcpStream, time::timeout};

use crate::scenarios::{nodes, user::User};

const ETCD_PEER_PORT: u16 = 2380;

pub async fn control_plane_vms(environment: &Environment, user: &User<'_>) -> Result<Vec<String>> {
    let mut names = nodes::names(environment, &user.shape).await?;
    names.retain(|name| name.contains("-cp-"));
    Ok(names)
}

/// Deletes all control plane VMs at the site but the first ones.
pub async fn lose_vms(environment: &Environment, user: &User<'_>, left: usize) -> Result<()> {
    let names = control_plane_vms(environment, user).await?;
    delete_vms(environment, user, &names[left..]).await
}

/// Deletes control plane VMs at the site, and waits for the end of their etcd members. The site
/// kills a guest only after its answer, and until then a repair would find a quorum.
pub async fn delete_vms(
    environment: &Environment,
    user: &User<'_>,
    names: &[String],
) -> Result<()> {
    let is_deleted = |node: &str| names.iter().any(|name| name == node);
    let addresses: Vec<_> = steps::machines(environment, &user.shape)
        .await?
        .iter()
        .filter(|machine| machine.node_name().is_some_and(is_deleted))
        .flat_map(Machine::ip_addresses)
        .collect();
    for name in names {
        environment
            .site
            .request(Method::DELETE, &format!("vms/{name}"), &json!({}))
            .await?;
    }
    for address in addresses {
        wait::until(Duration::from_secs(60), async || {
            let connect = TcpStream::connect((address, ETCD_PEER_PORT));
            let answers = matches!(timeout(Duration::from_secs(1), connect).await, Ok(Ok(_)));
            Ok(wait::met(!answers, || format!("etcd at {address} runs")))
        })
        .await?;
    }
    Ok(())
}

/// Returns the command that calls the etcd member on a VM.
pub async fn etcdctl(environment: &Environment, user: &User<'_>, vm: &str) -> Result<String> {
    let address = run_on(
        environment,
        &user.shape,
        vm,
        "grep -om1 'https://.*:2379' /etc/kubernetes/manifests/etcd.yaml",
    );
    let mut command = format!(
        "{} --endpoints {}",
        environment.toolchain.join("etcdctl").display(),
        address.await?.trim()
    );
    for (flag, file) in [
        ("cacert", "ca.crt"),
        ("cert", "healthcheck-client.crt"),
        ("key", "healthcheck-client.key"),
    ] {
        let content = run_on(
            environment,
            &user.shape,
            vm,
            &format!("cat /etc/kubernetes/pki/etcd/{file}"),
        )
        .await?;
        fs::write(user.dir.join(file), content)?;
        command += &format!(" --{flag} {}", user.dir.join(file).display());
    }
    Ok(command)
}
