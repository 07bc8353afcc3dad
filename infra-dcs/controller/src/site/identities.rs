//! Finds the Secret with which a cluster logs in: its own, or that of a `DCSClusterIdentity` that
//! its namespace may use.

use std::sync::Arc;

use dcs_proto::credentials::{CredentialsError, is_same_site};
use k8s_openapi::api::core::v1::Namespace;
use kube::{
    ResourceExt,
    core::{Selector, SelectorExt},
};
use manager::{Informer, Manager, ObjectKey};

use crate::api::{ClusterReason, DCSCluster, DCSClusterIdentity};

/// Reason for which a cluster cannot log in.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AccessError {
    /// The Secret is missing or invalid.
    #[error(transparent)]
    Credentials(#[from] CredentialsError),
    /// The identity with this name does not exist.
    #[error(
        "DCSClusterIdentity {0} does not exist; correct the name, or ask an administrator to \
         create it"
    )]
    IdentityNotFound(String),
    /// The identity does not select the namespace of the cluster.
    #[error(
        "namespace {namespace} may not use DCSClusterIdentity {identity}; ask an administrator to \
         add it to spec.allowedNamespaces"
    )]
    NamespaceNotAllowed {
        /// Name of the identity.
        identity: String,
        /// Namespace of the cluster.
        namespace: String,
    },
    /// The cluster names another site than its identity.
    #[error(
        "DCSClusterIdentity {identity} is for site {site}, but spec.site is {wanted}; use an \
         identity of that site"
    )]
    OtherSite {
        /// Name of the identity.
        identity: String,
        /// Site of the identity.
        site: String,
        /// Site of the cluster.
        wanted: String,
    },
}

impl AccessError {
    /// Returns the reason for conditions.
    pub fn reason(&self) -> ClusterReason {
        match self {
            Self::Credentials(CredentialsError::NotFound(_)) => ClusterReason::CredentialsMissing,
            Self::Credentials(_) => ClusterReason::CredentialsInvalid,
            Self::IdentityNotFound(_) => ClusterReason::IdentityNotFound,
            Self::NamespaceNotAllowed { .. } => ClusterReason::NamespaceNotAllowed,
            Self::OtherSite { .. } => ClusterReason::SiteNotFound,
        }
    }
}

/// The credentials that a cluster may use.
pub struct Access {
    /// Secret with the credentials.
    pub secret: ObjectKey,
    /// Identity to which the Secret belongs.
    pub identity: Option<Arc<DCSClusterIdentity>>,
}

/// The VMs and volumes without an owner mark that a cluster may take over.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Takeovers {
    /// All of them. With its own Secret, a cluster has all rights at the site anyway.
    Any,
    /// Those with these URNs.
    Only(Vec<String>),
}

impl Takeovers {
    /// Returns whether the object with a URN may be taken over.
    pub fn allow(&self, urn: &str) -> bool {
        match self {
            Self::Any => true,
            Self::Only(urns) => urns.iter().any(|listed| listed == urn),
        }
    }

    /// Returns the message about a VM or volume that may not be taken over.
    pub fn refusal(kind: &str, urn: &str) -> String {
        format!(
            "{kind} {urn} has no owner mark; if it belongs to this cluster, ask an administrator \
             to add it to spec.allowTakeoverOf of the DCSClusterIdentity"
        )
    }
}

/// Caches of the identities, and of the namespaces that they select. It is cheap to clone.
#[derive(Clone, Default)]
pub struct Identities {
    /// `DCSClusterIdentity` objects.
    pub objects: Informer<DCSClusterIdentity>,
    /// Namespaces of the management cluster.
    pub namespaces: Informer<Namespace>,
    /// Namespace of the provider, which has the Secrets.
    home: String,
}

impl Identities {
    /// Adds the caches to the manager, which starts them.
    pub fn new(manager: &mut Manager) -> Self {
        Self {
            // The command `takeover` runs before the CRDs of this provider are installed.
            objects: manager.informer(Informer::optional()),
            namespaces: manager.informer(Informer::default()),
            home: manager.pod_namespace().to_owned(),
        }
    }

