use rstest::rstest;
use serde_json::{Value, json};

use super::{pool::ipv6, *};
use crate::{DCSCluster, DCSClusterTemplate, DCSIpHostnamePool, DCSMachine, DCSMachineTemplate};

fn object<K: serde::de::DeserializeOwned>(kind: &str, spec: &Value) -> K {
    serde_json::from_value(json!({
        "apiVersion": "infrastructure.cluster.x-k8s.io/v1beta1", "kind": kind,
        "metadata": {"name": "x", "namespace": "ns"}, "spec": spec,
    }))
    .unwrap()
}

fn merged(mut base: Value, change: &Value) -> Value {
    fn merge(base: &mut Value, change: &Value) {
        match change {
            Value::Object(fields) if base.is_object() => {
                fields
                    .iter()
                    .for_each(|(name, value)| merge(&mut base[name], value));
            }
            other => *base = other.clone(),
        }
    }
    merge(&mut base, change);
    base
}

fn cluster_of(change: &Value) -> DCSCluster {
    let spec = json!({
        "controlPlaneLoadBalancer": {"type": "external", "host": "10.0.0.100", "port": 6443},
        "credentialSecretRef": {"name": "login"},
        "networkType": "kube-ovn",
        "site": "5A1C0D3E",
    });
    object("DCSCluster", &merged(spec, change))
}

fn template_of(change: &Value) -> DCSMachineTemplate {
    let spec = json!({
        "vmTemplateName": "t",
        "ipHostPoolRef": {"name": "p"},
        "vmConfig": {
            "dcsMachineCpuSpec": {"quantity": 4},
            "dcsMachineMemorySpec": {"quantity": 8192},
            "dcsMachineDiskSpec": [
                {"quantity": 0, "systemVolume": true, "datastoreClusterName": "d"},
                {
                    "quantity": 100,
                    "datastoreClusterName": "d",
                    "path": "/var/lib/kubelet",
                    "format": "xfs",
                },
                {
                    "quantity": 100,
                    "datastoreClusterName": "d",
                    "path": "/var/lib/containerd",
                    "format": "xfs",
                },
            ],
        },
    });
    object(
        "DCSMachineTemplate",
        &json!({"template": {"spec": merged(spec, change)}}),
    )
}

fn entry(ip: &str) -> Value {
    json!({
        "ip": ip,
        "mask": "24",
        "gateway": "10.0.0.1",
        "dns": "10.0.0.2;10.0.0.3",
        "hostname": "h",
        "machineName": "m",
    })
}

fn pool_of(entries: &[Value]) -> DCSIpHostnamePool {
    object("DCSIpHostnamePool", &json!({"pool": entries}))
}

fn fields(result: ValidationResult) -> Vec<String> {
    result
        .err()
        .unwrap_or_default()
        .into_iter()
        .map(|error| error.field)
        .collect()
}

#[rstest]
#[case::valid(json!({}), &[])]
#[case::other_endpoint(
    json!({"controlPlaneEndpoint": {"host": "a", "port": 1}}),
    &["spec.controlPlaneEndpoint"]
)]
#[case::no_secret(json!({"credentialSecretRef": {"name": ""}}), &["spec.credentialSecretRef.name"])]
#[case::network(json!({"networkType": "flannel"}), &["spec.networkType"])]
#[case::internal_name(
    json!({"controlPlaneLoadBalancer": {"type": "internal", "host": "api.local", "vrid": 300}}),
    &["spec.controlPlaneLoadBalancer.vrid", "spec.controlPlaneLoadBalancer.host"]
)]
#[case::url(
    json!({"controlPlaneLoadBalancer": {"host": "https://api.local"}}),
    &["spec.controlPlaneLoadBalancer.host"]
)]
#[case::name(json!({"controlPlaneLoadBalancer": {"host": "api.example.com"}}), &[])]
#[case::other_kind_of_address(json!({"controlPlaneLoadBalancer": {"host": "fd00::1"}}), &[])]
#[case::internal(json!({"controlPlaneLoadBalancer": {"type": "internal", "vrid": 7}}), &[])]
fn validates_cluster_fields(#[case] change: Value, #[case] expected: &[&str]) {
    assert_eq!(fields(cluster(None, &cluster_of(&change))), expected);
}

