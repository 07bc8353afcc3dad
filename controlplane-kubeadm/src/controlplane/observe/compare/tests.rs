use cluster_api::{
    crd::samples::documents,
    labels::{CLONED_FROM_GROUP_KIND, CLONED_FROM_NAME},
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kubeadm::api::{
    conversion::{convert, samples::field_strategy},
    defaulting::previous_defaults,
    spec::{ApiServer, Arg, ImageMeta},
};
use proptest::{prelude::*, test_runner::RngSeed};
use rstest::rstest;
use serde_json::json;

use super::{
    super::super::{desired_state::tests::sample_desired_state, objects},
    *,
};

fn now() -> Timestamp {
    "2026-01-01T12:00:00Z".parse().unwrap()
}

/// Compares a Machine whose KubeadmConfig has this spec.
fn rollout_reasons(
    desired: &DesiredState,
    machine: &Machine,
    spec: Option<&KubeadmConfigSpec>,
    infrastructure: Option<&ObjectMeta>,
    now: Timestamp,
) -> Vec<String> {
    let config = spec.map(|spec| {
        let mut config = objects::kubeadm_config(desired, "m", KubeadmCommand::Join);
        config.spec.0 = spec.clone();
        config
    });
    let differs = spec.is_some_and(|spec| !config_matches(desired, spec));
    super::rollout_reasons(
        desired,
        machine,
        config.as_ref(),
        differs,
        infrastructure,
        now,
    )
}

fn machine() -> Machine {
    let mut machine = Machine::default();
    machine.spec.version = "v1.34.5-3".to_owned();
    machine.metadata.creation_timestamp = Some(Time("2026-01-01T00:00:00Z".parse().unwrap()));
    machine
}

#[rstest]
#[case(KubeadmCommand::Init)]
#[case(KubeadmCommand::Join)]
fn keeps_machines_created_from_the_current_spec(#[case] command: KubeadmCommand) {
    let desired = sample_desired_state();
    let config = objects::kubeadm_config(&desired, "m", command).spec.0;
    assert_eq!(
        rollout_reasons(&desired, &machine(), Some(&config), None, now()),
        Vec::<String>::new()
    );
}

#[test]
fn ignores_defaults_and_fields_that_change_in_place() {
    let mut desired = sample_desired_state();
    let mut config = kubeadm_config_spec(&desired, KubeadmCommand::Join);
    let join = config.join_configuration.as_mut().unwrap();
    join.discovery = Some(Discovery::default());
    join.node_registration.as_mut().unwrap().image_pull_policy =
        Some(ImagePullPolicy::IfNotPresent);
    config.format = Some(Format::CloudConfig);
    config
        .cluster_configuration
        .as_mut()
        .unwrap()
        .control_plane_endpoint = "10.0.0.1:6443".to_owned();
    let cluster = desired.config.cluster_configuration.as_mut().unwrap();
    cluster.dns = Some(ImageMeta {
        image_tag: "v1.12.1".to_owned(),
        ..ImageMeta::default()
    });
    cluster.api_server = Some(ApiServer::default());
    assert!(rollout_reasons(&desired, &machine(), Some(&config), None, now()).is_empty());
}

#[rstest]
#[case(KubeadmCommand::Init)]
#[case(KubeadmCommand::Join)]
fn keeps_machines_when_the_validity_of_authorities_changes(#[case] command: KubeadmCommand) {
    let mut desired = sample_desired_state();
    for days in [Some(365), Some(3650), None] {
        let config = kubeadm_config_spec(&desired, command);
        desired
            .config
            .cluster_configuration
            .as_mut()
            .unwrap()
            .ca_certificate_validity_period_days = days;
        assert!(config_matches(&desired, &config), "{days:?}");
    }
}

#[test]
fn recognizes_a_join_configuration_without_control_plane() {
    let desired = sample_desired_state();
    let mut config = kubeadm_config_spec(&desired, KubeadmCommand::Join);
    config.join_configuration.as_mut().unwrap().control_plane = None;
    assert!(rollout_reasons(&desired, &machine(), Some(&config), None, now()).is_empty());
}

#[test]
fn reports_all_differences_in_order() {
    let mut desired = sample_desired_state();
    let config = kubeadm_config_spec(&desired, KubeadmCommand::Join);
    let mut old = machine();
    old.spec.version = "v1.34.5".to_owned();
    old.spec.infrastructure_ref.kind = "DCSMachine".to_owned();
    let status = old.status.get_or_insert_default();
    status.certificates_expiry_date = Some(Time("2026-01-05T00:00:00Z".parse().unwrap()));
    desired.rollout_before_days = Some(7);
    desired.rollout_after = Some("2026-01-01T06:00:00Z".parse().unwrap());
    let arg = Arg {
        name: "audit-log-maxage".to_owned(),
        value: "30".to_owned(),
    };
    desired
        .config
        .cluster_configuration
        .as_mut()
        .unwrap()
        .api_server = Some(ApiServer {
        extra_args: vec![arg],
        ..ApiServer::default()
    });
    let cloned = |name: &str| ObjectMeta {
        annotations: Some(
            [
                (CLONED_FROM_NAME.to_owned(), name.to_owned()),
                (
                    CLONED_FROM_GROUP_KIND.to_owned(),
                    desired.template_group_kind(),
                ),
            ]
            .into(),
        ),
        ..ObjectMeta::default()
    };
    let reasons = rollout_reasons(
        &desired,
        &old,
        Some(&config),
        Some(&cloned("masters-old")),
        now(),
    );
    assert_eq!(
        reasons,
        [
            "Certificates will expire soon, rolloutBefore expired",
            "KubeadmControlPlane spec.rollout.after expired",
            "Version v1.34.5, v1.34.5-3 required",
            "KubeadmConfig is not up-to-date",
            "DCSMachine is not up-to-date",
        ]
    );
    assert_eq!(
        rollout_reasons(&desired, &old, None, Some(&cloned("masters")), now()).len(),
        3
    );
}

#[test]
fn distinguishes_empty_taints_from_unset_taints() {
    let desired = sample_desired_state();
    let mut config = kubeadm_config_spec(&desired, KubeadmCommand::Join);
    config
        .join_configuration
        .as_mut()
        .unwrap()
        .node_registration
        .as_mut()
        .unwrap()
        .taints = Some(Vec::new());
    assert_eq!(
        rollout_reasons(&desired, &machine(), Some(&config), None, now()).len(),
        1
    );
}

#[test]
fn sets_the_control_plane_endpoint_of_the_first_machine() {
    let endpoint = |desired: &DesiredState, command| {
        let cluster = objects::kubeadm_config(desired, "m", command)
            .spec
            .0
            .cluster_configuration;
        cluster
            .map(|cluster| cluster.control_plane_endpoint)
            .unwrap_or_default()
    };
    let mut desired = sample_desired_state();
    assert_eq!(endpoint(&desired, KubeadmCommand::Init), "10.0.0.1:6443");
    assert_eq!(
        endpoint(&desired, KubeadmCommand::Join),
        "",
        "only the first machine's is read"
    );
    desired
        .config
        .cluster_configuration
        .as_mut()
        .unwrap()
        .control_plane_endpoint = "api.example.com:443".to_owned();
    assert_eq!(
        endpoint(&desired, KubeadmCommand::Init),
        "api.example.com:443",
        "a configured endpoint is kept"
    );
}

/// Returns a control plane whose v1beta1 `kubeadmConfigSpec` was converted to the current version.
fn desired_from_v1beta1(spec: &Value) -> DesiredState {
    let control_plane = json!({
        "apiVersion": "controlplane.cluster.x-k8s.io/v1beta1",
        "kind": "KubeadmControlPlane",
        "metadata": {},
        "spec": {"kubeadmConfigSpec": spec},
    });
    let control_plane = crate::api::conversion::convert(
        control_plane,
        "controlplane.cluster.x-k8s.io/v1beta2",
        None,
    )
    .unwrap();
    let config = control_plane["spec"]
        .get("kubeadmConfigSpec")
        .cloned()
        .unwrap_or_else(|| json!({}));
    DesiredState {
        config: serde_json::from_value(config).unwrap(),
        ..sample_desired_state()
    }
}

/// Returns the configuration that Cluster API up to 1.10 stored for a control plane Machine,
/// converted to the current version.
fn stored_as_v1beta1(
    spec: &Value,
    command: KubeadmCommand,
    has_control_plane: bool,
) -> KubeadmConfigSpec {
    let mut spec = spec.clone();
    let (kept, emptied) = match command {
        KubeadmCommand::Init => ("initConfiguration", "joinConfiguration"),
        KubeadmCommand::Join => ("joinConfiguration", "initConfiguration"),
    };
    spec.as_object_mut().unwrap().remove(emptied);
    let section = &mut spec[kept];
    if section["nodeRegistration"]["imagePullPolicy"].is_null() {
        section["nodeRegistration"]["imagePullPolicy"] = json!("IfNotPresent");
    }
    if command == KubeadmCommand::Join {
        let token =
            json!({"token": "abcdef.0123456789abcdef", "apiServerEndpoint": "10.0.0.1:6443"});
        section["discovery"]["bootstrapToken"] = token;
        if has_control_plane && section["controlPlane"].is_null() {
            section["controlPlane"] = json!({"localAPIEndpoint": {}});
        }
    }
    let cluster = &mut spec["clusterConfiguration"];
    cluster["clusterName"] = json!("c");
    cluster["controlPlaneEndpoint"] = json!("10.0.0.1:6443");
    cluster["kubernetesVersion"] = json!("v1.34.5");
    cluster["networking"] = json!({"podSubnet": "10.1.0.0/16"});
    let config = json!({
        "apiVersion": "bootstrap.cluster.x-k8s.io/v1beta1",
        "kind": "KubeadmConfig",
        "metadata": {},
        "spec": spec,
    });
    let config = convert(config, "bootstrap.cluster.x-k8s.io/v1beta2").unwrap();
    serde_json::from_value(config["spec"].clone()).unwrap()
}

#[rstest]
#[case::first_machine(KubeadmCommand::Init)]
#[case::joined_machine(KubeadmCommand::Join)]
fn keeps_machines_of_old_releases_with_a_timeout_for_the_control_plane(
    #[case] command: KubeadmCommand,
) {
    let node = json!({"kubeletExtraArgs": {"v": "2"}});
    let spec = json!({
        "clusterConfiguration": {
            "apiServer": {"timeoutForControlPlane": "6m0s", "certSANs": ["api"]},
        },
        "initConfiguration": {"nodeRegistration": node},
        "joinConfiguration": {"nodeRegistration": node},
    });
    let config = stored_as_v1beta1(&spec, command, true);
    let both = (
        config.init_configuration.is_some(),
        config.join_configuration.is_some(),
    );
    assert_eq!(
        both,
        (true, true),
        "the conversion puts the timeout into both sections"
    );
    assert_eq!(
        rollout_reasons(
            &desired_from_v1beta1(&spec),
            &machine(),
            Some(&config),
            None,
            now()
        ),
        Vec::<String>::new()
    );
    let mut changed = spec;
    for section in ["initConfiguration", "joinConfiguration"] {
        changed[section]["nodeRegistration"]["kubeletExtraArgs"]["v"] = json!("3");
    }
    assert_eq!(
        rollout_reasons(
            &desired_from_v1beta1(&changed),
            &machine(),
            Some(&config),
            None,
            now()
        )
        .len(),
        1
    );
}

/// Generates any `kubeadmConfigSpec` that the schema of a version allows; 0 is v1beta1.
fn any_spec(version: usize) -> BoxedStrategy<Value> {
    let definitions = crate::api::crds::definitions();
    let schema = &definitions[0]["spec"]["versions"][version]["schema"]["openAPIV3Schema"];
    documents(
        &schema["properties"]["spec"]["properties"]["kubeadmConfigSpec"],
        field_strategy,
    )
}

fn any_command() -> impl Strategy<Value = KubeadmCommand> {
    prop::sample::select(vec![KubeadmCommand::Init, KubeadmCommand::Join])
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 300,
        rng_seed: RngSeed::Fixed(1),
        ..ProptestConfig::default()
    })]

    #[test]
    fn keeps_machines_of_old_releases_whatever_is_configured(
        spec in any_spec(0), command in any_command(), has_control_plane: bool,
    ) {
        let config = stored_as_v1beta1(&spec, command, has_control_plane);
        let desired = desired_from_v1beta1(&spec);
        let reasons = rollout_reasons(&desired, &machine(), Some(&config), None, now());
        prop_assert_eq!(reasons, Vec::<String>::new());
    }

    #[test]
    fn keeps_machines_whose_configuration_got_defaults(
        spec in any_spec(1),
        command in any_command()
    ) {
        let desired = DesiredState { config: serde_json::from_value(spec).unwrap(), ..sample_desired_state() };
        let mut config = serde_json::to_value(kubeadm_config_spec(&desired, command)).unwrap();
        previous_defaults(&mut config);
        let config = serde_json::from_value(config).unwrap();
        prop_assert_eq!(
            rollout_reasons(&desired, &machine(), Some(&config), None, now()),
            Vec::<String>::new()
        );
    }
}

