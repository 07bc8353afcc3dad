//! Follows `docs/volume-backups.md` with the real Velero. The database is an etcd.

use std::{fs, os::unix::fs::symlink};

use anyhow::{Result, ensure};
use environment::{Environment, cluster::Shape, kubectl::Kubectl, mirror::Mirror, steps};
use xtask::{
    progress::Progress,
    toolchain::{self, Build},
};

use super::{TIMEOUT, finish, switch_on};
use crate::scenarios::{
    internet, manual, minio,
    private_registry::{self, Login, Registry},
    user::User,
};

const RECORDS: usize = 20;
const ETCDCTL: &str = "--namespace=shop exec db-0 --container=db -- etcdctl";

pub async fn run(environment: &mut Environment, shape: &Shape, progress: &Progress) -> Result<()> {
    steps::create(environment, shape, progress).await?;
    switch_on(environment, shape, &[]).await?;
    let written = start_database(&Kubectl::new(environment, shape).await?).await?;

    let network = environment.network;
    let mut user = User::new(environment, shape, progress)?;
    let _minio = minio::start(environment)?;
    let s3 = Mirror::in_front_of(network, minio::address(environment)).await?;
    let registry = Registry::start(network, Login::Password, &user.dir, progress).await?;
    internet::redirect_registries(network, &user.dir, &[])?;
    let velero = toolchain::program("velero", "velero", Build::Debug, progress)?;
    symlink(velero, user.dir.join("velero"))?;
    fs::write(user.dir.join("s3-ca.crt"), &s3.certificate)?;
    let login = format!(
        "[default]\naws_access_key_id={}\naws_secret_access_key={}\n",
        minio::USER,
        minio::PASSWORD
    );
    fs::write(user.dir.join("s3-login"), login)?;
    let kubeconfig = steps::kubeconfig(environment, shape).await?;
    user.variables.extend([
        ("KUBECONFIG", kubeconfig.display().to_string()),
        (
            "BASALT_PUSH_PASSWORD",
            private_registry::PASSWORD.to_owned(),
        ),
    ]);
    user.values = vec![
        ("registry.example.com", registry.tls.host().to_owned()),
        ("https://s3.example.com", s3.url.clone()),
        ("--bucket volumes", "--bucket backups".to_owned()),
        (
            r#"["pg_dumpall", "--username=postgres", "--file=/data/dump.sql"]"#,
            r#"["etcdctl", "snapshot", "save", "/data/dump.db"]"#.to_owned(),
        ),
    ];
    let page = manual::read("docs/volume-backups.md")?;
    for step in xtask::manual::steps(&page, "") {
        user.take(environment, &step).await?;
    }

    let kubectl = &Kubectl::new(environment, shape).await?;
    let read = format!("{ETCDCTL} get --prefix record");
    kubectl
        .printed(TIMEOUT, &read, |found| found == written.records)
        .await?;
    ensure!(
        volume(kubectl).await? != written.volume,
        "the volume was not deleted"
    );
    check_images(
        kubectl,
        &fs::read_to_string(user.dir.join("velero-images.yaml"))?,
    )
    .await?;
    kubectl.line("delete namespace shop").await?;
    finish(environment, shape, progress).await
}

/// What the database has before its deletion.
struct Written {
    records: String,
    volume: String,
}

async fn start_database(kubectl: &Kubectl<'_>) -> Result<Written> {
    let manifest = include_bytes!("database.yaml");
    kubectl
        .run(&["apply", "--filename=-"], Some(manifest))
        .await?;
    for number in 0..RECORDS {
        let put = format!("{ETCDCTL} put record-{number} {number}");
        kubectl
            .printed(TIMEOUT, &put, |answer| answer.trim() == "OK")
            .await?;
    }
    let records = kubectl
        .line(&format!("{ETCDCTL} get --prefix record"))
        .await?;
    ensure!(records.lines().count() == 2 * RECORDS, "it has {records}");
    let volume = volume(kubectl).await?;
    Ok(Written { records, volume })
}

async fn volume(kubectl: &Kubectl<'_>) -> Result<String> {
    let get = "get persistentvolumes --output=jsonpath={.items[*].spec.csi.volumeHandle}";
    kubectl.line(get).await
}

/// The nodes pull from the registry of the simulated site, so this shows that the page has brought
/// all images that Velero uses.
async fn check_images(kubectl: &Kubectl<'_>, saved: &str) -> Result<()> {
    for pods in [
        "--namespace=velero --output=jsonpath={.items[*].spec..image}",
        "--namespace=shop --output=jsonpath={.items[*].spec.initContainers[*].image}",
    ] {
        let images = kubectl.line(&format!("get pods {pods}")).await?;
        let is_saved = images.split(' ').all(|image| saved.contains(image));
        ensure!(
            !images.is_empty() && is_saved,
            "the pods have the images {images}"
        );
    }
    Ok(())
}
