//! Checks of `doctor` on small clusters.

use std::collections::BTreeMap;

use base64::{Engine, engine::general_purpose::STANDARD};
use crypto::pki::{EncryptionAlgorithm, generate_ca};
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::Secret;
use kubectl_basalt::{
    cause::Explainer,
    cluster::MACHINE_RECORD,
    doctor::{
        Diagnosis, Facts, Level,
        etcd::{Members, clusters_with_members},
        secrets::{Stored, to_read},
        sites::Sites,
    },
    object::{ListError, Objects},
    orphans,
    overview::{self, Overview},
    registry::Registry,
};
use serde_json::{Value, json};

const NOW: &str = "2026-02-01T00:00:00Z";
const BACKUP: &str = "operations.cluster.x-k8s.io/last-backup";

pub fn objects(change: impl Fn(&mut Vec<Value>)) -> Objects {
    let reference = |kind: &str| json!({"kind": kind, "name": "c"});
    let object = |kind: &str, spec: Value, conditions: Value| {
        let labels =
            json!({"cluster.x-k8s.io/cluster-name": "c", "cluster.x-k8s.io/control-plane": ""});
        json!({
            "apiVersion": "a/v1",
            "kind": kind,
            "metadata": {
                "name": "c",
                "namespace": "n",
                "labels": labels,
                "creationTimestamp": "2026-01-01T00:00:00Z",
                "managedFields": [{"apiVersion": "cluster.x-k8s.io/v1beta2"}],
            },
            "spec": spec,
            "status": {"conditions": conditions},
        })
    };
    let is_true = |type_: &str| {
        json!([{
            "type": type_,
            "status": "True",
            "lastTransitionTime": "2026-01-01T00:05:00Z",
        }])
    };
    let refers = json!({"spec": {"infrastructureRef": reference("DCSMachineTemplate")}});
    let mut all = vec![
        object(
            "Cluster",
            json!({
                "controlPlaneRef": reference("KubeadmControlPlane"),
                "infrastructureRef": reference("DCSCluster"),
            }),
            is_true("ControlPlaneInitialized"),
        ),
        object(
            "DCSCluster",
            json!({"credentialSecretRef": {"name": "login"}}),
            is_true("CredentialsValid"),
        ),
        object(
            "KubeadmControlPlane",
            json!({"replicas": 1, "machineTemplate": refers}),
            json!([]),
        ),
        object(
            "Machine",
            json!({"infrastructureRef": reference("DCSMachine")}),
            json!([]),
        ),
        object("DCSMachine", json!({}), is_true("GuestBooted")),
        object(
            "DCSMachineTemplate",
            json!({"template": {"spec": {"ipHostPoolRef": {"name": "c"}}}}),
            json!([]),
        ),
        object("DCSIpHostnamePool", json!({"pool": [{}, {}]}), json!([])),
        object("MachineHealthCheck", json!({"clusterName": "c"}), json!([])),
    ];
    all.extend(installation());
    all[3]["status"]["certificatesExpiryDate"] = "2027-01-01T00:00:00Z".into();
    all.push(json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "kube-system"}}));
    all[0]["metadata"]["annotations"][BACKUP] = "2026-01-31T03:00:00+01:00".into();
    set_images(&mut all, "v1.14.2", "v1.14.2");
    change(&mut all);
    Objects::new(
        all.into_iter()
            .map(|object| serde_json::from_value(object).unwrap())
            .collect(),
    )
}

fn set_images(all: &mut [Value], manager: &str, adapter: &str) {
    let container = |name: &str, tag: &str| {
        json!({
            "name": name,
            "image": format!("registry.invalid/{name}:{tag}"),
            "args": ["--feature-gates=MachinePool=true,ClusterTopology=true"],
        })
    };
    all[8]["spec"]["template"]["spec"]["containers"] =
        json!([container("manager", manager), container("adapter", adapter)]);
}

