//! Asks the API server which rights the user lacks for the commands of this plugin. Such reviews
//! are not stored.

use std::collections::BTreeMap;

use futures::{StreamExt, TryStreamExt, stream};
use k8s_openapi::api::authorization::v1::{ResourceAttributes, SelfSubjectAccessReview};
use kube::{Api, Client, ResourceExt, api::PostParams};
use kubectl_basalt::{
    access::{adapter, read, sites},
    object::Objects,
};

/// A right, and the commands that need it.
struct Right {
    commands: &'static str,
    verb: &'static str,
    group: &'static str,
    /// Resource, or resource and subresource as in a Role.
    resource: String,
    /// `None` for all namespaces.
    namespace: Option<String>,
}

impl Right {
    async fn is_granted(&self, client: &Client) -> kube::Result<bool> {
        let mut names = self.resource.split('/').map(str::to_owned);
        let mut review = SelfSubjectAccessReview::default();
        review.spec.resource_attributes = Some(ResourceAttributes {
            verb: Some(self.verb.to_owned()),
            group: Some(self.group.to_owned()),
            resource: names.next(),
            subresource: names.next(),
            namespace: self.namespace.clone(),
            ..ResourceAttributes::default()
        });
        let review = Api::all(client.clone())
            .create(&PostParams::default(), &review)
            .await?;
        Ok(review.status.is_some_and(|status| status.allowed))
    }
}

/// Returns the rights beyond those of `doctor`, which reports what it cannot read itself.
fn needed(objects: &Objects, namespace: Option<&str>) -> Vec<Right> {
    const SITES: &str = "`orphans` and `doctor --sites`";
    let right = |commands, verb, group, resource: &str, namespace: Option<&str>| Right {
        commands,
        verb,
        group,
        resource: resource.to_owned(),
        namespace: namespace.map(str::to_owned),
    };
    let lists = read::COMMON.iter().chain(&read::OWNERS).map(|kind| {
        let resource = kind.resource(kind.version);
        right(
            "`describe` and `why`",
            "list",
            kind.group,
            &resource.plural,
            namespace,
        )
    });
    let mut all: Vec<_> = lists.collect();
    all.push(right(
        "`orphans` and the options of `doctor`",
        "get",
        "",
        "secrets",
        namespace,
    ));
    all.extend(
        sites::COMPARED.map(|resource| right(SITES, "list", read::INFRASTRUCTURE, resource, None)),
    );
    let provider = objects.of_kind("Deployment").find(|deployment| {
        deployment
            .labels()
            .iter()
            .any(|(name, value)| format!("{name}={value}") == adapter::PROVIDER)
    });
    if let Some(namespace) = provider.and_then(ResourceExt::namespace) {
        let of_pods = [
            ("list", "pods"),
            ("get", "pods/exec"),
            ("create", "pods/exec"),
        ];
        all.extend(
            of_pods.map(|(verb, resource)| right(SITES, verb, "", resource, Some(&namespace))),
        );
    }
    all
}

/// Returns the missing rights by the commands that need them.
pub async fn missing(
    client: &Client,
    objects: &Objects,
    namespace: Option<&str>,
) -> kube::Result<BTreeMap<&'static str, Vec<String>>> {
    let rights = needed(objects, namespace);
    let reviews = stream::iter(&rights).map(|right| right.is_granted(client));
    let granted: Vec<bool> = reviews.buffered(read::PARALLEL).try_collect().await?;
    let mut missing = BTreeMap::<_, Vec<_>>::new();
    for (right, _) in rights
        .iter()
        .zip(granted)
        .filter(|(_, is_granted)| !is_granted)
    {
        let place = right.namespace.as_deref().unwrap_or("all namespaces");
        missing
            .entry(right.commands)
            .or_default()
            .push(format!("{} {} in {place}", right.verb, right.resource));
    }
    Ok(missing)
}
