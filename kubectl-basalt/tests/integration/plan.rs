//! Plans for what the scenario with real core does not reach, and files as people write them.

use std::fs;

use kube::core::DynamicObject;
use kubectl_basalt::{
    access::files,
    class,
    inventory::SiteFacts,
    manifest,
    plan::{self, Change, Facts, Obstacle, Plan, StoredSecret, refusal},
};
use serde_json::{Value, json};

use crate::new::BASIC;

/// What core adds to the example.
pub const DEFAULTS: &str = "    variables:
    - {name: controlPlaneMaxSurge, value: 1}
    - {name: credentialsSecret, value: dcs-credentials}
    - {name: disks, value: {systemGB: 0, containerdGB: 100, kubeletGB: 100, etcdGB: 10}}
";
const RUNNING: &str = "
- {kind: KubeadmControlPlane, metadata: {name: c}, spec: {replicas: 3}}
- kind: MachineDeployment
  metadata: {name: d, labels: {topology.cluster.x-k8s.io/deployment-name: workers}}
  spec: {clusterName: demo, replicas: 2}
- kind: Machine
  metadata: {name: m, labels: {cluster.x-k8s.io/deployment-name: d}}
  spec: {clusterName: demo, infrastructureRef: {kind: DCSMachine, name: m}}
- {kind: DCSMachine, metadata: {name: m}, spec: {ipHostPoolRef: {name: demo-workers}}}
";

fn object(mut value: Value) -> DynamicObject {
    value["apiVersion"] = json!("a/v1");
    value["metadata"]["namespace"] = json!("n");
    serde_json::from_value(value).unwrap()
}

fn stored(file: &str) -> Vec<DynamicObject> {
    let mut all = manifest::documents(&file.replace("    variables:\n", DEFAULTS)).unwrap();
    all[0]["spec"]["controlPlaneRef"] = json!({"kind": "KubeadmControlPlane", "name": "c"});
    all[0]["status"]["conditions"] = json!([{"type": "TopologyReconciled", "status": "True"}]);
    all[2]["status"] = json!({
        "allocations": [{"ip": "10.0.1.21", "machineName": "m", "state": "Claimed"}],
        "persistentDiskStatus": [{"ip": "10.0.1.21", "slot": 0, "path": "/var/data"}],
    });
    all.into_iter().map(object).collect()
}

fn changed(before: DynamicObject, after: DynamicObject) -> Change {
    Change {
        before: Some(before),
        after,
        warnings: Vec::new(),
        depends_on_tool: false,
    }
}

fn plan_with(from: &str, to: &str, change: impl Fn(&mut Facts)) -> Plan {
    let changes = stored(BASIC)
        .into_iter()
        .zip(stored(&BASIC.replace(from, to)));
    let running: Vec<Value> = serde_saphyr::from_str(RUNNING).unwrap();
    let mut facts = Facts {
        changes: changes
            .map(|(before, after)| changed(before, after))
            .collect(),
        stored: running
            .into_iter()
            .chain(manifest::documents(class::MANIFEST).unwrap())
            .map(object)
            .chain(stored(BASIC))
            .collect(),
        ..Facts::default()
    };
    change(&mut facts);
    plan::new(&facts).unwrap()
}

fn plan(from: &str, to: &str) -> Plan {
    plan_with(from, to, |_| {})
}

#[test]
fn the_class_needs_no_variables_of_clusterctl() {
    assert!(!class::MANIFEST.contains("${"));
}

#[test]
fn a_renamed_group_gets_the_disks_only_after_the_free_entries() {
    for (replicas, is_kept) in [(0, false), (3, false), (4, true)] {
        let group = format!(
            "- name: web
        variables: {{overrides: [{{name: pool, value: {{name: demo-workers}}}}]}}
        replicas: {replicas}"
        );
        let plan = plan(
            "- name: workers\n        class: workers\n        replicas: 2",
            &group,
        );
        let removed = &plan.groups[0];
        assert!(plan.blockers.is_empty(), "{plan}");
        assert_eq!(removed.kept_disks.contains("/var/data"), is_kept, "{plan}");
        assert_eq!(removed.detached_disks.is_empty(), is_kept, "{plan}");
        let is_doubted = plan.to_string().contains("depends on timing");
        assert_eq!(is_doubted, replicas == 3, "{plan}");
    }
}

