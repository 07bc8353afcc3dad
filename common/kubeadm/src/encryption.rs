//! Where the API servers of a cluster get their configuration for encryption at rest, as the published DCS provider
//! defines it.

/// Path of the configuration on a control plane machine.
pub const PATH: &str = "/etc/kubernetes/encryption-provider.conf";
/// Key of the configuration in a Secret.
pub const KEY: &str = "encryption-provider.conf";
/// Flag of the API server that names the file.
pub const FLAG: &str = "encryption-provider-config";
/// End of the name of the generated Secret.
pub const SUFFIX: &str = "encryption-provider";

/// Returns the name of the generated Secret of a cluster.
pub fn secret_name(cluster: &str) -> String {
    format!("{cluster}-{SUFFIX}")
}
