//! The management cluster of an environment.

pub mod add_ons;

use std::{fs, path::Path};

use anyhow::Result;
use local_cluster::{
    management::Settings,
    process::{Programs, path_flag},
};
pub use local_cluster::{
    management::{CERT_MANAGER, Management, client},
    pki::Pki,
};

use crate::network::Network;

/// Logs the metadata of requests from managers, to count them. Other requests are not logged, which
/// saves CPU time.
const AUDIT_POLICY: &str = "\
apiVersion: audit.k8s.io/v1
kind: Policy
omitStages: [RequestReceived, ResponseStarted]
omitManagedFields: true
rules:
- level: None
  userGroups: [system:serviceaccounts:kube-system]
- level: Metadata
  userGroups: [system:serviceaccounts]
- level: None
";

/// Starts a cluster that logs the requests of managers. Its data need not survive a power cut.
pub async fn start(
    toolchain: &Path,
    dir: &Path,
    logs: &Path,
    network: &Network,
) -> Result<Management> {
    let policy = dir.join("audit-policy.yaml");
    fs::write(&policy, AUDIT_POLICY)?;
    let settings = Settings {
        programs: Programs::new(toolchain),
        dir: dir.to_owned(),
        logs: logs.to_owned(),
        ports: network.management,
        etcd_arguments: vec!["--unsafe-no-fsync".to_owned()],
        api_server_arguments: vec![
            path_flag("audit-policy-file", policy),
            path_flag("audit-log-path", logs.join("audit.log")),
            // A rotation at 100 MB would break those that read the log continuously.
            "--audit-log-maxsize=100000".to_owned(),
        ],
    };
    Management::start(settings).await
}
