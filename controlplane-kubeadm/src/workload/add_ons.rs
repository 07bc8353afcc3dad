//! Upgrades the images of kube-proxy and CoreDNS. kubeadm installs both only once, and no other
//! component upgrades them.

use k8s_openapi::api::{
    apps::v1::{DaemonSet, Deployment},
    core::v1::{ConfigMap, Container, PodTemplateSpec},
};
use kube::{
    Api,
    api::{Patch, PatchParams},
};
use kubeadm::api::spec::ImageMeta;
use kubeadm::api::validation::dns_version;
use manager::workload::WorkloadClient;
use serde_json::json;

use super::{Error, KUBE_SYSTEM, kubeadm_config};

/// Repositories in which CoreDNS has its own subdirectory from 1.8.0 on.
const UPSTREAM_REPOSITORIES: [&str; 2] = ["registry.k8s.io", "k8s.gcr.io"];

/// Desired state of the add-ons.
#[derive(Clone, Debug, Default)]
pub struct AddOns {
    /// Kubernetes version, with the leading `v`.
    pub version: String,
    /// Repository of all images; if empty, each image keeps its repository.
    pub repository: String,
    /// Image of CoreDNS; `None` leaves it unchanged.
    pub dns: Option<ImageMeta>,
    /// Whether kube-proxy is left unchanged.
    pub skip_kube_proxy: bool,
    /// Whether CoreDNS is left unchanged.
    pub skip_core_dns: bool,
}

/// Since this release, CoreDNS has removed nothing that a Corefile may use. Upgrades from it need
/// no migration of the Corefile.
const STABLE_COREFILE: (u64, u64, u64) = (1, 8, 3);

/// Upgrades the images of the add-ons. Add-ons that are not installed are skipped, and an error in
/// one does not block the other.
pub async fn upgrade_add_ons(client: &WorkloadClient, desired: &AddOns) -> Result<(), Error> {
    let kube_proxy = if desired.skip_kube_proxy {
        Ok(())
    } else {
        upgrade_kube_proxy(client, desired).await
    };
    let core_dns = if desired.skip_core_dns {
        Ok(())
    } else {
        upgrade_core_dns(client, desired).await
    };
    kube_proxy.and(core_dns)
}

async fn upgrade_kube_proxy(client: &WorkloadClient, desired: &AddOns) -> Result<(), Error> {
    let sets: Api<DaemonSet> = Api::namespaced(client.client().clone(), KUBE_SYSTEM);
    let Some(set) = sets.get_opt("kube-proxy").await? else {
        return Ok(());
    };
    let Some(current) = set
        .spec
        .as_ref()
        .and_then(|spec| image_of(&spec.template, "kube-proxy"))
    else {
        return Ok(());
    };
    let Some(image) = kube_proxy_image(&current, desired)? else {
        return Ok(());
    };
    // A strategic merge patch finds the container by name and keeps all others.
    let containers = json!([{"name": "kube-proxy", "image": image}]);
    let patch = json!({"spec": {"template": {"spec": {"containers": containers}}}});
    sets.patch(
        "kube-proxy",
        &PatchParams::default(),
        &Patch::Strategic(&patch),
    )
    .await?;
    Ok(())
}

async fn upgrade_core_dns(client: &WorkloadClient, desired: &AddOns) -> Result<(), Error> {
    let deployments: Api<Deployment> = Api::namespaced(client.client().clone(), KUBE_SYSTEM);
    let Some(deployment) = deployments.get_opt("coredns").await? else {
        return Ok(());
    };
    let Some(current) = deployment
        .spec
        .as_ref()
        .and_then(|spec| image_of(&spec.template, "coredns"))
    else {
        return Err(Error::Content(
            "Deployment kube-system/coredns has no container coredns with an image".to_owned(),
        ));
    };
    let Some(image) = core_dns_image(&current, is_rolled_out(&deployment), desired)? else {
        return Ok(());
    };
    let maps: Api<ConfigMap> = Api::namespaced(client.client().clone(), KUBE_SYSTEM);
    let Some(map) = maps.get_opt("coredns").await? else {
        return Ok(());
    };
    if map
        .data
        .as_ref()
        .is_none_or(|data| !data.contains_key("Corefile"))
    {
        return Err(Error::Content(
            "ConfigMap kube-system/coredns has no key Corefile".to_owned(),
        ));
    }
    kubeadm_config::write_dns(client, desired.dns.as_ref()).await?;
    // The Corefile is not changed; see `STABLE_COREFILE`.
    let containers = json!([{"name": "coredns", "image": image}]);
    let patch = json!({"spec": {"template": {"spec": {"containers": containers}}}});
    deployments
        .patch(
            "coredns",
            &PatchParams::default(),
            &Patch::Strategic(&patch),
        )
        .await?;
    Ok(())
}

