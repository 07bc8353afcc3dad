//! Access to the VMs of a control plane and to their etcd members.

use std::fs;

use anyhow::Result;
use environment::{Environment, steps::run_on};

use crate::scenarios::{nodes, user::User};

pub async fn control_plane_vms(environment: &Environment, user: &User<'_>) -> Result<Vec<String>> {
    let mut names = nodes::names(environment, &user.shape).await?;
    names.retain(|name| name.contains("-cp-"));
    Ok(names)
}

/// Deletes all control plane VMs at the site but the first ones.
pub async fn lose_vms(environment: &Environment, user: &User<'_>, left: usize) -> Result<()> {
    for name in &control_plane_vms(environment, user).await?[left..] {
        environment.site.delete_vm(name).await?;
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