#[test]
fn rejects_unusable_cluster_name() {
    let mut named = cluster_of(&json!({}));
    named.metadata.name = Some("team.cluster".into());
    assert_eq!(fields(cluster(None, &named)), ["metadata.name"]);
    assert!(
        cluster(Some(&named.clone()), &named).is_ok(),
        "existing clusters can still be updated"
    );
}

fn cluster_template_of(change: &Value) -> DCSClusterTemplate {
    let spec = json!({"controlPlaneLoadBalancer": {"type": "external", "host": "", "port": 6443},
        "credentialSecretRef": {"name": "login"}, "networkType": "kube-ovn"});
    object(
        "DCSClusterTemplate",
        &json!({"template": {"spec": merged(spec, change)}}),
    )
}

#[rstest]
#[case::valid(json!({}), &[])]
#[case::network(json!({"networkType": "flannel"}), &["spec.template.spec.networkType"])]
#[case::no_secret(
    json!({"credentialSecretRef": {"name": ""}}),
    &["spec.template.spec.credentialSecretRef.name"]
)]
#[case::internal(
    json!({"controlPlaneLoadBalancer": {"type": "internal"}}),
    &["spec.template.spec.controlPlaneLoadBalancer.vrid"]
)]
fn validates_cluster_template_fields(#[case] change: Value, #[case] expected: &[&str]) {
    assert_eq!(
        fields(cluster_template(None, &cluster_template_of(&change))),
        expected
    );
}

#[test]
fn rejects_cluster_template_change_except_metadata() {
    let old = cluster_template_of(&json!({}));
    let mut labelled = old.clone();
    labelled.spec.template.metadata =
        serde_json::from_value(json!({"labels": {"a": "b"}})).unwrap();
    assert!(cluster_template(Some(&old), &labelled).is_ok());
    let other = cluster_template_of(&json!({"site": "S"}));
    assert_eq!(
        fields(cluster_template(Some(&old), &other)),
        ["spec.template.spec"]
    );
    assert!(
        cluster_template(None, &other).is_ok(),
        "dry runs may change the spec"
    );
}

#[test]
fn rejects_endpoint_change_when_ready() {
    let mut old = cluster_of(&json!({}));
    let new = cluster_of(&json!({
        "controlPlaneLoadBalancer": {"port": 7443},
        "credentialSecretRef": {"name": "new"},
    }));
    assert!(cluster(Some(&old), &new).is_ok());
    old.status = Some(crate::DCSClusterStatus {
        ready: Some(true),
        ..Default::default()
    });
    assert_eq!(
        fields(cluster(Some(&old), &new)),
        ["spec.controlPlaneLoadBalancer"]
    );
    // Core Cluster API or the provider sets the endpoint.
    let filled = cluster_of(&json!({"controlPlaneEndpoint": {"host": "10.0.0.100", "port": 6443}}));
    assert!(cluster(Some(&old), &filled).is_ok());
}

fn internal(image: Option<&str>) -> DCSCluster {
    cluster_of(
        &json!({"controlPlaneLoadBalancer": {"type": "internal", "vrid": 7, "image": image}}),
    )
}

#[test]
fn allows_other_keepalived_image_when_ready() {
    let mut old = internal(Some("registry.local/keepalived:1"));
    old.status = Some(crate::DCSClusterStatus {
        ready: Some(true),
        ..Default::default()
    });
    assert!(cluster(Some(&old), &internal(Some("registry.local/keepalived:2"))).is_ok());
    assert_eq!(
        fields(cluster(Some(&old), &internal(None))),
        ["spec.controlPlaneLoadBalancer"]
    );
    old.spec = internal(None).spec;
    assert!(cluster(Some(&old), &old).is_ok());
    assert!(
        cluster(Some(&old), &internal(Some("keepalived"))).is_ok(),
        "a takeover needs it"
    );
}

#[test]
fn warns_about_load_balancer_that_needs_other_settings() {
    let mut other_port = internal(Some("keepalived"));
    other_port.spec.control_plane_load_balancer.port = 7443;
    let external = cluster_of(&json!({"controlPlaneLoadBalancer": {"image": "keepalived"}}));
    for (new, expected) in [
        (internal(None), None),
        (internal(Some("keepalived")), None),
        (other_port, Some("port: must also be set")),
        (external, Some("image: is ignored")),
        (cluster_of(&json!({})), None),
    ] {
        let warnings = cluster(None, &new).unwrap();
        assert_eq!(
            warnings.len(),
            usize::from(expected.is_some()),
            "{warnings:?}"
        );
        assert!(
            warnings
                .iter()
                .all(|warning| warning.contains(expected.unwrap_or_default())),
            "{warnings:?}"
        );
    }
    let warns = |image, has_default| {
        missing_image(
            &internal(image).spec.control_plane_load_balancer,
            has_default,
            &crate::Paths::FIELDS,
        )
    };
    assert!(
        warns(None, false).is_some()
            && warns(None, true).is_none()
            && warns(Some("own"), false).is_none()
    );
}