/// Returns the text of a plan at a site without DRS.
fn at_site(from: &str, to: &str) -> String {
    let inventory = json!({
        "systemDisksGB": {"basalt-node-v1.37.3-20261215-101500-verified": 40},
        "computeClusters": ["a"],
        "drsComputeClusters": [],
        "datastores": ["a"],
        "portGroups": ["dvs-kubernetes/pg-nodes"],
    });
    let site = SiteFacts {
        inventory: serde_json::from_value(inventory).unwrap(),
        ..SiteFacts::default()
    };
    let plan = plan_with(from, to, |facts| {
        facts.sites = facts
            .logins()
            .into_iter()
            .map(|login| (login, site.clone()))
            .collect();
    });
    plan.to_string()
}

#[test]
fn compares_variables_with_the_site() {
    for (variable, expected) in [
        (
            "failureDomains, value: [{name: b}]",
            "BLOCKED  the site lacks the compute cluster b",
        ),
        (
            "controlPlaneHA, value: true",
            "WARNING  demo, control-plane: controlPlaneHA needs DRS",
        ),
        (
            "disks, value: {systemGB: 39, containerdGB: 1, kubeletGB: 1, etcdGB: 1}",
            "BLOCKED  spec.topology.variables[disks].value.systemGB: the VM template needs 40",
        ),
    ] {
        let plan = at_site(
            "- name: size",
            &format!("- {{name: {variable}}}\n    - name: size"),
        );
        assert!(plan.contains(expected), "{plan}");
    }
}

#[test]
fn names_what_follows_from_an_edit_of_an_entry() {
    let disk =
        "persistentDisk: [{slot: 0, quantityGB: 1, datastoreName: b, path: /var/lib/kubelet/}]";
    for (fields, expected) in [
        (disk, "in the next rollout, the site lacks the datastore b"),
        (
            disk,
            "[disks].value: the disk for /var/lib/kubelet/ can hide",
        ),
        (disk, "FINAL  the new persistent disk of 10.0.1.21"),
        (
            "dvSwitchName: a, portGroupName: b",
            "the site lacks the port group a/b",
        ),
        (
            "machineName: demo-cp-1",
            "demo-cp-1 is also a machineName of",
        ),
        (
            "ipv6: 'fd00::1/64'",
            "WARNING  m will differ from its entry",
        ),
    ] {
        let plan = at_site("machineName: demo-worker-1", fields);
        assert!(plan.contains(expected), "{plan}");
    }
}

#[test]
fn warns_of_fields_that_do_more_or_less_than_expected() {
    let autoscaler = "cluster.x-k8s.io/cluster-api-autoscaler-node-group";
    let limits = |max| {
        format!(
            "metadata: {{annotations: {{{autoscaler}-min-size: '1', {autoscaler}-max-size: '{max}'}}}}"
        )
    };
    let annotation = |name| format!("metadata: {{annotations: {{{name}: ''}}}}");
    let complete = "healthCheck: {checks: {nodeStartupTimeoutSeconds: 1, unhealthyNodeConditions: \
                    [{type: Ready}]}, remediation: {triggerIf: {unhealthyInRange: '[1-2]'}}}";
    for (fields, expected) in [
        (
            "healthCheck: {remediation: {maxInFlight: 1}}",
            "set checks.unhealthyNodeConditions",
        ),
        (
            "healthCheck: {checks: {nodeStartupTimeoutSeconds: 0}}",
            "set remediation.triggerIf",
        ),
        (
            "healthCheck: {enabled: false, remediation: {maxInFlight: 1}}",
            "",
        ),
        (complete, ""),
        ("metadata: {labels: {disktype: ssd}}", "not their Nodes"),
        (
            "metadata: {labels: {a.node.cluster.x-k8s.io/b: c, node-role.kubernetes.io/d: ''}}",
            "",
        ),
        ("deletion: {nodeDrainTimeoutSeconds: 0}", "0 means no limit"),
        ("readinessGates: [{conditionType: A}]", "until a controller"),
        (&limits(10), "may ask for 10 machines; add 7"),
        (&limits(3), ""),
        (
            &annotation("cluster.x-k8s.io/remediate-machine"),
            "counts as unhealthy",
        ),
        (
            &annotation("pre-drain.delete.hook.machine.cluster.x-k8s.io/a"),
            "until something",
        ),
        (
            &annotation("topology.cluster.x-k8s.io/upgrade-concurrency"),
            "has no effect there",
        ),
        (&annotation("example.com/owner"), ""),
    ] {
        let plan = plan("replicas: 2", &format!("replicas: 2\n        {fields}"));
        let warnings: String = plan.warnings.iter().cloned().collect();
        assert!(
            warnings.contains(expected) && plan.unknown.is_empty(),
            "{plan}"
        );
        assert_eq!(warnings.is_empty(), expected.is_empty(), "{plan}");
    }
}