fn image_of(template: &PodTemplateSpec, name: &str) -> Option<String> {
    let containers: &[Container] = template
        .spec
        .as_ref()
        .map(|spec| spec.containers.as_slice())
        .unwrap_or_default();
    containers
        .iter()
        .find(|container| container.name == name)?
        .image
        .clone()
}

/// An image reference, split into its parts.
struct Image<'a> {
    repository: &'a str,
    name: &'a str,
    tag: &'a str,
}

fn parse<'a>(image: &'a str, of: &str) -> Result<Image<'a>, Error> {
    let bad = |reason: &str| Error::Content(format!("the image {image} of {of} {reason}"));
    if image.contains('@') {
        return Err(bad("is pinned by a digest; remove the digest, or set the \
                        annotation that skips this add-on"));
    }
    let (path, tag) = image
        .rsplit_once(':')
        .filter(|(_, tag)| !tag.contains('/'))
        .ok_or_else(|| bad("has no tag"))?;
    let (repository, name) = path.rsplit_once('/').unwrap_or(("", path));
    Ok(Image {
        repository,
        name,
        tag,
    })
}

fn join(repository: &str, name: &str, tag: &str) -> String {
    if repository.is_empty() {
        format!("{name}:{tag}")
    } else {
        format!("{repository}/{name}:{tag}")
    }
}

/// Returns the desired image of kube-proxy; `None` if it is already in use.
fn kube_proxy_image(current: &str, desired: &AddOns) -> Result<Option<String>, Error> {
    let Image {
        repository, name, ..
    } = parse(current, "kube-proxy")?;
    let repository = if desired.repository.is_empty() {
        repository
    } else {
        desired.repository.trim_end_matches('/')
    };
    let image = join(repository, name, &desired.version.replace('+', "_"));
    Ok((image != current).then_some(image))
}

/// Returns whether only Pods of the current image exist, and one is available.
fn is_rolled_out(deployment: &Deployment) -> bool {
    deployment.status.as_ref().is_some_and(|status| {
        status.updated_replicas == status.replicas && status.available_replicas > Some(0)
    })
}

/// Returns the desired image of CoreDNS; `None` if it is already in use. A tag that has not run, such
/// as a mistyped one, can be lowered.
fn core_dns_image(current: &str, has_run: bool, desired: &AddOns) -> Result<Option<String>, Error> {
    let from = parse(current, "coredns")?;
    let dns = desired.dns.clone().unwrap_or_default();
    let configured = [&dns.image_repository, &desired.repository]
        .into_iter()
        .find(|configured| !configured.is_empty());
    let repository = match configured {
        Some(configured) => configured.trim_end_matches('/').to_owned(),
        None => from.repository.to_owned(),
    };
    let tag = if dns.image_tag.is_empty() {
        from.tag
    } else {
        &dns.image_tag
    };
    let old = release(from.tag)?;
    let new = release(tag)?;
    if new < old && (has_run || new < STABLE_COREFILE) {
        let message = format!(
            "CoreDNS cannot be downgraded from {} to {tag}: set dns.imageTag to {} or later",
            from.tag, from.tag
        );
        return Err(Error::Content(message));
    }
    if new != old && old < STABLE_COREFILE {
        let message = format!(
            "CoreDNS {} is older than 1.8.3, so its Corefile may need changes: upgrade CoreDNS \
             manually, or set the annotation controlplane.cluster.x-k8s.io/skip-coredns",
            from.tag
        );
        return Err(Error::Content(message));
    }
    let repository = if UPSTREAM_REPOSITORIES.contains(&repository.as_str()) && new >= (1, 8, 0) {
        format!("{repository}/coredns")
    } else {
        repository
    };
    let image = join(&repository, from.name, tag);
    Ok((image != current).then_some(image))
}

fn release(tag: &str) -> Result<(u64, u64, u64), Error> {
    let unknown = || {
        Error::Content(format!(
            "the tag {tag} of CoreDNS's image is not a version such as v1.12.1"
        ))
    };
    dns_version(tag).ok_or_else(unknown)
}