    /// Returns the identity that a cluster names, whether it may use it or not.
    pub fn named_by(&self, infra: &DCSCluster) -> Option<Arc<DCSClusterIdentity>> {
        let identity = self
            .objects
            .get(&ObjectKey::new("", infra.spec.identity_name()?));
        identity.filter(|identity| identity.metadata.deletion_timestamp.is_none())
    }

    /// Returns the key of an identity's Secret.
    pub fn secret_of(&self, identity: &DCSClusterIdentity) -> ObjectKey {
        ObjectKey::new(&self.home, &identity.spec.secret_name)
    }

    /// Returns what a cluster may take over.
    pub fn takeovers(&self, infra: &DCSCluster) -> Takeovers {
        if infra.spec.identity_name().is_none() {
            return Takeovers::Any;
        }
        match self.access(infra).ok().and_then(|access| access.identity) {
            Some(identity) if identity.spec.allow_takeover == Some(true) => Takeovers::Any,
            Some(identity) => Takeovers::Only(identity.spec.allow_takeover_of.clone()),
            None => Takeovers::Only(Vec::new()),
        }
    }

    /// Returns the credentials that a cluster may use.
    pub fn access(&self, infra: &DCSCluster) -> Result<Access, AccessError> {
        let key = ObjectKey::of(infra);
        let Some(name) = infra.spec.identity_name() else {
            let name = infra
                .spec
                .secret_name()
                .ok_or_else(|| CredentialsError::NotFound(String::new()))?;
            return Ok(Access {
                secret: key.with_name(name),
                identity: None,
            });
        };
        let identity = self
            .named_by(infra)
            .ok_or_else(|| AccessError::IdentityNotFound(name.to_owned()))?;
        let namespace = self.namespaces.get(&ObjectKey::new("", &key.namespace));
        if !namespace.is_some_and(|namespace| is_allowed(&identity, &namespace)) {
            return Err(AccessError::NamespaceNotAllowed {
                identity: name.to_owned(),
                namespace: key.namespace,
            });
        }
        let site = &identity.spec.site;
        if let Some(wanted) = infra
            .spec
            .site
            .clone()
            .filter(|wanted| !wanted.is_empty() && !is_same_site(wanted, site))
        {
            return Err(AccessError::OtherSite {
                identity: name.to_owned(),
                site: site.clone(),
                wanted,
            });
        }
        Ok(Access {
            secret: self.secret_of(&identity),
            identity: Some(identity),
        })
    }
}

/// Returns whether a namespace may use an identity. An invalid selector selects none.
fn is_allowed(identity: &DCSClusterIdentity, namespace: &Namespace) -> bool {
    let Some(allowed) = &identity.spec.allowed_namespaces else {
        return false;
    };
    Selector::try_from(allowed.selector.clone())
        .is_ok_and(|selector| selector.matches(namespace.labels()))
}

#[cfg(test)]
mod tests {
    use rstest::rstest;
    use serde_json::{Value, from_value, json};

    use super::*;

    #[rstest]
    #[case::unset(Value::Null, false)]
    #[case::all(json!({"selector": {}}), true)]
    #[case::by_label(json!({"selector": {"matchLabels": {"team": "a"}}}), true)]
    #[case::other_label(json!({"selector": {"matchLabels": {"team": "b"}}}), false)]
    #[case::in_set(
        json!({
            "selector": {"matchExpressions": [{"key": "team", "operator": "In", "values": ["a"]}]},
        }),
        true
    )]
    #[case::invalid(
        json!({"selector": {"matchExpressions": [{"key": "team", "operator": "NotIn"}]}}),
        false
    )]
    fn allows_selected_namespaces(#[case] allowed: Value, #[case] expected: bool) {
        let spec =
            from_value(json!({"secretName": "s", "site": "S", "allowedNamespaces": allowed}))
                .unwrap();
        let namespace = from_value(json!({"metadata": {"labels": {"team": "a"}}})).unwrap();
        assert_eq!(
            is_allowed(&DCSClusterIdentity::new("i", spec), &namespace),
            expected
        );
    }
}