#[test]
fn a_later_time_delays_no_other_edit() {
    let later = "replicas: 2\n        rollout: {after: '2100-01-01T00:00:00Z'}";
    let alone = plan("replicas: 2", later).to_string();
    assert!(
        alone.contains("when 2100-01-01T00:00:00Z has passed"),
        "{alone}"
    );
    let both = plan("replicas: 2", &format!("{later}\n        failureDomain: b")).to_string();
    assert!(
        both.contains("machines at once") && !both.contains("has passed"),
        "{both}"
    );
}

#[test]
fn an_upgrade_waits_for_earlier_groups() {
    let annotation =
        |name| json!({"annotations": {format!("topology.cluster.x-k8s.io/{name}"): ""}});
    for (field, value, expected) in [
        (
            "metadata",
            annotation("hold-upgrade-sequence"),
            "annotation of first that holds",
        ),
        (
            "rollout",
            json!({"strategy": {"type": "OnDelete"}}),
            "the old machines of first",
        ),
        ("metadata", annotation("defer-upgrade"), ""),
    ] {
        let plan = plan_with("v1.37.", "v1.38.", |facts| {
            let mut first = json!({"name": "first", "class": "workers", "replicas": 1});
            first[field] = value.clone();
            let Change { before, after, .. } = &mut facts.changes[0];
            for cluster in before.iter_mut().chain([after]) {
                let groups = &mut cluster.data["spec"]["topology"]["workers"]["machineDeployments"];
                groups.as_array_mut().unwrap().insert(0, first.clone());
            }
            let running = RUNNING
                .replace(": workers", ": first")
                .replace("name: d", "name: e");
            let running: Vec<Value> =
                serde_saphyr::from_str(&running.replace("name: m", "name: n2")).unwrap();
            facts.stored.extend(running.into_iter().skip(1).map(object));
        });
        let mut notes = plan.notes.iter();
        let note = notes.find(|note| note.starts_with("demo, workers"));
        assert_eq!(note.is_none(), expected.is_empty(), "{plan}");
        assert!(note.is_none_or(|note| note.contains(expected)), "{plan}");
    }
}

#[test]
fn blocks_an_argument_that_etcd_has_dropped() {
    let variable = "- {name: controlPlaneArguments, value: {etcd: {experimental-a: b}}}";
    let plan = plan_with(
        "- name: size",
        &format!("{variable}\n    - name: size"),
        |facts| {
            facts.stored[0].data["spec"]["replicas"] = json!(1);
        },
    );
    let obstacles = plan.blockers.iter().map(|blocker| blocker.obstacle);
    assert!(obstacles.eq([Obstacle::Version]), "{plan}");
}

#[test]
fn does_not_know_which_coredns_kubeadm_has_installed() {
    let plan = plan("vmTemplate:", "coreDNS: v1.11.1\n        vmTemplate:");
    assert!(plan.to_string().contains("a later CoreDNS"), "{plan}");
}

#[test]
fn notes_that_the_last_worker_goes() {
    assert!(plan("replicas: 2", "replicas: 0").notes[0].contains("has no workers"));
}

#[test]
fn a_webhook_that_does_not_answer_refuses_nothing() {
    for (code, reason, expected) in [
        (500, "InternalError", true),
        (500, "", false),
        (422, "Invalid", false),
    ] {
        let status = serde_json::from_value(json!({"code": code, "reason": reason})).unwrap();
        assert_eq!(refusal::is_outage(&status), expected, "{code} {reason}");
    }
}

