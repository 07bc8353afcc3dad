//! Confirms that an obstacle follows from the current spec of an object.
//!
//! In a cluster of a class, core Cluster API replaces a template under a new name, and deletes the
//! old one at once. A reconcile that began before that finds the old template missing.

use std::time::Duration;

use cluster_api::v1beta2::ContractReference;
use kube::{ResourceExt, api::DynamicObject};
use manager::{ErrorCategory, ObjectKey, ReconcileError};

use super::{Replacer, control_plane::Subject};
use crate::{api::v1beta2::KubeadmControlPlane, external_objects::of_cluster};

fn changed(kind: &str, name: &str) -> ReconcileError {
    ReconcileError::new(
        ErrorCategory::Waiting(Duration::from_secs(1)),
        format!("{kind} {name} has just changed"),
    )
}

impl Replacer {
    /// Fails if the control plane names another infrastructure template by now.
    pub(super) async fn confirm_template(
        &self,
        subject: &Subject<'_>,
        namespace: &str,
    ) -> Result<(), ReconcileError> {
        let Some(ContractReference { kind, name, .. }) = &subject.cluster.spec.control_plane_ref
        else {
            return Ok(());
        };
        let api = self.writer.api::<KubeadmControlPlane>(namespace);
        let current = api.get(name).await?;
        let template = &current.spec.machine_template.spec.infrastructure_ref;
        if template.name != subject.template.name {
            return Err(changed(kind, name));
        }
        Ok(())
    }

    /// Fails if the spec of one of the `deployments` has changed since it was read.
    pub(super) async fn confirm_deployments(
        &self,
        deployments: &[DynamicObject],
        cluster: &ObjectKey,
    ) -> Result<(), ReconcileError> {
        if deployments.is_empty() {
            return Ok(());
        }
        let kind = "MachineDeployment";
        // The provider may list this kind, but not get it.
        let all = of_cluster(self.writer.client(), kind, cluster).await?;
        for deployment in deployments {
            let name = deployment.name_any();
            let is_current = all.iter().any(|current| {
                current.name_any() == name
                    && current.metadata.generation == deployment.metadata.generation
            });
            if !is_current {
                return Err(changed(kind, &name));
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::{future, iter};

    use cluster_api::v1beta2::Cluster;
    use kube::{Client, client::Body};
    use kubeadm::api::spec::KubeadmConfigSpec;
    use manager::testing;
    use rstest::rstest;
    use serde_json::{Value, from_value, json};
    use tower::service_fn;

    use super::*;
    use crate::{IDENTITY, credentials::Reader};

    fn reference(name: &str) -> Value {
        json!({"apiGroup": "example.org", "kind": "Template", "name": name})
    }

    fn deployment(template: &str) -> Value {
        json!({
            "metadata": {"name": "workers", "generation": if template == "old" { 1 } else { 2 }},
            "spec": {"template": {"spec": {"infrastructureRef": reference(template)}}},
        })
    }

    /// The API server has no template, and its objects name `current`. Its first list still has
    /// `old`.
    fn replacer(current: &'static str) -> Replacer {
        let mut listed = iter::once("old").chain(iter::repeat(current));
        let service = service_fn(move |request: http::Request<Body>| {
            let labels = json!({"cluster.x-k8s.io/v1beta2": "v1"});
            let template = json!({"spec": {"infrastructureRef": reference(current)}});
            let spec = json!({"version": "v1.37.3", "machineTemplate": template});
            let (code, body) = match request.uri().path().rsplit('/').next() {
                Some("templates.example.org") => (200, json!({"metadata": {"labels": labels}})),
                Some("cp") => (200, json!({"metadata": {"name": "cp"}, "spec": spec})),
                Some("machinedeployments") => {
                    let item = deployment(listed.next().unwrap());
                    (200, json!({"metadata": {}, "items": [item]}))
                }
                _ => (
                    404,
                    json!({"status": "Failure", "reason": "NotFound", "code": 404}),
                ),
            };
            let body = Body::from(body.to_string().into_bytes());
            future::ready(http::Response::builder().status(code).body(body))
        });
        let client = Client::new(service, "default");
        Replacer::new(&testing::manager(IDENTITY, client.clone(), client))
    }

    #[rstest]
    #[case::deleted("old", "Template old is missing")]
    #[case::replaced("new", "has just changed")]
    #[tokio::test]
    async fn misses_only_a_template_that_is_still_named(
        #[case] current: &'static str,
        #[case] expected: &str,
    ) {
        let replacer = replacer(current);
        let cluster: Cluster = from_value(json!({
            "metadata": {"name": "c", "namespace": "default"},
            "spec": {"controlPlaneRef": reference("cp")},
        }))
        .unwrap();
        let key = ObjectKey::of(&cluster);
        let reader = Reader::live(&replacer.secrets, &key);
        let subject = Subject {
            cluster: &cluster,
            config: &KubeadmConfigSpec::default(),
            template: &from_value(reference("old")).unwrap(),
            machines: &[],
        };
        let of_control_plane = replacer.prerequisites(subject, reader).await;
        let of_workers = replacer.groups(&cluster, "v1.37.3", reader).await;
        for result in [
            of_control_plane.map(|found| found.missing),
            of_workers.map(|groups| groups[0].obstacle.clone()),
        ] {
            let text = result.map_or_else(|error| error.to_string(), Option::unwrap);
            assert!(text.contains(expected), "{text}");
        }
    }
}