#[rstest]
#[case(Some("fd00::7"), "fd00::1", true)]
#[case(Some("fd00::7/120"), "fe80::1", true)]
#[case(Some("fd00::7/120"), "fd00::1:1", false)]
#[case(Some("fd00::7"), "10.0.0.1", false)]
#[case(None, "fd00::1", false)]
fn requires_reachable_ipv6_gateway(
    #[case] address: Option<&str>,
    #[case] gateway: &str,
    #[case] is_valid: bool,
) {
    let mut errors = Errors::default();
    ipv6(
        address.map(str::to_owned).as_ref(),
        Some(&gateway.to_owned()),
        "spec",
        &mut errors,
    );
    assert_eq!(errors.0.is_empty(), is_valid);
}

#[rstest]
#[case::valid(json!({}), &[])]
#[case::provider_id(json!({"providerID": "dcs://x"}), &["spec.template.spec.providerID"])]
#[case::urn(json!({"vmUrn": "urn:x"}), &["spec.template.spec.vmUrn"])]
#[case::cpu(
    json!({"vmConfig": {"dcsMachineCpuSpec": {"quantity": 0}}}),
    &["spec.template.spec.vmConfig.dcsMachineCpuSpec.quantity"]
)]
#[case::port_groups(
    json!({"vmConfig": {"portGroupName": "a", "portGroupUrn": "b"}}),
    &["spec.template.spec.vmConfig.portGroupUrn"]
)]
#[case::media(json!({"vmConfig": {"cdRomDatastoreName": "a", "cdRomDatastoreClusterName": "b"}}),
    &["spec.template.spec.vmConfig.cdRomDatastoreClusterName"])]
#[case::place(
    json!({"location": {"type": "rack", "name": "a"}}),
    &["spec.template.spec.location.type"]
)]
#[case::resource_folder(
    json!({"resource": {"type": "folder", "name": "a"}}),
    &["spec.template.spec.resource.type"]
)]
#[case::no_system(
    json!({"vmConfig": {"dcsMachineDiskSpec": [{"quantity": 1, "datastoreName": "d"}]}}),
    &["spec.template.spec.vmConfig.dcsMachineDiskSpec"]
)]
#[case::disks(
    json!({
        "vmConfig": {
            "dcsMachineDiskSpec": [
                {
                    "quantity": 0,
                    "systemVolume": true,
                    "datastoreName": "d",
                    "datastoreClusterName": "e",
                },
                {"quantity": 0, "datastoreName": "d"},
                {"quantity": 5},
                {"quantity": 5, "datastoreName": "d", "path": "/a b;rm"},
                {"quantity": 5, "datastoreName": "d", "path": "/a/../b"},
            ],
        },
    }),
    &[
        "spec.template.spec.vmConfig.dcsMachineDiskSpec[0].datastoreClusterName",
        "spec.template.spec.vmConfig.dcsMachineDiskSpec[1].quantity",
        "spec.template.spec.vmConfig.dcsMachineDiskSpec[2]",
        "spec.template.spec.vmConfig.dcsMachineDiskSpec[3].path",
        "spec.template.spec.vmConfig.dcsMachineDiskSpec[4].path",
    ]
)]
fn validates_machine_template_fields(#[case] change: Value, #[case] expected: &[&str]) {
    assert_eq!(fields(template(None, &template_of(&change))), expected);
}

#[test]
fn rejects_invalid_template_label() {
    let mut wrong = template_of(&json!({}));
    wrong.spec.template.metadata = serde_json::from_value(json!({"labels": {"a b": ""}})).unwrap();
    assert_eq!(
        fields(template(None, &wrong)),
        ["spec.template.metadata.labels[a b]"]
    );
}