#[test]
fn warns_of_the_next_rollout_if_only_a_pool_changes() {
    let plan = plan("  - {machineName: demo-cp-4", "#");
    let expected = "in the next rollout, pool demo-control-plane has 3 entries for 3 machines and a \
                    rollout; add 1";
    assert!(plan.warnings.iter().eq([expected]), "{plan}");
}

fn secret_with(key: &str) -> StoredSecret {
    StoredSecret::Found {
        keys: [key.to_owned()].into(),
        is_labelled: false,
    }
}

#[test]
fn warns_of_a_secret_that_a_move_leaves_behind() {
    let login = "variables: {overrides: [{name: registry, value: {name: r, loginSecret: login}}]}";
    for replicas in [0, 1] {
        let group = format!("replicas: {replicas}\n        {login}");
        let plan = plan_with("replicas: 2", &group, |facts| {
            facts.secrets = [("login".to_owned(), secret_with("auth"))].into();
        });
        assert_eq!(plan.to_string().contains("behind"), replicas == 0, "{plan}");
    }
}

#[test]
fn names_a_secret_that_is_missing_or_lacks_its_key() {
    let with_login = "- {name: registry, value: {name: r, loginSecret: login}}\n    - name: size";
    let plan = plan_with("- name: size", with_login, |facts| {
        facts.secrets = [
            ("dcs-credentials".to_owned(), StoredSecret::Missing),
            ("login".to_owned(), secret_with("password")),
        ]
        .into();
    });
    for problem in [
        "[credentialsSecret].value: Secret dcs-credentials does not exist",
        "[registry].value.loginSecret: Secret login lacks the key auth",
    ] {
        assert!(plan.to_string().contains(problem), "{plan}");
    }
}

#[test]
fn blocks_a_new_cluster_whose_fixed_values_cannot_work() {
    let neighbour = BASIC.replace("demo", "old").replace("10.0.1.", "10.0.2.");
    let created = |from, to| {
        let plan = plan_with(from, to, |facts| {
            facts
                .changes
                .iter_mut()
                .for_each(|change| change.before = None);
            facts.stored.extend(stored(&neighbour));
        });
        let messages = plan.blockers.into_iter().map(|blocker| blocker.message);
        messages.collect::<String>()
    };
    assert_eq!(created("vrid: 10", "vrid: 11"), "");
    assert!(created("", "").contains("the cluster old has the vrid 10"));
    assert!(created("10.244.0.0/16", "10.0.0.0/16").contains("is in spec.clusterNetwork.pods"));
}

#[test]
fn reads_directories_streams_and_utf_16_as_kubectl_does() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path();
    let objects = manifest::documents(BASIC).unwrap();
    let utf_16 = format!("\u{feff}{}", objects[0]);
    let bytes: Vec<_> = utf_16.encode_utf16().flat_map(u16::to_le_bytes).collect();
    fs::write(path.join("cluster.yaml"), bytes).unwrap();
    fs::write(path.join("empty.yml"), "# later\n").unwrap();
    fs::write(path.join("README.md"), "a: [").unwrap();
    fs::create_dir(path.join("pools")).unwrap();
    let stream = format!("{:#}\n{:#}\n", objects[1], objects[2]);
    fs::write(path.join("pools/all.json"), stream).unwrap();
    let read = |is_recursive| -> Vec<_> {
        let documents = files::objects(&[path.to_owned()], is_recursive).unwrap();
        documents.into_iter().map(|found| found.written).collect()
    };
    assert_eq!(read(false), objects[..1]);
    assert_eq!(read(true), objects);
    let twice = files::objects(&[path.to_owned(), path.join("pools")], true);
    assert!(twice.unwrap_err().to_string().contains("occurs twice"));
}

#[test]
fn shows_a_renamed_group_with_its_data() {
    insta::assert_snapshot!(plan("- name: workers", "- name: web"));
}