/// Returns the objects of an installed provider.
fn installation() -> [Value; 5] {
    let ca = generate_ca(
        "webhooks",
        EncryptionAlgorithm::EcdsaP256,
        90,
        NOW.parse().unwrap(),
    )
    .unwrap();
    let client = json!({
        "service": {"namespace": "p", "name": "s"},
        "caBundle": STANDARD.encode(ca.certificate.as_bytes()),
    });
    let object = |kind: &str, name: &str, fields: Value| {
        let labels =
            json!({"cluster.x-k8s.io/provider": "cluster-api", "kubernetes.io/service-name": "s"});
        let fields_of_managers = json!([{"time": "2026-01-31T23:59:58Z"}]);
        let metadata = json!({
            "name": name,
            "namespace": "p",
            "labels": labels,
            "managedFields": fields_of_managers,
        });
        let mut object = json!({"apiVersion": "a/v1", "kind": kind, "metadata": metadata});
        object
            .as_object_mut()
            .unwrap()
            .extend(fields.as_object().unwrap().clone());
        object
    };
    let versions =
        json!([{"name": "v1alpha1"}, {"name": "v1beta1", "storage": true, "served": true}]);
    [
        object(
            "Deployment",
            "manager",
            json!({"spec": {"replicas": 1}, "status": {"readyReplicas": 1}}),
        ),
        object(
            "ValidatingWebhookConfiguration",
            "v",
            json!({"webhooks": [{"clientConfig": client}]}),
        ),
        object(
            "CustomResourceDefinition",
            "pools",
            json!({
                "spec": {"versions": versions, "conversion": {"webhook": {"clientConfig": client}}},
                "status": {"storedVersions": ["v1beta1"]},
            }),
        ),
        object(
            "EndpointSlice",
            "s-x",
            json!({"endpoints": [{"conditions": {"ready": true}}]}),
        ),
        object(
            "Lease",
            "leader",
            json!({
                "spec": {"holderIdentity": "manager-7d_1f", "renewTime": "2026-01-31T23:59:58.5Z"},
            }),
        ),
    ]
}

/// Returns the facts of a run with all options that found nothing.
pub fn facts() -> Facts {
    let secrets = to_read(&objects(|_| {})).into_keys();
    Facts {
        now: NOW.parse().unwrap(),
        clock_difference: Some(SignedDuration::ZERO),
        missing_rights: Some(BTreeMap::new()),
        secrets: Some(Stored(
            secrets.map(|name| (name, Secret::default())).collect(),
        )),
        add_ons: BTreeMap::new(),
        sites: Some(Sites {
            orphans: Some(orphans::Report::default()),
            ..Sites::default()
        }),
        members: Some(BTreeMap::new()),
        pod_networks: Some(BTreeMap::new()),
        list_errors: Vec::new(),
        missing_details: Vec::new(),
        unreadable: Vec::new(),
    }
}

fn problems(objects: &Objects) -> Vec<(&'static str, Level, String)> {
    problems_with(objects, &facts())
}

