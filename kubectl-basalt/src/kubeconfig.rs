//! The command `kubeconfig`.

use std::{
    fs,
    io::{ErrorKind, Write},
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use anyhow::{Context, Result, bail, ensure};
use crypto::{pki, request::ClientRequest};
use k8s_openapi::{
    ByteString,
    api::certificates::v1::{CertificateSigningRequest, CertificateSigningRequestSpec},
};
use kube::{
    Api, Client, ResourceExt,
    api::{Patch, PatchParams, PostParams},
    core::DynamicObject,
};
use kubectl_basalt::{
    access::{
        read::{self, Kind, Target},
        workload,
    },
    login,
    object::{ObjectReference, text},
};
use serde_json::json;
use tempfile::NamedTempFile;

use crate::arguments::Kubeconfig;

const SIGNING_LIMIT: Duration = Duration::from_secs(60);
const POLL: Duration = Duration::from_millis(250);

pub async fn run(target: &Target, options: &Kubeconfig) -> Result<u8> {
    let user = options.user.as_deref().unwrap_or("oidc");
    let in_file_name = user.replace(
        |letter: char| !letter.is_alphanumeric() && !"-.@".contains(letter),
        "_",
    );
    let default = || PathBuf::from(format!("{}-{in_file_name}.kubeconfig", options.cluster));
    let path = options.filename.clone().unwrap_or_else(default);
    ensure_replaceable(&path)?;
    let cluster = get(target, &read::CLUSTER, &options.cluster).await?;
    let reference = ObjectReference {
        kind: read::CLUSTER.name.to_owned(),
        namespace: target.namespace.clone(),
        name: options.cluster.clone(),
    };
    let shared = workload::kubeconfig_of(&target.client, &reference).await?;
    let server = shared
        .clusters
        .first()
        .and_then(|named| named.cluster.clone());
    let server = server.context("the shared kubeconfig names no server")?;
    let (credentials, advice) = if options.oidc {
        let name = text(&cluster, "/spec/controlPlaneRef/name");
        let control_plane = get(target, &read::CONTROL_PLANE, name).await?;
        let advice = "It has no secret. Its users need the kubectl plugin oidc-login.".to_owned();
        (login::with_oidc(&control_plane, &options.scope)?, advice)
    } else {
        let request = ClientRequest::new(user, &options.group)?;
        let client = workload::connect(shared).await?;
        let certificate = sign(&client, &request.pem, options.duration).await;
        let certificate = certificate
            .with_context(|| format!("cluster {} has not signed the login", options.cluster))?;
        let end = pki::expiry(str::from_utf8(&certificate)?)?;
        let advice = format!("Whoever has it is {user} until {end}.");
        (login::with_certificate(&certificate, &request.key), advice)
    };
    let content = login::file(&options.cluster, &server, user, &credentials)?;
    write_private(&path, &content).with_context(|| format!("cannot write {}", path.display()))?;
    println!("Wrote {}. {advice}", path.display());
    Ok(0)
}

async fn get(target: &Target, kind: &Kind, name: &str) -> Result<DynamicObject> {
    let Target { client, namespace } = target;
    let api = Api::namespaced_with(client.clone(), namespace, &kind.resource(kind.version));
    let found = api.get_opt(name).await?;
    found.with_context(|| {
        format!(
            "{} {name} does not exist in namespace {namespace}",
            kind.name
        )
    })
}

fn ensure_replaceable(path: &Path) -> Result<()> {
    match fs::read(path) {
        // A link may point to a file that others use.
        Ok(content) if content.starts_with(login::HEADER.as_bytes()) && !path.is_symlink() => {
            Ok(())
        }
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        _ => bail!(
            "{} exists, and is not from this command; name another file with --filename",
            path.display()
        ),
    }
}

/// Only the owner can read a temporary file.
fn write_private(path: &Path, content: &str) -> Result<()> {
    let mut file = NamedTempFile::new_in(path.parent().unwrap_or(path))?;
    file.write_all(content.as_bytes())?;
    file.persist(path)?;
    Ok(())
}

/// Kubernetes deletes the request after an hour.
async fn sign(client: &Client, pem: &str, duration: login::Duration) -> Result<Vec<u8>> {
    let api = Api::<CertificateSigningRequest>::all(client.clone());
    let mut request = CertificateSigningRequest {
        spec: CertificateSigningRequestSpec {
            request: ByteString(pem.into()),
            signer_name: "kubernetes.io/kube-apiserver-client".to_owned(),
            expiration_seconds: Some(duration.as_secs().try_into()?),
            usages: Some(vec![
                "digital signature".to_owned(),
                "client auth".to_owned(),
            ]),
            ..CertificateSigningRequestSpec::default()
        },
        ..CertificateSigningRequest::default()
    };
    request.metadata.generate_name = Some("login-".to_owned());
    let name = api
        .create(&PostParams::default(), &request)
        .await?
        .name_any();
    let approved = json!({"type": "Approved", "status": "True", "reason": "KubectlBasalt"});
    let approval = Patch::Merge(json!({"status": {"conditions": [approved]}}));
    api.patch_approval(&name, &PatchParams::default(), &approval)
        .await?;
    let started = Instant::now();
    loop {
        let status = api.get(&name).await?.status.unwrap_or_default();
        if let Some(certificate) = status.certificate {
            return Ok(certificate.0);
        }
        let mut conditions = status.conditions.into_iter().flatten();
        if let Some(failed) = conditions.find(|condition| condition.type_ == "Failed") {
            bail!("{}", failed.message.unwrap_or_default());
        }
        ensure!(
            started.elapsed() < SIGNING_LIMIT,
            "its kube-controller-manager has not answered CertificateSigningRequest {name}; it must run, and have the key of the CA"
        );
        tokio::time::sleep(POLL).await;
    }
}