#[test]
fn never_takes_what_it_cannot_judge_for_no_change() {
    assert_eq!(plan("# After", "# Before").exit_code(), 0);
    let resized = |change: fn(&mut Facts)| plan_with("cpus: 4", "cpus: 8", change);
    assert!(resized(|_| {}).unknown.is_empty());
    for doubtful in [
        plan("name: basalt-v1", "name: other"),
        plan_with("", "", |facts| {
            let reordered = |generation| {
                object(json!({"kind": "Other", "metadata": {"generation": generation}}))
            };
            facts.changes.push(changed(reordered(1), reordered(2)));
        }),
        plan("class: workers", "class: workers\n        newField: 1"),
        resized(|facts| {
            facts
                .stored
                .retain(|object| object.data["spec"]["patches"].is_null());
        }),
        resized(|facts| {
            facts
                .stored
                .iter_mut()
                .for_each(|object| object.data["spec"]["patches"] = json!([]));
        }),
        resized(|facts| facts.changes[0].after.data["status"] = Value::Null),
    ] {
        assert!(
            doubtful.to_string().contains("not fully known"),
            "{doubtful}"
        );
        assert_eq!(doubtful.exit_code(), 1);
    }
}

#[test]
fn names_running_operations_and_addresses_that_are_used_twice() {
    let during = |operation| {
        plan_with("cpus: 4", "cpus: 8", |facts| {
            facts.stored[0].data["status"]["conditions"] = json!([{"type": operation}]);
        })
    };
    for (plan, obstacle) in [
        (during("Rotating"), Obstacle::Operation),
        (during("Restoring"), Obstacle::Operation),
        (
            plan("host: 10.0.1.10", "host: 10.0.1.22"),
            Obstacle::Addresses,
        ),
        (plan("plugin: flannel", "plugn: flannel"), Obstacle::AddOn),
    ] {
        assert!(
            plan.blockers
                .iter()
                .map(|blocker| blocker.obstacle)
                .eq([obstacle]),
            "{plan}"
        );
    }
}

#[test]
fn shows_no_passwords() {
    let secret = |value| {
        object(json!({"kind": "Secret", "metadata": {"name": "s"}, "data": {"key": value}}))
    };
    let proxy = "- {name: proxy, value: {url: 'http://a:canary@b'}}\n    - name: size";
    let plan = plan_with("- name: size", proxy, |facts| {
        facts
            .changes
            .push(changed(secret("canary1"), secret("canary2")));
    });
    let printed = format!("{plan}{}", json!(plan));
    assert!(
        printed.contains("proxy.url")
            && printed.contains("data.key")
            && !printed.contains("canary"),
        "{printed}"
    );
}

#[test]
fn reads_files_as_editors_save_them() {
    let saved = format!("\u{feff}---\n{BASIC}---\n# the end\n").replace('\n', "\r\n");
    assert_eq!(
        manifest::documents(&saved).unwrap(),
        manifest::documents(BASIC).unwrap()
    );
    for (text, problem) in [
        (
            BASIC.replace("kind: Cluster", "Kind: Cluster"),
            "document 1: kind is missing; is Kind",
        ),
        (
            BASIC.replace("demo-workers", "demo-control-plane"),
            "occurs twice",
        ),
        (BASIC.replace(": flannel", ": true"), "in quotes"),
        (
            BASIC.replace("cpus: 4", "cpus: 4\n        cpus: 8"),
            "duplicate",
        ),
        (
            BASIC.replace("name: demo\n", "name: demo?#\n"),
            "metadata.name",
        ),
        (String::new(), "no Kubernetes objects"),
    ] {
        let error = format!("{:#}", manifest::objects(&text).unwrap_err());
        assert!(error.contains(problem), "{error}");
    }
}

#[test]
fn a_refused_login_blocks_new_machines_unless_the_file_replaces_it() {
    let with_refusal = |secret: &'static str| {
        plan_with("replicas: 2", "replicas: 3", |facts| {
            let cluster = &mut facts.changes[0].after.data;
            cluster["spec"]["infrastructureRef"] = json!({"kind": "DCSCluster", "name": "s"});
            let login =
                json!({"type": "CredentialsValid", "status": "False", "reason": "LockedOut"});
            facts.stored.push(object(json!({
                "kind": "DCSCluster",
                "metadata": {"name": "s"},
                "spec": {"credentialSecretRef": {"name": secret}},
                "status": {"conditions": [login]},
            })));
        })
    };
    let blocked = with_refusal("dcs-credentials").to_string();
    assert!(blocked.contains("cannot log in to its site"), "{blocked}");
    assert!(with_refusal("earlier").blockers.is_empty());
}
