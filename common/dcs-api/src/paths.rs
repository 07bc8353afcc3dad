//! The names under which users know the settings of a `DCSCluster`. Rules take them as an argument,
//! so that a message names what the user has written.

/// Where the settings of a cluster's infrastructure stand.
#[derive(Clone, Copy, Debug)]
pub struct Paths {
    /// The address of the API server, with `host`, `port` and `vrid`.
    pub endpoint: &'static str,
    /// Its host, as the message about another field names it.
    pub host: &'static str,
    /// The name of the identity.
    pub identity: &'static str,
    /// The list of failure domains.
    pub failure_domains: &'static str,
    /// The list of addresses for Services.
    pub service_addresses: &'static str,
    /// The settings of volumes.
    pub volumes: &'static str,
}

impl Paths {
    /// The fields of a `DCSCluster`.
    pub const FIELDS: Self = Self {
        endpoint: "spec.controlPlaneLoadBalancer",
        host: "the DCSCluster's controlPlaneLoadBalancer.host",
        identity: "spec.identityRef.name",
        failure_domains: "spec.failureDomains",
        service_addresses: "spec.serviceAddresses",
        volumes: "spec.volumes",
    };

    /// The variables of the class that are copied to these fields.
    pub const VARIABLES: Self = Self {
        endpoint: "spec.topology.variables[controlPlaneEndpoint].value",
        host: "controlPlaneEndpoint.host",
        identity: "spec.topology.variables[identity].value",
        failure_domains: "spec.topology.variables[failureDomains].value",
        service_addresses: "spec.topology.variables[serviceAddresses].value",
        volumes: "spec.topology.variables[volumes].value",
    };
}