/// Changes one field of a machine. Only the fields that the provider sets can be changed, and only
/// once.
#[rstest]
#[case::image(json!({"vmTemplateName": "other"}), &["spec.vmTemplateName"])]
#[case::pool(json!({"ipHostPoolRef": {"name": "other"}}), &["spec.ipHostPoolRef"])]
#[case::cpu(json!({"vmConfig": {"dcsMachineCpuSpec": {"quantity": 8}}}), &["spec.vmConfig"])]
#[case::network(json!({"vmConfig": {"portGroupName": "p"}}), &["spec.vmConfig"])]
#[case::place(json!({"location": {"type": "folder", "name": "f"}}), &["spec.location"])]
#[case::cluster(json!({"resource": {"type": "cluster", "name": "c"}}), &["spec.resource"])]
#[case::identity(json!({"providerID": "dcs://x", "vmUrn": "urn:x"}), &[])]
fn rejects_machine_field_change(#[case] change: Value, #[case] expected: &[&str]) {
    let spec = serde_json::to_value(template_of(&json!({})).spec.template.spec).unwrap();
    let old: DCSMachine = object("DCSMachine", &spec);
    let new: DCSMachine = object("DCSMachine", &merged(spec, &change));
    assert_eq!(fields(machine(Some(&old), &new)), expected);
}

/// Changes one field of a cluster whose infrastructure is ready.
#[rstest]
#[case::host(
    json!({"controlPlaneLoadBalancer": {"host": "10.0.0.101"}}),
    &["spec.controlPlaneLoadBalancer"]
)]
#[case::network(json!({"networkType": "other"}), &["spec.networkType", "spec.networkType"])]
#[case::site(json!({"site": "OTHER"}), &["spec.site"])]
#[case::encryption(
    json!({"encryptionProviderConfigRef": {"name": "s"}}),
    &["spec.encryptionProviderConfigRef"]
)]
#[case::credentials(json!({"credentialSecretRef": {"name": "rotated"}}), &[])]
#[case::spread(json!({"controlPlaneHA": {"enabled": true}}), &[])]
fn rejects_field_change_of_ready_cluster(#[case] change: Value, #[case] expected: &[&str]) {
    let mut old = cluster_of(&json!({}));
    old.status = Some(crate::DCSClusterStatus {
        ready: Some(true),
        ..Default::default()
    });
    assert_eq!(fields(cluster(Some(&old), &cluster_of(&change))), expected);
}

/// Changes one field of a persistent disk.
#[test]
fn warns_about_missing_recommended_disk() {
    let warnings = template(
        None,
        &template_of(&json!({"vmConfig": {"dcsMachineDiskSpec":
        [{"quantity": 0, "systemVolume": true, "datastoreName": "d"}]}})),
    );
    assert_eq!(warnings.unwrap().len(), 2);
}

#[test]
fn allows_only_provider_fields_of_machine_to_change() {
    let spec = serde_json::to_value(template_of(&json!({})).spec.template.spec).unwrap();
    let old: DCSMachine = object("DCSMachine", &spec);
    let mut new = old.clone();
    new.spec.provider_id = Some("dcs://x".into());
    new.spec.vm_urn = Some("urn:x".into());
    assert!(machine(Some(&old), &new).is_ok());
    let mut other = new.clone();
    other.spec.provider_id = Some("dcs://y".into());
    other.spec.vm_template_name = "other".into();
    assert_eq!(
        fields(machine(Some(&new), &other)),
        ["spec.vmTemplateName", "spec.providerID"]
    );
}

#[rstest]
#[case::valid(json!({}), &[])]
#[case::ip(json!({"ip": "10.0.0"}), &["spec.pool[0].ip"])]
#[case::dotted_mask(json!({"mask": "255.255.255.0"}), &["spec.pool[0].mask"])]
#[case::gateway(json!({"gateway": "10.0.1.1"}), &["spec.pool[0].gateway"])]
#[case::own_gateway(json!({"ip": "10.0.0.1"}), &["spec.pool[0].ip"])]
#[case::broadcast(json!({"ip": "10.0.0.255"}), &["spec.pool[0].ip"])]
#[case::dns(json!({"dns": "10.0.0.2,10.0.0.3"}), &["spec.pool[0].dns"])]
#[case::hostname(json!({"hostname": "Node_1"}), &["spec.pool[0].hostname"])]
#[case::ipv6(json!({"ipv6": "10.0.0.1"}), &["spec.pool[0].ipv6"])]
#[case::second_nic(
    json!({"additionNic": [{"ip": "10.0.0.77", "mask": "24"}]}),
    &["spec.pool[0].additionNic[0].ip"]
)]
#[case::disk(
    json!({"persistentDisk": [{"slot": 30, "quantityGB": 1, "datastoreName": "d"}]}),
    &["spec.pool[0].persistentDisk[0].slot"]
)]
#[case::provisioning(
    json!({
        "persistentDisk": [{
            "slot": 0,
            "quantityGB": 1,
            "datastoreName": "d",
            "isThin": true,
            "provisioning": "Thin",
        }],
    }),
    &["spec.pool[0].persistentDisk[0].provisioning"]
)]
fn validates_pool_entries(#[case] change: Value, #[case] expected: &[&str]) {
    assert_eq!(
        fields(pool(None, &pool_of(&[merged(entry("10.0.0.7"), &change)]))),
        expected
    );
}