#[rstest]
fn replaces_a_machine_only_if_a_file_becomes_deferred(#[values(false, true)] defer: bool) {
    let mut desired = sample_desired_state();
    desired.config.files = serde_json::from_value(json!([{"path": "/a"}])).unwrap();
    let config = kubeadm_config_spec(&desired, KubeadmCommand::Join);
    desired.config.files[0].defer = Some(defer);
    assert_eq!(config_matches(&desired, &config), !defer);
}

#[rstest]
#[case(json!(["addon/kube-proxy", "addon/coredns"]), json!([]), true)]
#[case(json!(["addon", "preflight"]), json!(["preflight"]), true)]
#[case(json!(["addon"]), json!(["addon"]), true)]
#[case(json!(["preflight"]), json!([]), false)]
fn asks_no_extension_to_change_skipped_add_ons(
    #[case] init: Value,
    #[case] join: Value,
    #[case] is_equal: bool,
) {
    let config = json!({
        "initConfiguration": {"skipPhases": init},
        "joinConfiguration": {"skipPhases": join},
    });
    let mut desired = sample_desired_state();
    desired.config = serde_json::from_value(config).unwrap();
    let first = kubeadm_config_spec(&desired, KubeadmCommand::Init);
    let (current, required) = comparable_configs(&desired, &first);
    assert_eq!(current == required, is_equal);
}