#[cfg(test)]
mod tests {
    use rstest::rstest;

    use super::*;

    fn add_ons(repository: &str, dns_repository: &str, dns_tag: &str) -> AddOns {
        let dns = ImageMeta {
            image_repository: dns_repository.to_owned(),
            image_tag: dns_tag.to_owned(),
        };
        AddOns {
            version: "v1.35.6-acp.1".to_owned(),
            repository: repository.to_owned(),
            dns: Some(dns),
            ..AddOns::default()
        }
    }

    #[rstest]
    #[case(
        "registry.k8s.io/kube-proxy:v1.34.5",
        "",
        Some("registry.k8s.io/kube-proxy:v1.35.6-acp.1")
    )]
    #[case("registry.k8s.io/kube-proxy:v1.35.6-acp.1", "", None)]
    #[case(
        "a:5000/x/kube-proxy:v1",
        "b:5000/y/",
        Some("b:5000/y/kube-proxy:v1.35.6-acp.1")
    )]
    fn upgrades_kube_proxy_to_the_kubernetes_version(
        #[case] current: &str,
        #[case] repository: &str,
        #[case] image: Option<&str>,
    ) {
        let found = kube_proxy_image(current, &add_ons(repository, "", "")).unwrap();
        assert_eq!(found.as_deref(), image);
    }

    #[rstest]
    #[case("registry.k8s.io/coredns/coredns:v1.11.1", "", "", "", None)]
    #[case(
        "registry.k8s.io/coredns/coredns:v1.11.1",
        "",
        "",
        "v1.12.1",
        Some("registry.k8s.io/coredns/coredns:v1.12.1")
    )]
    #[case(
        "registry.k8s.io/coredns/coredns:v1.11.1",
        "r.example/k8s",
        "",
        "",
        Some("r.example/k8s/coredns:v1.11.1")
    )]
    #[case(
        "r.example/coredns:v1.11.1",
        "registry.k8s.io",
        "",
        "",
        Some("registry.k8s.io/coredns/coredns:v1.11.1")
    )]
    #[case(
        "r.example/coredns:1.12.3",
        "x",
        "d.example/",
        "1.14.1",
        Some("d.example/coredns:1.14.1")
    )]
    #[case::of_kubernetes_1_25(
        "r.example/coredns:v1.9.3",
        "",
        "",
        "v1.12.1",
        Some("r.example/coredns:v1.12.1")
    )]
    #[case::without_a_patch_number(
        "r.example/coredns:1.12",
        "",
        "",
        "1.13",
        Some("r.example/coredns:1.13")
    )]
    fn upgrades_coredns_to_the_image_tag(
        #[case] current: &str,
        #[case] repository: &str,
        #[case] dns_repository: &str,
        #[case] tag: &str,
        #[case] image: Option<&str>,
    ) {
        let found =
            core_dns_image(current, true, &add_ons(repository, dns_repository, tag)).unwrap();
        assert_eq!(found.as_deref(), image);
    }

    #[rstest]
    #[case::old_pods_remain(json!({"replicas": 3, "updatedReplicas": 2, "availableReplicas": 1}))]
    #[case::from_the_start(json!({"replicas": 2, "updatedReplicas": 2}))]
    fn corrects_a_tag_that_never_ran(#[case] status: serde_json::Value) {
        let has_run = is_rolled_out(&serde_json::from_value(json!({"status": status})).unwrap());
        let found = core_dns_image("r/coredns:v1.41.2", has_run, &add_ons("", "", "v1.14.2"));
        assert_eq!(found.unwrap().as_deref(), Some("r/coredns:v1.14.2"));
    }

    #[rstest]
    #[case("coredns@sha256:0", "v1.12.1", "digest")]
    #[case("r/coredns:v1.12.1", "v1.11.0", "cannot be downgraded")]
    #[case("r/coredns:v1.8.0", "v1.12.1", "older than 1.8.3")]
    #[case("r/coredns:vendor", "v1.12.1", "not a version")]
    fn refuses_unsupported_coredns_images(
        #[case] current: &str,
        #[case] tag: &str,
        #[case] expected: &str,
    ) {
        let error = core_dns_image(current, true, &add_ons("", "", tag)).unwrap_err();
        assert!(error.to_string().contains(expected), "{error}");
    }
}
