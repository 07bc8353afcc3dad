//! The list of all scenarios.

use environment::cluster::BootFormat;
use xtask::needs::Need;

use super::{
    air_gap, application, bad_input, chinese_names, class, clusterctl, crashes, debian_host,
    default_template, earlier_releases, external, first_workload, flavors, gitops, guards,
    in_place, installer, kubernetes_tests, lifecycle, lost_quorum, machine_pool, manual, mistakes,
    neighbours, outages, outdated, qemu, recovery, remediation, rotation, rough,
    scenario::{Cluster, Endpoint, Kubernetes, Scenario, Variant, When},
    self_hosted, site_differences, takeover, teams, upgrade,
    upstream::{self, Spec},
    virtual_address, volumes,
};

/// Calls an `async fn(&mut Environment, &Shape, &Progress)` with the only cluster of a scenario.
macro_rules! one_cluster {
    ($run:path) => {
        |context| {
            Box::pin($run(
                context.environment,
                &context.shapes[0],
                context.progress,
            ))
        }
    };
}

/// Calls an `async fn(&mut Environment, &[Shape], &Progress)` with all clusters of a scenario.
macro_rules! all_clusters {
    ($run:path) => {
        |context| Box::pin($run(context.environment, context.shapes, context.progress))
    };
}

/// All scenarios, longest first, so that concurrent processes end at about the same time.
pub const SCENARIOS: &[Scenario] = &[
    Scenario {
        name: "killed before and after every effect",
        clusters: &[Cluster {
            index: 7,
            control_plane: 1,
            workers: 1,
            ..Cluster::CLASS
        }],
        variants: &[Variant::memory(When::Always), Variant::sandbox(When::Soak)],
        function: all_clusters!(crashes::at_every_effect),
    },
    Scenario {
        name: "the commands of the manual work",
        clusters: &[],
        variants: &[Variant::memory(When::Always).needing(&[Need::Jq])],
        function: |context| Box::pin(manual::run(context.environment, context.progress)),
    },
    Scenario {
        name: "Cluster API's in-memory provider creates, upgrades and deletes a cluster",
        clusters: &[Cluster {
            index: 60,
            control_plane: 3,
            workers: 2,
            kubernetes: Kubernetes::Previous,
            ..Cluster::TEMPLATE
        }],
        variants: &[Variant::memory(When::InTurn).needing(&[Need::InMemoryProvider])],
        function: one_cluster!(upstream::in_memory::run),
    },
    Scenario {
        name: "Cluster API's KCPRemediationSpec",
        clusters: &[Cluster {
            index: 61,
            control_plane: 3,
            workers: 0,
            ..Cluster::CLASS
        }],
        variants: &[Variant::memory(When::Soak).needing(&[Need::ClusterApiSpecs])],
        function: |context| Box::pin(Spec::Remediation.run(context)),
    },
    Scenario {
        name: "Cluster API's KCPInfraAdoptionSpec",
        clusters: &[Cluster {
            index: 62,
            control_plane: 1,
            workers: 0,
            ..Cluster::CLASS
        }],
        variants: &[Variant::memory(When::Soak).needing(&[Need::ClusterApiSpecs])],
        function: |context| Box::pin(Spec::Adoption.run(context)),
    },
    Scenario {
        name: "Cluster API's NodeDrainTimeoutSpec",
        clusters: &[Cluster {
            index: 63,
            control_plane: 3,
            workers: 1,
            ..Cluster::CLASS
        }],
        variants: &[Variant::memory(When::Soak).needing(&[Need::ClusterApiSpecs])],
        function: |context| Box::pin(Spec::Drain.run(context)),
    },
    Scenario {
        name: "clusterctl replaces upstream's kubeadm providers, restores them, and moves the \
               cluster",
        clusters: &[Cluster {
            index: 9,
            control_plane: 1,
            workers: 1,
            ..Cluster::CLASS
        }],
        variants: &[Variant::memory(When::Always)],
        function: all_clusters!(clusterctl::run),
    },
    Scenario {
        name: "clusterctl moves a cluster while a volume is passed on",
        clusters: &[Cluster {
            index: 12,
            control_plane: 3,
            workers: 0,
            ..Cluster::CLASS
        }],
        variants: &[Variant::memory(When::Always)],
        function: all_clusters!(clusterctl::move_during_handover),
    },
    Scenario {
        name: "the check and a machine agree at sites that differ",
        clusters: &[
            Cluster {
                index: 80,
                control_plane: 1,
                workers: 0,
                ..Cluster::PLAIN
            },
            Cluster {
                index: 81,
                control_plane: 1,
                workers: 0,
                ..Cluster::PLAIN
            },
        ],
        variants: &[Variant::memory(When::Soak)],
        function: all_clusters!(site_differences::run),
    },
    Scenario {
        name: "the objects of the site have Chinese names",
        clusters: &[Cluster {
            index: 82,
            control_plane: 1,
            workers: 1,
            ..Cluster::CLASS
        }],
        variants: &[Variant::memory(When::InTurn)],
        function: one_cluster!(chinese_names::run),
    },
    Scenario {
        name: "a cluster is traced, and updated in place",
        clusters: &[Cluster {
            index: 39,
            control_plane: 3,
            workers: 0,
            ..Cluster::PLAIN
        }],
        variants: &[Variant::memory(When::Always)],
        function: one_cluster!(in_place::run),
    },
    Scenario {
        name: "a worker that hangs is restarted, and replaced if that does not help",
        clusters: &[Cluster {
            index: 14,
            control_plane: 1,
            workers: 1,
            ..Cluster::PLAIN
        }],
        variants: &[Variant::memory(When::Always)],
        function: all_clusters!(remediation::run),
    },
    Scenario {
        name: "a cluster with persistent disks is upgraded to the next minor version",
        clusters: &[Cluster {
            index: 14,
            control_plane: 3,
            workers: 1,
            kubernetes: Kubernetes::Previous,
            ..Cluster::PLAIN
        }],
        variants: &[Variant::sandbox(When::Soak).needing(&[Need::PreviousKubernetes])],
        function: all_clusters!(upgrade::run),
    },
    Scenario {
        name: "a cluster is created and upgraded without internet access",
        clusters: &[Cluster {
            index: 58,
            control_plane: 1,
            workers: 1,
            namespace: "air-gap",
            endpoint: Endpoint::LoadBalancer,
            kubernetes: Kubernetes::Previous,
            ..Cluster::CLASS
        }],
        variants: &[Variant::sandbox(When::Soak).needing(&[
            Need::AddOns,
            Need::Registry,
            Need::PreviousKubernetes,
        ])],
        function: one_cluster!(air_gap::run),
    },
    Scenario {
        name: "scale workers 2 to 4 to 1 and control plane 1 to 3 to 1",
        clusters: &[Cluster {
            index: 4,
            control_plane: 1,
            workers: 2,
            ..Cluster::CLASS
        }],
        variants: &[
            Variant::memory(When::Always),
            Variant::sandbox(When::InTurn),
        ],
        function: all_clusters!(lifecycle::scale),
    },
    Scenario {
        name: "Flux creates, upgrades, scales and prunes a cluster",
        clusters: &[Cluster {
            index: 16,
            control_plane: 1,
            workers: 2,
            ..Cluster::PLAIN
        }],
        variants: &[Variant::memory(When::InTurn).needing(&[Need::Flux])],
        function: one_cluster!(gitops::run),
    },
    Scenario {
        name: "mistakes of a user cost no data",
        clusters: &[Cluster {
            index: 17,
            control_plane: 1,
            workers: 1,
            namespace: "cpaas-system-deleted",
            ..Cluster::PLAIN
        }],
        variants: &[Variant::memory(When::Always)],
        function: one_cluster!(mistakes::run),
    },
    Scenario {
        name: "the README's cluster: idle, use, conformance, and a power cut, repair and restore \
               of real nodes",
        clusters: &[Cluster {
            index: 1,
            control_plane: 3,
            workers: 2,
            ..Cluster::CLASS
        }],
        variants: &[
            Variant::memory(When::Always),
            Variant::sandbox(When::Always).needing(&[Need::Backup]),
        ],
        function: |context| Box::pin(lifecycle::conformance(context)),
    },
    Scenario {
        name: "the published manifests with cloud-init, and with Ignition in another namespace",
        clusters: &[
            Cluster {
                index: 2,
                control_plane: 3,
                workers: 2,
                boot: BootFormat::CloudConfig,
                ..Cluster::PUBLISHED
            },
            Cluster {
                index: 3,
                control_plane: 1,
                workers: 0,
                namespace: "cpaas-system-1",
                ..Cluster::PUBLISHED
            },
        ],
        variants: &[
            Variant::memory(When::Always),
            Variant::sandbox(When::InTurn),
        ],
        function: all_clusters!(lifecycle::run),
    },
    Scenario {
        name: "every flavor creates a cluster, and the ClusterClass is updated",
        clusters: &[
            Cluster {
                index: 20,
                control_plane: 1,
                workers: 1,
                boot: BootFormat::CloudConfig,
                ..Cluster::TEMPLATE
            },
            Cluster {
                index: 21,
                control_plane: 3,
                workers: 1,
                ..Cluster::TEMPLATE
            },
            Cluster {
                index: 22,
                control_plane: 1,
                workers: 1,
                namespace: "cpaas-system-2",
                ..Cluster::TEMPLATE
            },
            Cluster {
                index: 23,
                control_plane: 1,
                workers: 1,
                namespace: "cpaas-system-3",
                ..Cluster::TEMPLATE
            },
        ],
        variants: &[Variant::memory(When::Always)],
        function: all_clusters!(flavors::run),
    },
    Scenario {
        name: "one and one with cloud-init",
        clusters: &[Cluster {
            index: 19,
            control_plane: 1,
            workers: 1,
            boot: BootFormat::CloudConfig,
            ..Cluster::CLASS
        }],
        variants: &[Variant::sandbox(When::InTurn)],
        function: all_clusters!(lifecycle::run),
    },
    Scenario {
        name: "the default template connects pods and encrypts Secrets, and is hardened",
        clusters: &[Cluster {
            index: 24,
            control_plane: 1,
            workers: 1,
            ..Cluster::TEMPLATE
        }],
        variants: &[Variant::sandbox(When::InTurn)],
        function: all_clusters!(default_template::run),
    },
    Scenario {
        name: "the etcd CA is rotated despite crashes and mistakes",
        clusters: &[Cluster {
            index: 33,
            control_plane: 1,
            workers: 0,
            ..Cluster::CLASS
        }],
        variants: &[Variant::memory(When::Always)],
        function: one_cluster!(rotation::of_etcd_authority),
    },
    Scenario {
        name: "a cluster of the published provider is taken over",
        clusters: &[Cluster {
            index: 13,
            control_plane: 1,
            workers: 1,
            ..Cluster::PUBLISHED
        }],
        variants: &[
            Variant::memory(When::Always),
            Variant::sandbox(When::InTurn),
        ],
        function: all_clusters!(takeover::run),
    },
    Scenario {
        name: "workers of a MachinePool join",
        clusters: &[Cluster {
            index: 40,
            control_plane: 1,
            workers: 2,
            ..Cluster::PLAIN
        }],
        variants: &[Variant::memory(When::Always)],
        function: one_cluster!(machine_pool::run),
    },
    Scenario {
        name: "an external etcd keeps the data of a replaced control plane",
        clusters: &[Cluster {
            index: 41,
            control_plane: 1,
            workers: 0,
            ..Cluster::PLAIN
        }],
        variants: &[Variant::sandbox(When::InTurn)],
        function: one_cluster!(external::etcd),
    },
    Scenario {
        name: "an external authority keeps its key",
        clusters: &[Cluster {
            index: 42,
            control_plane: 1,
            workers: 0,
            ..Cluster::PLAIN
        }],
        variants: &[Variant::sandbox(When::InTurn)],
        function: one_cluster!(external::certificate_authority),
    },
    Scenario {
        name: "one cluster is created, used and deleted",
        clusters: &[Cluster {
            index: 44,
            control_plane: 1,
            workers: 1,
            ..Cluster::CLASS
        }],
        variants: &[Variant::memory(When::Quick)],
        function: all_clusters!(lifecycle::run),
    },
    Scenario {
        name: "a wrong version is reported and corrected",
        clusters: &[Cluster {
            index: 6,
            control_plane: 1,
            workers: 0,
            ..Cluster::PLAIN
        }],
        variants: &[
            Variant::memory(When::Always),
            Variant::sandbox(When::InTurn),
        ],
        function: all_clusters!(bad_input::wrong_version),
    },
    Scenario {
        name: "bad input is reported and corrected",
        clusters: &[Cluster {
            index: 5,
            control_plane: 1,
            workers: 0,
            ..Cluster::PLAIN
        }],
        variants: &[
            Variant::memory(When::Always),
            Variant::sandbox(When::InTurn),
        ],
        function: all_clusters!(bad_input::run),
    },
    Scenario {
        name: "QEMU: a worker with the node image joins, reboots, loses power and is replaced",
        clusters: &[Cluster {
            index: 25,
            control_plane: 1,
            workers: 1,
            ..Cluster::CLASS
        }],
        variants: &[Variant::sandbox(When::Soak).needing(&[
            Need::AddOns,
            Need::KubernetesTests,
            Need::NfsServer,
            Need::NodeImage,
            Need::Volumes,
        ])],
        function: one_cluster!(qemu::node_image),
    },
    Scenario {
        name: "QEMU: the node image enforces NetworkPolicies, and their add-on is upgraded",
        clusters: &[Cluster {
            index: 54,
            control_plane: 1,
            workers: 1,
            ..Cluster::CLASS
        }],
        variants: &[Variant::sandbox(When::Soak).needing(&[Need::AddOns, Need::NodeImage])],
        function: one_cluster!(qemu::network_policies),
    },
    Scenario {
        name: "QEMU: a sandbox joins on a Debian host with cgroup v2 and swap",
        clusters: &[Cluster {
            index: 68,
            control_plane: 1,
            workers: 0,
            ..Cluster::PLAIN
        }],
        variants: &[Variant::sandbox(When::Soak).needing(&[Need::DebianHost])],
        function: one_cluster!(debian_host::run),
    },
    Scenario {
        name: "QEMU: a plain image with cloud-init joins",
        clusters: &[Cluster {
            index: 26,
            control_plane: 1,
            workers: 1,
            boot: BootFormat::CloudConfig,
            ..Cluster::CLASS
        }],
        variants: &[Variant::sandbox(When::Soak).needing(&[Need::PlainImage])],
        function: all_clusters!(qemu::plain_image),
    },
    Scenario {
        name: "QEMU: a worker of the published manifests joins with the node image",
        clusters: &[Cluster {
            index: 27,
            control_plane: 1,
            workers: 1,
            ..Cluster::PUBLISHED
        }],
        variants: &[Variant::sandbox(When::Soak).needing(&[Need::NodeImage])],
        function: all_clusters!(qemu::published),
    },
    Scenario {
        name: "QEMU: a snapshot is restored on the node image",
        clusters: &[Cluster {
            index: 31,
            control_plane: 1,
            workers: 0,
            namespace: "emulated",
            ..Cluster::CLASS
        }],
        variants: &[Variant::sandbox(When::Soak).needing(&[Need::Backup, Need::NodeImage])],
        function: one_cluster!(recovery::on_node_image),
    },
    Scenario {
        name: "a cluster manages itself with released images",
        clusters: &[
            Cluster {
                index: 10,
                control_plane: 1,
                workers: 1,
                namespace: "itself",
                ..Cluster::CLASS
            },
            Cluster {
                index: 11,
                control_plane: 1,
                workers: 1,
                namespace: "cpaas-system-1",
                // The registry of the site lacks the released image of keepalived.
                endpoint: Endpoint::LoadBalancer,
                ..Cluster::CLASS
            },
        ],
        variants: &[Variant::sandbox(When::Soak).needing(&[
            Need::Release,
            Need::Backup,
            Need::Minio,
        ])],
        function: all_clusters!(self_hosted::run),
    },
    Scenario {
        name: "class: each change does what its plan predicts",
        clusters: &[
            Cluster {
                index: 74,
                control_plane: 1,
                workers: 1,
                namespace: "plans",
                kubernetes: Kubernetes::Previous,
                ..Cluster::CLASS
            },
            Cluster {
                index: 75,
                control_plane: 1,
                workers: 1,
                namespace: "plans",
                kubernetes: Kubernetes::Previous,
                ..Cluster::CLASS
            },
            Cluster {
                index: 76,
                control_plane: 1,
                workers: 1,
                namespace: "plans",
                kubernetes: Kubernetes::Previous,
                ..Cluster::CLASS
            },
            Cluster {
                index: 77,
                control_plane: 1,
                workers: 1,
                namespace: "plans",
                kubernetes: Kubernetes::Previous,
                ..Cluster::CLASS
            },
        ],
        variants: &[Variant::memory(When::Soak)],
        function: all_clusters!(class::plans::run),
    },
    Scenario {
        name: "class: seeded edits end as planned, also after a move and a restore",
        clusters: &[
            Cluster {
                index: 96,
                control_plane: 1,
                workers: 1,
                namespace: "drawn",
                kubernetes: Kubernetes::Previous,
                ..Cluster::CLASS
            },
            Cluster {
                index: 97,
                control_plane: 1,
                workers: 1,
                namespace: "drawn",
                kubernetes: Kubernetes::Previous,
                ..Cluster::CLASS
            },
            Cluster {
                index: 98,
                control_plane: 1,
                workers: 1,
                namespace: "drawn",
                kubernetes: Kubernetes::Previous,
                ..Cluster::CLASS
            },
        ],
        variants: &[Variant::memory(When::Soak).needing(&[Need::Backup])],
        function: all_clusters!(class::drawn::run),
    },
    Scenario {
        name: "class: the examples are created",
        clusters: &[
            Cluster {
                index: 83,
                control_plane: 3,
                workers: 2,
                namespace: "examples",
                ..Cluster::CLASS
            },
            Cluster {
                index: 84,
                control_plane: 3,
                workers: 2,
                namespace: "examples",
                ..Cluster::CLASS
            },
            Cluster {
                index: 85,
                control_plane: 3,
                workers: 2,
                namespace: "shop",
                ..Cluster::CLASS
            },
        ],
        variants: &[Variant::memory(When::InTurn)],
        function: all_clusters!(class::examples::run),
    },
    Scenario {
        name: "class: a cluster of the class dcs changes to it",
        clusters: &[Cluster {
            index: 86,
            control_plane: 1,
            workers: 1,
            namespace: "earlier",
            ..Cluster::TEMPLATE
        }],
        variants: &[Variant::memory(When::InTurn), Variant::sandbox(When::Soak)],
        function: one_cluster!(class::earlier::run),
    },
    Scenario {
        name: "workers that differ from their edited template are named",
        clusters: &[Cluster {
            index: 87,
            control_plane: 1,
            workers: 1,
            namespace: "outdated",
            ..Cluster::PLAIN
        }],
        variants: &[Variant::memory(When::InTurn)],
        function: one_cluster!(outdated::run),
    },
    Scenario {
        name: "class: edits of one file change real nodes",
        clusters: &[Cluster {
            index: 88,
            control_plane: 1,
            workers: 1,
            namespace: "edits",
            kubernetes: Kubernetes::Previous,
            ..Cluster::CLASS
        }],
        variants: &[Variant::sandbox(When::Soak).needing(&[Need::AddOns, Need::PreviousKubernetes])],
        function: one_cluster!(class::edits::run),
    },
    Scenario {
        name: "installer: the path to the first cluster works",
        clusters: &[],
        variants: &[installer::VARIANT],
        function: |context| {
            Box::pin(installer::first_cluster::run(
                context.environment,
                context.progress,
            ))
        },
    },
    Scenario {
        name: "installer: mistakes, and a kill in each stage",
        clusters: &[],
        variants: &[installer::VARIANT],
        function: |context| Box::pin(installer::kills::run(context.environment, context.progress)),
    },
    Scenario {
        name: "installer: a site refuses every guess that has another way",
        clusters: &[],
        variants: &[installer::VARIANT],
        function: |context| {
            Box::pin(installer::contrary_site::run(
                context.environment,
                context.progress,
            ))
        },
    },
    Scenario {
        name: "installer: the cluster is rescued, and another one loses no machine",
        clusters: &[],
        variants: &[installer::VARIANT],
        function: |context| {
            Box::pin(installer::rescue::run(
                context.environment,
                context.progress,
            ))
        },
    },
    Scenario {
        name: "installer: the first proposal of a rescue keeps every acknowledged record",
        clusters: &[],
        variants: &[installer::VARIANT],
        function: |context| {
            Box::pin(installer::lossless::run(
                context.environment,
                context.progress,
            ))
        },
    },
    Scenario {
        name: "installer: the first installation lasts through a rotation and an upgrade",
        clusters: &[],
        variants: &[installer::YEARS],
        function: |context| Box::pin(installer::years::run(context.environment, context.progress)),
    },
    Scenario {
        name: "installer: what the first bundle has installed is upgraded, and its snapshot restored",
        clusters: &[],
        variants: &[installer::FROM_FIRST_BUNDLE],
        function: |context| {
            Box::pin(installer::later_bundle::from_first(
                context.environment,
                context.progress,
            ))
        },
    },
    Scenario {
        name: "installer: what the last bundle has installed is upgraded, and its snapshot restored",
        clusters: &[],
        variants: &[installer::FROM_LAST_BUNDLE],
        function: |context| {
            Box::pin(installer::later_bundle::from_last(
                context.environment,
                context.progress,
            ))
        },
    },
    Scenario {
        name: "installer: the volumes of a pod outlast a rescue and a rotation",
        clusters: &[],
        variants: &[installer::VOLUMES],
        function: |context| {
            Box::pin(installer::volumes::run(
                context.environment,
                context.progress,
            ))
        },
    },
    Scenario {
        name: "installer: two clusters outlast a stop, a power cut and a full etcd",
        clusters: &[],
        variants: &[installer::VOLUMES],
        function: |context| {
            Box::pin(installer::whole_site::run(
                context.environment,
                context.progress,
            ))
        },
    },
    Scenario {
        name: "neighbours: Prometheus evaluates the alerts and the dashboard",
        clusters: &[Cluster {
            index: 89,
            control_plane: 1,
            workers: 1,
            namespace: "monitored",
            ..Cluster::CLASS
        }],
        variants: &[Variant::memory(When::Soak).needing(&[Need::Servers, Need::StateMetrics])],
        function: one_cluster!(neighbours::monitoring::run),
    },
    Scenario {
        name: "neighbours: Argo CD creates, upgrades and prunes a cluster",
        clusters: &[Cluster {
            index: 90,
            control_plane: 1,
            workers: 1,
            namespace: "argo",
            ..Cluster::CLASS
        }],
        variants: &[Variant::memory(When::Soak).needing(&[Need::Servers, Need::ArgoCd])],
        function: one_cluster!(neighbours::argo_cd::run),
    },
    Scenario {
        name: "neighbours: the Cluster API Operator installs the providers",
        clusters: &[Cluster {
            index: 91,
            control_plane: 1,
            workers: 1,
            namespace: "operated",
            ..Cluster::CLASS
        }],
        variants: &[Variant::memory(When::Soak).needing(&[Need::Operator])],
        function: one_cluster!(neighbours::operator::run),
    },
    Scenario {
        name: "neighbours: HAProxy serves a rollout",
        clusters: &[Cluster {
            index: 92,
            control_plane: 3,
            workers: 1,
            namespace: "haproxy",
            ..Cluster::CLASS
        }],
        variants: &[Variant::sandbox(When::Soak).needing(&[Need::Servers])],
        function: one_cluster!(neighbours::haproxy::run),
    },
    Scenario {
        name: "arm64: the providers and the plugin create a cluster",
        clusters: &[Cluster {
            index: 93,
            control_plane: 3,
            workers: 1,
            namespace: "arm64",
            ..Cluster::CLASS
        }],
        variants: &[Variant::memory(When::Soak).needing(&[Need::Arm64])],
        function: one_cluster!(neighbours::arm64::run),
    },
    Scenario {
        name: "a first workload keeps its volumes and its address",
        clusters: &[Cluster {
            index: 66,
            control_plane: 1,
            workers: 2,
            namespace: "workload",
            ..Cluster::CLASS
        }],
        variants: &[Variant::sandbox(When::Soak).needing(&[Need::AddOns])],
        function: one_cluster!(first_workload::run),
    },
    Scenario {
        name: "control plane machines serve a virtual address",
        clusters: &[Cluster {
            index: 15,
            control_plane: 3,
            workers: 0,
            ..Cluster::CLASS
        }],
        variants: &[Variant::sandbox(When::Soak)],
        function: one_cluster!(virtual_address::run),
    },
    Scenario {
        name: "real nodes recover from seeded power cuts, crashes and full disks",
        clusters: &[Cluster {
            index: 94,
            namespace: "rough",
            ..Cluster::CLASS
        }],
        variants: &[Variant::sandbox(When::Soak).needing(&[Need::AddOns])],
        function: one_cluster!(rough::run),
    },
    Scenario {
        name: "the providers of the last release are upgraded",
        clusters: &[Cluster {
            index: 18,
            control_plane: 3,
            workers: 1,
            kubernetes: Kubernetes::Previous,
            ..Cluster::PUBLISHED
        }],
        variants: &[Variant::memory(When::Soak).needing(&[Need::EarlierReleases])],
        function: one_cluster!(earlier_releases::all_at_once),
    },
    Scenario {
        name: "the providers of each earlier release are upgraded one at a time",
        clusters: &[Cluster {
            index: 45,
            control_plane: 3,
            workers: 1,
            kubernetes: Kubernetes::Previous,
            ..Cluster::PUBLISHED
        }],
        variants: &[Variant::memory(When::Soak).needing(&[Need::EarlierReleases])],
        function: one_cluster!(earlier_releases::one_at_a_time),
    },
    Scenario {
        name: "a snapshot and a rotation of the last release outlast the upgrade",
        clusters: &[Cluster {
            index: 46,
            control_plane: 1,
            workers: 1,
            kubernetes: Kubernetes::Previous,
            ..Cluster::PUBLISHED
        }],
        variants: &[Variant::sandbox(When::Soak).needing(&[
            Need::Backup,
            Need::EarlierReleases,
            Need::PreviousKubernetes,
        ])],
        function: one_cluster!(earlier_releases::with_operations),
    },
    Scenario {
        name: "teams share a site",
        clusters: &[
            Cluster {
                index: 56,
                control_plane: 1,
                workers: 2,
                namespace: "team-0",
                ..Cluster::PLAIN
            },
            Cluster {
                index: 57,
                control_plane: 0,
                workers: 0,
                namespace: "team-1",
                ..Cluster::PLAIN
            },
        ],
        variants: &[Variant::memory(When::InTurn)],
        function: all_clusters!(teams::run),
    },
    Scenario {
        name: "a control plane of three stays available in its upgrade",
        clusters: &[Cluster {
            index: 59,
            control_plane: 3,
            workers: 0,
            ..Cluster::PUBLISHED
        }],
        variants: &[Variant::memory(When::InTurn)],
        function: one_cluster!(lifecycle::stays_available),
    },
    Scenario {
        name: "a lost quorum is named",
        clusters: &[Cluster {
            index: 28,
            control_plane: 3,
            workers: 0,
            ..Cluster::CLASS
        }],
        variants: &[Variant::memory(When::InTurn)],
        function: one_cluster!(lost_quorum::run),
    },
    Scenario {
        name: "a year of one cluster, with rotation and recovery",
        clusters: &[Cluster {
            index: 43,
            control_plane: 1,
            workers: 1,
            ..Cluster::CLASS
        }],
        variants: &[Variant::sandbox(When::Soak).needing(&[Need::Backup, Need::KubernetesTests])],
        function: one_cluster!(rotation::year::run),
    },
    Scenario {
        name: "Kubernetes' own tests pass",
        clusters: &[Cluster {
            index: 70,
            control_plane: 1,
            workers: 2,
            ..Cluster::CLASS
        }],
        variants: &[Variant::sandbox(When::Soak).needing(&[Need::KubernetesTests])],
        function: one_cluster!(kubernetes_tests::run),
    },
    Scenario {
        name: "volumes: Kubernetes' storage tests pass",
        clusters: &[Cluster {
            index: 64,
            control_plane: 1,
            workers: 2,
            ..Cluster::CLASS
        }],
        variants: &[Variant::sandbox(When::Soak).needing(&[Need::Volumes, Need::KubernetesTests])],
        function: one_cluster!(volumes::suite::run),
    },
    Scenario {
        name: "volumes: no acknowledged record is lost",
        clusters: &[Cluster {
            index: 65,
            control_plane: 1,
            workers: 2,
            namespace: "volumes",
            ..Cluster::CLASS
        }],
        variants: &[Variant::sandbox(When::Soak).needing(&[Need::Volumes, Need::Backup])],
        function: one_cluster!(volumes::life::run),
    },
    Scenario {
        name: "an application goes from nothing to production",
        clusters: &[Cluster {
            index: 50,
            control_plane: 1,
            workers: 1,
            kubernetes: Kubernetes::Previous,
            namespace: "application",
            ..Cluster::CLASS
        }],
        variants: &[Variant::sandbox(When::Soak).needing(&[
            Need::AddOns,
            Need::Volumes,
            Need::Backup,
            Need::KubernetesTests,
            Need::PreviousKubernetes,
        ])],
        function: one_cluster!(application::run),
    },
    Scenario {
        name: "volumes: Velero restores a deleted database",
        clusters: &[Cluster {
            index: 55,
            control_plane: 1,
            workers: 1,
            ..Cluster::CLASS
        }],
        variants: &[Variant::sandbox(When::Soak).needing(&[
            Need::Registry,
            Need::Volumes,
            Need::Velero,
            Need::Minio,
        ])],
        function: one_cluster!(volumes::backup::run),
    },
    Scenario {
        name: "volumes: a site that does not detach is no dead end",
        clusters: &[Cluster {
            index: 69,
            control_plane: 1,
            workers: 2,
            ..Cluster::CLASS
        }],
        variants: &[Variant::memory(When::Soak)],
        function: one_cluster!(volumes::trials::run),
    },
    Scenario {
        name: "volumes: a crowded cluster does not delay its neighbour",
        clusters: &[
            Cluster {
                index: 78,
                control_plane: 1,
                workers: 1,
                ..Cluster::CLASS
            },
            Cluster {
                index: 79,
                control_plane: 1,
                workers: 1,
                ..Cluster::CLASS
            },
        ],
        variants: &[Variant::memory(When::Soak)],
        function: all_clusters!(volumes::neighbour::run),
    },
    Scenario {
        name: "volumes: the cost of 20 and of 200 claims",
        clusters: &[Cluster {
            index: 67,
            control_plane: 1,
            workers: 1,
            ..Cluster::CLASS
        }],
        variants: &[Variant::memory(When::Soak)],
        function: one_cluster!(volumes::cost::run),
    },
    Scenario {
        name: "recovery with crashes: two rollbacks from S3, and a repair",
        clusters: &[Cluster {
            index: 29,
            control_plane: 1,
            workers: 1,
            boot: BootFormat::CloudConfig,
            ..Cluster::CLASS
        }],
        variants: &[Variant::sandbox(When::Soak).needing(&[Need::Backup, Need::Minio])],
        function: one_cluster!(recovery::with_crashes),
    },
    Scenario {
        name: "recovery with obstacles: bad input, reboots, and a rollout",
        clusters: &[Cluster {
            index: 32,
            control_plane: 1,
            workers: 2,
            ..Cluster::CLASS
        }],
        variants: &[Variant::sandbox(When::Soak).needing(&[Need::Backup])],
        function: one_cluster!(recovery::with_obstacles),
    },
    Scenario {
        name: "recovery from a lost management cluster",
        clusters: &[Cluster {
            index: 30,
            control_plane: 1,
            workers: 1,
            ..Cluster::CLASS
        }],
        variants: &[Variant::sandbox(When::InTurn).needing(&[Need::Backup, Need::Minio])],
        function: one_cluster!(recovery::take_over),
    },
    Scenario {
        name: "runbooks: a shutdown, a power cut and the maintenance of a host replace no machine",
        clusters: &[Cluster {
            index: 51,
            control_plane: 3,
            workers: 2,
            ..Cluster::CLASS
        }],
        variants: &[Variant::memory(When::Soak)],
        function: one_cluster!(outages::follow_runbooks),
    },
    Scenario {
        name: "runbooks: why names a failed host, datastore or manager once",
        clusters: &[Cluster {
            index: 52,
            control_plane: 1,
            workers: 2,
            ..Cluster::PLAIN
        }],
        variants: &[Variant::memory(When::InTurn)],
        function: one_cluster!(outages::name_faults),
    },
    Scenario {
        name: "guards: a team keeps what it owns, and gets no more",
        clusters: &[Cluster {
            index: 71,
            control_plane: 3,
            workers: 1,
            namespace: "guards-teams",
            ..Cluster::PLAIN
        }],
        variants: &[Variant::memory(When::Soak)],
        function: one_cluster!(guards::teams),
    },
    Scenario {
        name: "guards: outages neither mislead nor block",
        clusters: &[Cluster {
            index: 72,
            control_plane: 1,
            workers: 1,
            namespace: "guards-outages",
            ..Cluster::PLAIN
        }],
        variants: &[Variant::memory(When::Soak)],
        function: one_cluster!(guards::outages),
    },
    Scenario {
        name: "guards: an hour of seeded faults, acts and changes",
        clusters: &[Cluster {
            index: 73,
            control_plane: 3,
            workers: 2,
            namespace: "guards-soak",
            ..Cluster::PLAIN
        }],
        variants: &[Variant::memory(When::Soak)],
        function: one_cluster!(guards::soak),
    },
    Scenario {
        name: "runbooks: the rehearsal of a lost management cluster changes nothing",
        clusters: &[Cluster {
            index: 53,
            control_plane: 1,
            workers: 1,
            ..Cluster::CLASS
        }],
        variants: &[Variant::memory(When::InTurn).needing(&[Need::Backup])],
        function: one_cluster!(recovery::rehearse),
    },
    Scenario {
        name: "a protected cluster is imported, and its file still rules",
        clusters: &[Cluster {
            index: 95,
            control_plane: 1,
            workers: 1,
            namespace: "imported",
            ..Cluster::CLASS
        }],
        variants: &[Variant::memory(When::InTurn).needing(&[Need::Backup])],
        function: one_cluster!(recovery::import::run),
    },
    Scenario {
        name: "a rotation is moved and aborted, and upstream's providers take over",
        clusters: &[Cluster {
            index: 37,
            control_plane: 1,
            workers: 1,
            ..Cluster::CLASS
        }],
        variants: &[Variant::memory(When::InTurn)],
        function: one_cluster!(rotation::moved_and_aborted),
    },
    Scenario {
        name: "all credentials are rotated while the cluster serves",
        clusters: &[Cluster {
            index: 34,
            control_plane: 1,
            workers: 1,
            ..Cluster::CLASS
        }],
        variants: &[Variant::sandbox(When::Soak).needing(&[Need::Backup])],
        function: one_cluster!(rotation::of_everything),
    },
    Scenario {
        name: "no write fails in a rollout of three behind a load balancer",
        clusters: &[Cluster {
            index: 35,
            control_plane: 3,
            workers: 0,
            boot: BootFormat::CloudConfig,
            endpoint: Endpoint::LoadBalancer,
            ..Cluster::CLASS
        }],
        variants: &[Variant::sandbox(When::Soak)],
        function: one_cluster!(rotation::rollout),
    },
    Scenario {
        name: "no write fails in a rollout with a virtual address",
        clusters: &[Cluster {
            index: 36,
            control_plane: 1,
            workers: 0,
            ..Cluster::CLASS
        }],
        variants: &[Variant::sandbox(When::InTurn)],
        function: one_cluster!(rotation::rollout),
    },
    Scenario {
        name: "no write fails when three share a virtual address",
        clusters: &[Cluster {
            index: 38,
            control_plane: 3,
            workers: 0,
            ..Cluster::CLASS
        }],
        variants: &[Variant::sandbox(When::Soak)],
        function: one_cluster!(rotation::rollout),
    },
    Scenario {
        name: "killed at one effect per cluster: part 1 of 3",
        clusters: &[Cluster {
            index: 47,
            control_plane: 1,
            workers: 1,
            ..Cluster::CLASS
        }],
        variants: &[Variant::memory(When::Soak)],
        function: one_cluster!(crashes::at_every_third_point::<0>),
    },
    Scenario {
        name: "killed at one effect per cluster: part 2 of 3",
        clusters: &[Cluster {
            index: 48,
            control_plane: 1,
            workers: 1,
            ..Cluster::CLASS
        }],
        variants: &[Variant::memory(When::Soak)],
        function: one_cluster!(crashes::at_every_third_point::<1>),
    },
    Scenario {
        name: "killed at one effect per cluster: part 3 of 3",
        clusters: &[Cluster {
            index: 49,
            control_plane: 1,
            workers: 1,
            ..Cluster::CLASS
        }],
        variants: &[Variant::memory(When::Soak)],
        function: one_cluster!(crashes::at_every_third_point::<2>),
    },
    Scenario {
        name: "killed at one effect per cluster: the creation of a volume",
        clusters: &[Cluster {
            index: 8,
            control_plane: 1,
            workers: 1,
            ..Cluster::CLASS
        }],
        variants: &[Variant::sandbox(When::Soak)],
        function: one_cluster!(crashes::at_slow_effects),
    },
];