#[test]
fn keeps_a_stored_contradiction_and_warns_of_a_doubtful_one() {
    let old = pool_of(&[entry("10.0.0.1")]);
    let warnings = pool(
        Some(&old),
        &pool_of(&[entry("10.0.0.1"), entry("10.0.0.0")]),
    )
    .unwrap();
    assert!(
        warnings[0].starts_with("spec.pool[1].ip: 10.0.0.0 is the network address"),
        "{warnings:?}"
    );
    assert!(
        warnings[1].starts_with("spec.pool[1].hostname: h is also spec.pool[0].hostname"),
        "{warnings:?}"
    );
}

#[test]
fn rejects_duplicate_address_in_pool() {
    assert_eq!(
        fields(pool(
            None,
            &pool_of(&[entry("10.0.0.7"), entry("10.0.0.7")])
        )),
        ["spec.pool[1].ip"]
    );
}

/// Updates objects of each kind that have an invalid value, without changing that value.
#[test]
fn ignores_invalid_fields_that_did_not_change() {
    let old = pool_of(&[
        merged(entry("10.0.0.7"), &json!({"machineName": "Node.1"})),
        entry("10.0.0.8"),
    ]);
    let grown = pool_of(&[
        entry("10.0.0.6"),
        entry("10.0.0.8"),
        merged(entry("10.0.0.7"), &json!({"machineName": "Node.1"})),
    ]);
    assert_eq!(fields(pool(None, &grown)), ["spec.pool[2].machineName"]);
    assert!(pool(Some(&old), &grown).is_ok());
    let renamed = pool_of(&[
        merged(entry("10.0.0.7"), &json!({"machineName": "Node.2"})),
        entry("10.0.0.8"),
    ]);
    assert_eq!(
        fields(pool(Some(&old), &renamed)),
        ["spec.pool[0].machineName"]
    );

    let old = cluster_of(&json!({"networkType": "other"}));
    let spread = cluster_of(&json!({"networkType": "other", "controlPlaneHA": {"enabled": true}}));
    assert!(cluster(Some(&old), &spread).is_ok());
    let old = template_of(&json!({"location": {"type": "rack", "name": "a"}}));
    let larger = template_of(&json!({
        "location": {"type": "rack", "name": "a"},
        "vmConfig": {"dcsMachineCpuSpec": {"quantity": 8}},
    }));
    assert!(template(Some(&old), &larger).is_ok());
    let spec = |id: Option<&str>| json!({"vmTemplateName": "t", "ipHostPoolRef": {"name": "p"}, "providerID": id});
    let old: DCSMachine = object("DCSMachine", &spec(None));
    let new: DCSMachine = object("DCSMachine", &spec(Some("dcs://x")));
    assert!(machine(Some(&old), &new).is_ok(), "it has no vmConfig");
}

#[test]
fn rejects_growth_of_pool_too_large_for_annotations() {
    let with = |count: u8| {
        let disks: Vec<_> = (0..20)
            .map(|slot| json!({"slot": slot, "quantityGB": 1, "datastoreName": "d"}))
            .collect();
        let entries = (2..count + 2).map(|host| {
            merged(
                entry(&format!("10.0.0.{host}")),
                &json!({"persistentDisk": disks}),
            )
        });
        pool_of(&entries.collect::<Vec<_>>())
    };
    assert!(pool(None, &with(30)).is_ok());
    assert_eq!(fields(pool(None, &with(40))), ["spec.pool"]);
    assert_eq!(fields(pool(Some(&with(40)), &with(41))), ["spec.pool"]);
    assert!(pool(Some(&with(41)), &with(40)).is_ok());
}