fn levels(found: &[(&'static str, Level, String)]) -> Vec<(&'static str, Level)> {
    found.iter().map(|(id, level, _)| (*id, *level)).collect()
}

/// Returns the checks that found something.
pub fn problems_with(objects: &Objects, facts: &Facts) -> Vec<(&'static str, Level, String)> {
    let diagnosis = Diagnosis::new(objects, facts);
    let found = diagnosis
        .checks
        .into_iter()
        .filter(|check| check.level != Level::Ok);
    found
        .map(|check| (check.id, check.level, check.message))
        .collect()
}

#[test]
fn healthy_clusters_have_no_problems() {
    assert_eq!(problems(&objects(|_| {})), []);
    let with_other_pool = objects(|all| {
        all[5]["spec"]["template"]["spec"]["ipHostPoolRef"]["kind"] = "InClusterIPPool".into();
        all[6]["spec"]["pool"] = json!([]);
    });
    assert_eq!(
        problems(&with_other_pool),
        [],
        "the machines use a pool of the same name, but of another kind"
    );
}

fn expiring(message: &str) -> Value {
    json!({"type": "CertificatesExpiring", "status": "True", "message": message})
}

/// The check, level and part of the message that each change of sound objects causes.
const PROBLEMS: [(&str, Level, &str, fn(&mut [Value])); 33] = [
    (
        "leases",
        Level::Skipped,
        "no Pod of Deployment p/manager",
        |all| all[12]["spec"] = json!({}),
    ),
    ("versions", Level::Warning, "is 1.15, but", |all| {
        set_images(all, "v1.15.0", "v1.15.0");
    }),
    ("versions", Level::Failure, "is 1.10, but", |all| {
        set_images(all, "v1.10.4", "v1.10.4");
    }),
    (
        "versions",
        Level::Warning,
        "and the adapter v1.14.1",
        |all| set_images(all, "v1.14.2", "v1.14.1"),
    ),
    (
        "contract",
        Level::Warning,
        "only the contract v1beta1",
        |all| {
            all[10]["metadata"]["labels"]["cluster.x-k8s.io/v1beta1"] = "v1beta1".into();
        },
    ),
    (
        "contract",
        Level::Failure,
        "does not serve v1alpha1",
        |all| {
            all[10]["metadata"]["labels"]["cluster.x-k8s.io/v1beta2"] = "v1alpha1".into();
        },
    ),
    ("contract", Level::Failure, "lacks the label", |all| {
        all[10]["spec"]["names"]["kind"] = "DCSMachine".into();
    }),
    ("backup", Level::Warning, "is 4 days old", |all| {
        all[0]["metadata"]["annotations"][BACKUP] = "2026-01-28 00:00:00+00:00".into();
    }),
    ("backup", Level::Warning, "must be a time", |all| {
        all[0]["metadata"]["annotations"][BACKUP] = "today".into();
    }),
    ("backup", Level::Warning, "lacks these Machines", |all| {
        all[3]["metadata"]["creationTimestamp"] = NOW.into();
    }),
    ("core-version", Level::Warning, "Cluster n/c", |all| {
        all[0]["metadata"]["managedFields"][0]["apiVersion"] = "cluster.x-k8s.io/v1beta1".into();
    }),
    ("paused", Level::Warning, "n/c", |all| {
        all[0]["spec"]["paused"] = true.into();
    }),
    ("credentials", Level::Failure, "locked", |all| {
        all[1]["status"]["conditions"][0] =
            json!({"type": "CredentialsValid", "status": "False", "message": "locked"});
    }),
    (
        "pool-size",
        Level::Warning,
        "a rollout cannot start",
        |all| all[6]["spec"]["pool"] = json!([{}]),
    ),
    ("pool-size", Level::Warning, "do not get the data", |all| {
        all[6]["spec"]["pool"] = json!([{"persistentDisk": [{"slot": 0}]}]);
    }),
    ("pool-size", Level::Failure, "add entries", |all| {
        all[6]["spec"]["pool"] = json!([]);
    }),
    ("templates", Level::Failure, "no folder", |all| {
        let template = all
            .iter_mut()
            .find(|object| object["kind"] == "DCSMachineTemplate")
            .unwrap();
        template["status"]["conditions"] =
            json!([{"type": "CanCreateMachine", "status": "False", "message": "no folder"}]);
    }),
    ("topology", Level::Warning, "CLUSTER_TOPOLOGY", |all| {
        all[8]["spec"]["template"]["spec"]["containers"][1]["args"][0] =
            json!("--feature-gates=ClusterTopology=false");
    }),
    ("add-ons", Level::Warning, "installs flannel", |all| {
        all[0]["metadata"]["labels"]["infrastructure.cluster.x-k8s.io/network-plugin"] =
            json!("flannel");
    }),
    (
        "outdated",
        Level::Warning,
        "restart kubeadmcontrolplane/c",
        |all| {
            all[4]["metadata"]["annotations"]["cluster.x-k8s.io/cloned-from-name"] = json!("c");
        },
    ),
    ("placement", Level::Warning, "controlPlaneHA", |all| {
        all[2]["spec"]["replicas"] = 3.into();
        all[6]["spec"]["pool"] = json!([{}, {}, {}, {}]);
    }),
    (
        "startup-timeout",
        Level::Warning,
        "within 120 s, but they took up to 300 s",
        |all| {
            all[7]["spec"]["checks"] = json!({"nodeStartupTimeoutSeconds": 120});
        },
    ),
    (
        "certificates",
        Level::Warning,
        "expire on 2026-02-10",
        |all| {
            all[3]["status"]["certificatesExpiryDate"] = "2026-02-10T00:00:00Z".into();
        },
    ),
    (
        "certificates",
        Level::Skipped,
        "no control plane Machine reports",
        |all| all[3]["status"] = json!({}),
    ),
    (
        "certificates",
        Level::Failure,
        "2026-01-30: renew it; b",
        |all| {
            all[2]["status"]["conditions"] =
                json!([expiring("* a expires on 2026-01-30: renew it\n* b")]);
        },
    ),
    ("site-ca", Level::Warning, "n/c: it expires", |all| {
        all[1]["status"]["conditions"]
            .as_array_mut()
            .unwrap()
            .push(expiring("it expires on 2026-03-01: renew it"));
    }),
    ("providers", Level::Failure, "p/manager has 0 of 1", |all| {
        all[8]["status"] = json!({});
    }),
    (
        "leases",
        Level::Failure,
        "p/manager has not renewed its Lease leader for 3600 s",
        |all| {
            all[12]["metadata"]["managedFields"][0]["time"] = "2026-01-31T23:00:00Z".into();
            all[12]["spec"]["renewTime"] = "2026-01-31T23:00:00Z".into();
        },
    ),
    (
        "clocks",
        Level::Warning,
        "Pod p/manager-7d is 118 s behind",
        |all| {
            all[12]["spec"]["renewTime"] = "2026-01-31T23:58:00Z".into();
        },
    ),
    (
        "webhooks",
        Level::Failure,
        "Service p/s has no ready endpoint",
        |all| {
            all[11]["endpoints"][0]["conditions"]["ready"] = false.into();
        },
    ),
    (
        "webhooks",
        Level::Failure,
        "ValidatingWebhookConfiguration v has no valid caBundle",
        |all| {
            all[9]["webhooks"][0]["clientConfig"]["caBundle"] = Value::Null;
        },
    ),
    (
        "stored-versions",
        Level::Warning,
        "pools still has objects in v1alpha1",
        |all| {
            all[10]["status"]["storedVersions"] = json!(["v1alpha1", "v1beta1"]);
        },
    ),
    ("datastores", Level::Warning, "5 GiB free", |all| {
        let event =
            json!({"reason": "DatastoreAlmostFull", "message": "datastore ssd: 5 GiB free"});
        all[7] = json!({"apiVersion": "v1", "kind": "Event", "metadata": {"name": "e"}});
        all[7]
            .as_object_mut()
            .unwrap()
            .extend(event.as_object().unwrap().clone());
    }),
];

#[test]
fn finds_each_problem() {
    for (id, level, text, change) in PROBLEMS {
        let found = problems(&objects(|all| change(all)));
        assert_eq!(levels(&found), [(id, level)], "{found:?}");
        assert!(found[0].2.contains(text), "{found:?}");
    }
}

#[test]
fn warns_before_the_authority_of_webhooks_expires() {
    let objects = objects(|_| {});
    let checks = |days: i64| {
        let now = NOW.parse::<Timestamp>().unwrap() + SignedDuration::from_hours(24 * days);
        let checks = Diagnosis::new(&objects, &Facts { now, ..facts() })
            .checks
            .into_iter();
        checks
            .filter(|check| check.id == "webhooks")
            .map(|check| check.level)
            .collect::<Vec<_>>()
    };
    assert_eq!(
        (checks(70), checks(80)),
        (vec![Level::Ok], vec![Level::Warning; 2])
    );
    assert_eq!(checks(91), [Level::Failure; 2]);
}

/// The control plane provider refuses the same upgrades.
#[test]
fn has_the_limit_of_the_control_plane_provider_for_etcd() {
    let found = |tag: String| {
        let etcd = json!({"clusterConfiguration": {"etcd": {"local": {"imageTag": tag}}}});
        problems(&objects(|all| {
            all[2]["spec"]["kubeadmConfigSpec"] = etcd.clone();
        }))
    };
    for requirement in cluster_api::etcd::REQUIREMENTS {
        let (major, minor, patch) = requirement.oldest;
        assert_eq!(found(format!("v{major}.{minor}.{patch}-251117")), []);
        let old = found(format!("{major}.{minor}.{}-0", patch - 1));
        assert_eq!((old.len(), old[0].0, old[0].1), (1, "etcd", Level::Warning));
        assert!(
            old[0].2.contains("set clusterConfiguration.etcd"),
            "{old:?}"
        );
    }
}

#[test]
fn checks_are_skipped_if_their_objects_cannot_be_read() {
    let list_errors = ["dcsclusters", "leases"].map(|resource| ListError {
        resource: resource.to_owned(),
        message: "forbidden".to_owned(),
    });
    let diagnosis = Diagnosis::new(
        &Objects::new(Vec::new()),
        &Facts {
            list_errors: list_errors.into(),
            ..facts()
        },
    );
    for id in ["leases", "credentials", "placement"] {
        let check = diagnosis
            .checks
            .iter()
            .find(|check| check.id == id)
            .unwrap();
        assert_eq!(
            (check.level, check.message.ends_with("cannot be read")),
            (Level::Skipped, true),
            "{id}"
        );
    }
    assert_eq!(diagnosis.exit_code(), 2);
}

#[test]
fn lists_secrets_of_initialized_clusters() {
    let names = |objects: &Objects| {
        to_read(objects)
            .into_keys()
            .map(|secret| secret.name)
            .collect::<Vec<_>>()
    };
    assert_eq!(
        names(&objects(|_| {})),
        ["c-ca", "c-etcd", "c-kubeconfig", "c-proxy", "c-sa", "login"]
    );
    assert_eq!(
        names(&objects(|all| all[0]["status"] = json!({}))),
        ["login"]
    );
}

#[test]
fn annotations_silence_a_check_until_a_date() {
    let cluster = 0;
    let pool = 6;
    let system = 13;
    let annotated = |object: usize, id: &str, value: &str| {
        objects(|all| {
            all[6]["spec"]["pool"] = json!([]);
            all[0]["spec"]["paused"] = true.into();
            all[object]["metadata"]["annotations"]
                [format!("operations.cluster.x-k8s.io/silence-{id}")] = value.into();
        })
    };
    let paused = ("paused", Level::Warning);
    let too_small = ("pool-size", Level::Failure);
    for (object, value) in [
        (pool, "2026-02-01 ordered"),
        (system, " 2026-03-01: ordered\n"),
    ] {
        let objects = annotated(object, "pool-size", value);
        let found = problems(&objects);
        assert_eq!(levels(&found), [paused, ("pool-size", Level::Silenced)]);
        assert!(found[1].2.ends_with("-01: ordered)"), "{found:?}");
        assert_eq!(Diagnosis::new(&objects, &facts()).exit_code(), 0);
    }
    let found = |object, id, value| levels(&problems(&annotated(object, id, value)));
    assert_eq!(
        found(cluster, "paused", "2026-03-01 moving"),
        [("paused", Level::Silenced), too_small]
    );
    assert_eq!(
        found(cluster, "paused", "2026-01-31 moving"),
        [paused, too_small],
        "it has ended"
    );
    assert_eq!(
        found(pool, "paused", "2026-03-01 moving"),
        [paused, too_small],
        "it is on another object"
    );
    for (id, value) in [
        ("paused", "2026-03-01"),
        ("paused", "2026-03-01T00:00:00Z"),
        ("paused", "true"),
        ("pause", "2026-03-01 x"),
    ] {
        assert_eq!(
            found(cluster, id, value),
            [paused, too_small, ("silences", Level::Warning)],
            "{id}: {value}"
        );
    }
}

#[test]
fn checks_running_members_of_etcd() {
    let objects = objects(|all| {
        all[3]["status"]["nodeRef"]["name"] = "c".into();
        all[3]["status"]["addresses"] = json!([{"type": "InternalIP", "address": "127.0.0.7"}]);
        for name in ["d", "e"] {
            let mut machine = all[3].clone();
            machine["metadata"]["name"] = name.into();
            machine["status"]["nodeRef"]["name"] = name.into();
            machine["status"]["addresses"] = json!([]);
            all.push(machine);
        }
    });
    let (cluster, addresses) = clusters_with_members(&objects).remove(0);
    let found = |tags: &[&str], unreachable| {
        let nodes = ["c", "d", "e", "removed"].map(str::to_owned).into_iter();
        let members = Members {
            images: nodes
                .zip(tags.iter().map(|tag| format!("etcd:{tag}")))
                .collect(),
            unreachable,
        };
        problems_with(
            &objects,
            &Facts {
                members: Some([(cluster.clone(), members)].into()),
                ..facts()
            },
        )
    };
    for safe in ["3.5.26-0", "3.6.11-0", "3.7.0-0"] {
        assert_eq!(found(&[safe], Vec::new()), []);
    }
    let after_rollout = ["3.6.16-0", "3.6.16-0", "3.6.16-0", "3.6.8-0"];
    assert_eq!(found(&after_rollout, Vec::new()), []);
    let of_kubeadm = found(&["3.6.8-0"], Vec::new()).remove(0).2;
    assert!(
        of_kubeadm.contains("Kubernetes 1.37") && of_kubeadm.contains("tag of release 3.6.11"),
        "{of_kubeadm}"
    );
    assert_eq!(levels(&found(&[], Vec::new())), [("etcd", Level::Skipped)]);
    let both = found(&["3.5.17-0", "3.5.26-0", "3.5.17-0"], addresses);
    assert!(
        both[0].2.contains("etcd 3.5.17-0 on 2 of 3 members"),
        "{both:?}"
    );
    assert!(
        both[1].2.contains("port 2379 of 127.0.0.7 cannot"),
        "{both:?}"
    );
}

#[test]
fn reports_findings_of_the_adapter_and_never_calls_an_unread_site_fine() {
    let found = |severity: &str, subject: &str| {
        let output =
            json!({"findings": [{"severity": severity, "subject": subject, "message": "m"}]});
        let mut facts = facts();
        facts
            .sites
            .as_mut()
            .unwrap()
            .checked
            .push(("site".to_owned(), serde_json::from_value(output).unwrap()));
        levels(&problems_with(&objects(|_| {}), &facts))
    };
    assert_eq!(found("Ok", "clock"), []);
    for (subject, id) in [
        ("clock", "site-clock"),
        ("cluster a", "site-drs"),
        ("datastore a", "site-storage"),
        ("profile", "sites"),
    ] {
        assert_eq!(found("Warning", subject), [(id, Level::Warning)]);
    }
    assert_eq!(
        found("Problem", "host a"),
        [("site-uploads", Level::Failure)]
    );
    let without_login = found("Problem", "login");
    assert!(without_login.contains(&("sites", Level::Failure)));
    assert!(without_login.contains(&("site-clock", Level::Skipped)));
}

#[test]
fn names_machines_whose_keepalived_fails_now_or_after_a_power_cut() {
    let warnings = |image: Option<&str>, media: Value, runs: &str| {
        let objects = objects(|all| {
            all[1]["spec"]["controlPlaneLoadBalancer"] =
                json!({"type": "internal", "image": image});
            all[3]["status"]["conditions"] =
                json!([{"type": "KeepalivedPodHealthy", "status": runs}]);
            all[4]["metadata"]["annotations"][MACHINE_RECORD] =
                json!({"media": media}).to_string().into();
        });
        let checks = Diagnosis::new(&objects, &Facts::default()).checks;
        let warned = checks.iter().filter(|check| check.level == Level::Warning);
        warned.map(|check| check.id).collect::<Vec<_>>()
    };
    let old = json!({"load_balancer_image": "default"});
    let new = json!({"load_balancer_image": "default", "keepalived_restarts": true});
    assert_eq!(warnings(None, old, "True"), ["power-cut"]);
    assert_eq!(warnings(Some("own"), json!({}), "True"), ["power-cut"]);
    assert_eq!(warnings(None, new, "False"), ["keepalived"]);
    assert!(
        warnings(None, json!({}), "True").is_empty(),
        "a pod of the user"
    );
}

/// Makes the cluster old, and its etcd nearly full.
fn age(all: &mut [Value]) {
    let message = "Etcd uses at least 85 % of its quota of 2048 MiB";
    all[2]["status"]["conditions"] = json!([{"type": "EtcdNearlyFull", "status": "True", "reason": "NearlyFull", "message": message}]);
    all[2]["metadata"]["annotations"][cluster_api::readings::ANNOTATION] =
        json!({"etcd": {"usedPercent": 85, "quotaBytes": 1_u64 << 31}})
            .to_string()
            .into();
    all[3]["spec"]["version"] = "v1.20.1".into();
    all[4]["spec"]["vmTemplateName"] = "node-v1.20.1-20251001-000000-verified".into();
}

#[test]
fn what_ages_is_a_warning_that_only_a_strict_run_fails_for() {
    let facts = Facts {
        now: NOW.parse().unwrap(),
        ..Facts::default()
    };
    let diagnosis = Diagnosis::new(&objects(|all| age(all)), &facts);
    let warnings = diagnosis
        .checks
        .iter()
        .filter(|check| check.level >= Level::Warning);
    let ids: Vec<_> = warnings.map(|check| check.id).collect();
    assert_eq!(ids, ["support", "node-image", "etcd-size"]);
    assert_eq!(
        (
            diagnosis.exit_code(),
            diagnosis.exit_code_from(Level::Warning)
        ),
        (0, 1)
    );
    assert_eq!(
        Diagnosis::new(&objects(|_| ()), &facts).exit_code_from(Level::Warning),
        0
    );
}

#[test]
fn the_overview_shows_what_ages_and_a_dash_for_what_is_unknown() {
    let now = NOW.parse().unwrap();
    let explainer = Explainer {
        registry: &Registry::load().unwrap(),
        now,
    };
    let overview = Overview {
        clusters: overview::lines(&objects(|all| age(all)), explainer),
        unreadable: Vec::new(),
        stopped_providers: Vec::new(),
    };
    let json = serde_json::to_string_pretty(&overview).unwrap();
    insta::assert_snapshot!(overview.to_text(now) + &json);
}
