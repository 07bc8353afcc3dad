# This file is frozen: a change could replace the machines of its users. New settings go into the class `basalt-v1`.
# Variables without a default are required, and so is DCS_DATASTORE_CLUSTER or DCS_DATASTORE. `site.yaml` is an example
# of the Secret and the pools that must exist in the namespace. clusterctl inserts values as they are, so names of
# Kubernetes objects have the tag `!!str`, and other texts are blocks (`|2-`), in which no character has a meaning.
# A substitution of the form A/(A:=-)/text inserts its text only if the variable A is set.
# These variables are used only in such texts: ${DCS_NO_PROXY:=localhost} ${DCS_OIDC_CLIENT_ID:=kubernetes}
# ${DCS_OIDC_USERNAME_CLAIM:=email} ${DCS_OIDC_GROUPS_CLAIM:=groups}
# Core Cluster API needs the feature gate `ClusterTopology`. Pools need one free entry more than machines, for updates.
apiVersion: cluster.x-k8s.io/v1beta2
kind: Cluster
metadata:
  name: !!str ${CLUSTER_NAME}
  namespace: !!str ${NAMESPACE}
  labels:
    cluster.x-k8s.io/cluster-name: "${CLUSTER_NAME}"
    # With another value, the ClusterResourceSet below does not select the cluster.
    infrastructure.cluster.x-k8s.io/network-plugin: "${DCS_NETWORK_PLUGIN:=flannel}"
    # These select the other ClusterResourceSets. The first two are `none` unless their variable is set:
    # ${DCS_STORAGE_PATH:=""}
    # ${DCS_SERVICE_ADDRESSES:=[]}
    infrastructure.cluster.x-k8s.io/storage: ${DCS_STORAGE_PATH/${DCS_STORAGE_PATH:=-}/local-path #}none
    infrastructure.cluster.x-k8s.io/service-load-balancer: ${DCS_SERVICE_ADDRESSES/${DCS_SERVICE_ADDRESSES:=-}/metallb #}none
    infrastructure.cluster.x-k8s.io/network-policies: "${DCS_NETWORK_POLICIES:=false}"
  annotations:
    infrastructure.cluster.x-k8s.io/verify-kubelets: "true" # See the patch of this name in the ClusterClass.
    infrastructure.cluster.x-k8s.io/hardened: "true" # See the patch `hardening`.
spec:
  clusterNetwork:
    pods:
      cidrBlocks: ["${POD_CIDR:=10.244.0.0/16}"]
    services:
      cidrBlocks: ["${SERVICE_CIDR:=10.96.0.0/12}"]
  topology:
    classRef:
      name: dcs
    version: ${KUBERNETES_VERSION}
    controlPlane:
      replicas: ${CONTROL_PLANE_MACHINE_COUNT}
    workers:
      machineDeployments:
      - class: workers
        name: workers
        replicas: ${WORKER_MACHINE_COUNT}
        rollout:
          strategy:
            type: RollingUpdate
            rollingUpdate: # With DCS_STORAGE_PATH, a worker is deleted first, so that its successor gets its disks.
              maxSurge: ${DCS_STORAGE_PATH/${DCS_STORAGE_PATH:=-}/0 #}1
              maxUnavailable: ${DCS_STORAGE_PATH/${DCS_STORAGE_PATH:=-}/1 #}0
    variables:
    - name: controlPlaneEndpoint
      value:
        host: |2-
          ${DCS_CONTROL_PLANE_HOST}
        port: ${DCS_CONTROL_PLANE_PORT:=6443}
${DCS_CONTROL_PLANE_VRID/${DCS_CONTROL_PLANE_VRID}/}${DCS_CONTROL_PLANE_VRID/${DCS_CONTROL_PLANE_VRID:=-}/
        vrid: }${DCS_CONTROL_PLANE_VRID}
    - name: credentialsSecret
      value: !!str ${DCS_CREDENTIALS_SECRET:=dcs-credentials}
${DCS_IDENTITY/${DCS_IDENTITY}/}${DCS_IDENTITY/${DCS_IDENTITY:=-}/
    - name: identity # It replaces the Secret.
      value: !!str }${DCS_IDENTITY}
${DCS_POD_SECURITY/${DCS_POD_SECURITY}/}${DCS_POD_SECURITY/${DCS_POD_SECURITY:=-}/
    - name: podSecurity
      value: }${DCS_POD_SECURITY}
${DCS_OIDC_ISSUER/${DCS_OIDC_ISSUER}/}${DCS_OIDC_ISSUER/${DCS_OIDC_ISSUER:=-}/
    - name: oidc
      value:
        issuer: |2-
          }${DCS_OIDC_ISSUER}${DCS_OIDC_ISSUER/${DCS_OIDC_ISSUER:=-}/
        clientID: |2-
          }${DCS_OIDC_ISSUER/${DCS_OIDC_ISSUER:=-}/${DCS_OIDC_CLIENT_ID:=kubernetes}}${DCS_OIDC_ISSUER/${DCS_OIDC_ISSUER:=-}/
        usernameClaim: |2-
          }${DCS_OIDC_ISSUER/${DCS_OIDC_ISSUER:=-}/${DCS_OIDC_USERNAME_CLAIM:=email}}${DCS_OIDC_ISSUER/${DCS_OIDC_ISSUER:=-}/
        groupsClaim: |2-
          }${DCS_OIDC_ISSUER/${DCS_OIDC_ISSUER:=-}/${DCS_OIDC_GROUPS_CLAIM:=groups}}${DCS_OIDC_ISSUER/${DCS_OIDC_ISSUER:=-}/
        ca: "}${DCS_OIDC_ISSUER/${DCS_OIDC_ISSUER:=-}/${DCS_OIDC_CA_B64}}${DCS_OIDC_ISSUER/${DCS_OIDC_ISSUER:=-}/"}
${DCS_REGISTRY/${DCS_REGISTRY}/}${DCS_REGISTRY/${DCS_REGISTRY:=-}/
    - name: registry
      value:
        name: |2-
          }${DCS_REGISTRY}${DCS_REGISTRY/${DCS_REGISTRY:=-}/
        ca: "}${DCS_REGISTRY/${DCS_REGISTRY:=-}/${DCS_REGISTRY_CA_B64}}${DCS_REGISTRY/${DCS_REGISTRY:=-}/"
        loginSecret: "}${DCS_REGISTRY/${DCS_REGISTRY:=-}/${DCS_REGISTRY_LOGIN_SECRET}}${DCS_REGISTRY/${DCS_REGISTRY:=-}/"}
${DCS_PROXY/${DCS_PROXY}/}${DCS_PROXY/${DCS_PROXY:=-}/
    - name: proxy
      value:
        url: |2-
          }${DCS_PROXY}${DCS_PROXY/${DCS_PROXY:=-}/
        except: |2-
          }${DCS_PROXY/${DCS_PROXY:=-}/${DCS_NO_PROXY:=localhost}}
${DCS_SERVICE_ADDRESSES/${DCS_SERVICE_ADDRESSES}/}${DCS_SERVICE_ADDRESSES/${DCS_SERVICE_ADDRESSES:=-}/
    - name: serviceAddresses
      value: }${DCS_SERVICE_ADDRESSES}
    - name: vmTemplate
      value: |2-
        ${DCS_VM_TEMPLATE}
    - name: controlPlaneMachines
      value:
        pool: !!str ${DCS_CONTROL_PLANE_POOL:=control-plane}
        cpus: ${DCS_CONTROL_PLANE_CPUS:=4}
        memory: ${DCS_CONTROL_PLANE_MEMORY:=8192}
    - name: workerMachines
      value:
        pool: !!str ${DCS_WORKER_POOL:=workers}
        cpus: ${DCS_WORKER_CPUS:=4}
        memory: ${DCS_WORKER_MEMORY:=8192}
---
apiVersion: addons.cluster.x-k8s.io/v1beta2
kind: ClusterResourceSet
metadata:
  name: ${CLUSTER_NAME}-flannel
  namespace: !!str ${NAMESPACE}
  labels:
    infrastructure.cluster.x-k8s.io/add-on: flannel
spec:
  strategy: Reconcile # Changes of the ConfigMap reach the cluster.
  clusterSelector:
    matchLabels:
      cluster.x-k8s.io/cluster-name: "${CLUSTER_NAME}"
      infrastructure.cluster.x-k8s.io/network-plugin: flannel
  resources:
  - kind: ConfigMap
    name: ${CLUSTER_NAME}-flannel
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: ${CLUSTER_NAME}-flannel
  namespace: !!str ${NAMESPACE}
  labels:
    infrastructure.cluster.x-k8s.io/add-on: flannel
data:
  flannel.yaml: |
    apiVersion: v1
    kind: ServiceAccount
    metadata: {name: flannel, namespace: kube-system}
    ---
    apiVersion: rbac.authorization.k8s.io/v1
    kind: ClusterRole
    metadata: {name: "basalt:flannel"}
    rules:
    - {apiGroups: [""], resources: [nodes], verbs: [get, list, watch]}
    - {apiGroups: [""], resources: [nodes/status], verbs: [patch]}
    ---
    apiVersion: rbac.authorization.k8s.io/v1
    kind: ClusterRoleBinding
    metadata: {name: "basalt:flannel"}
    roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: "basalt:flannel"}
    subjects:
    - {kind: ServiceAccount, name: flannel, namespace: kube-system}
    ---
    apiVersion: v1
    kind: ConfigMap
    metadata: {name: flannel, namespace: kube-system}
    data:
      net-conf.json: |
        {"Network": "${POD_CIDR:=10.244.0.0/16}", "Backend": {"Type": "vxlan"}}
      configure-cni.sh: |
        # Connects pods to the subnet that flanneld has set up, with the standard CNI plugins of the node.
        set -eu
        until [ -f /run/flannel/subnet.env ]; do sleep 1; done
        . /run/flannel/subnet.env
        # The variable has the first address of the subnet, such as 10.244.1.1/24.
        IFS=./ read -r a b c d length <<END
        $FLANNEL_SUBNET
        END
        cat >/etc/cni/net.d/.flannel <<END
        {"cniVersion": "1.0.0", "name": "flannel", "plugins": [
          {"type": "bridge", "bridge": "cni0", "mtu": $FLANNEL_MTU, "isDefaultGateway": true, "hairpinMode": true,
           "ipam": {"type": "host-local", "dataDir": "/run/cni/networks",
                    "ranges": [[{"subnet": "$a.$b.$c.$((d - 1))/$length"}]], "routes": [{"dst": "$FLANNEL_NETWORK"}]}},
          {"type": "portmap", "capabilities": {"portMappings": true}}]}
        END
        mv /etc/cni/net.d/.flannel /etc/cni/net.d/10-flannel.conflist
    ---
    apiVersion: apps/v1
    kind: DaemonSet
    metadata: {name: flannel, namespace: kube-system}
    spec:
      selector:
        matchLabels: {k8s-app: flannel}
      template:
        metadata:
          labels: {k8s-app: flannel}
        spec:
          serviceAccountName: flannel
          priorityClassName: system-node-critical
          hostNetwork: true
          tolerations:
          - operator: Exists
          containers:
          - name: flanneld
            env:
            - {name: NODE_NAME, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}
            - {name: HOST_IP, valueFrom: {fieldRef: {fieldPath: status.hostIP}}}
            lifecycle:
              postStart:
                exec:
                  command: [/bin/sh, /etc/kube-flannel/configure-cni.sh]
            resources:
              requests: {cpu: 100m, memory: 64Mi}
            securityContext:
              capabilities:
                add: [NET_ADMIN, NET_RAW]
            volumeMounts:
            - {name: settings, mountPath: /etc/kube-flannel, readOnly: true}
            - {name: lease, mountPath: /run/flannel}
            - {name: cni, mountPath: /etc/cni/net.d}
            - {name: xtables-lock, mountPath: /run/xtables.lock}
            image: "${DCS_FLANNEL_IMAGE_REPOSITORY:=ghcr.io/flannel-io}/flannel:v0.28.9"
            # The tunnel uses the address of the node, not that of another NIC or the virtual address of the API server.
            command: [/opt/bin/flanneld, --kube-subnet-mgr, --ip-masq, --iface=$(HOST_IP)]
          volumes:
          - {name: lease, emptyDir: {}}
          - {name: cni, hostPath: {path: /etc/cni/net.d, type: DirectoryOrCreate}}
          - {name: xtables-lock, hostPath: {path: /run/xtables.lock, type: FileOrCreate}}
          - {name: settings, configMap: {name: flannel}}
---
apiVersion: addons.cluster.x-k8s.io/v1beta2
kind: ClusterResourceSet
metadata:
  name: ${CLUSTER_NAME}-storage
  namespace: !!str ${NAMESPACE}
  labels:
    infrastructure.cluster.x-k8s.io/add-on: storage
spec:
  strategy: Reconcile
  clusterSelector:
    matchLabels:
      cluster.x-k8s.io/cluster-name: "${CLUSTER_NAME}"
      infrastructure.cluster.x-k8s.io/storage: local-path
  resources:
  - kind: ConfigMap
    name: ${CLUSTER_NAME}-storage
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: ${CLUSTER_NAME}-storage
  namespace: !!str ${NAMESPACE}
  labels:
    infrastructure.cluster.x-k8s.io/add-on: storage
    clusterctl.cluster.x-k8s.io/move: "" # It has no owner while the add-on is off.
data:
  local-path.yaml: |
    # Runs local-path-provisioner, by Rancher Labs (Apache-2.0).
    apiVersion: v1
    kind: Namespace
    metadata:
      name: local-path-storage
      labels: # Helper pods mount the disk of their node.
        pod-security.kubernetes.io/audit: privileged
        pod-security.kubernetes.io/enforce: privileged
        pod-security.kubernetes.io/warn: privileged
    ---
    apiVersion: v1
    kind: ServiceAccount
    metadata: {name: local-path-provisioner, namespace: local-path-storage}
    ---
    # Helper pods need no rights.
    apiVersion: v1
    kind: ServiceAccount
    metadata: {name: helper, namespace: local-path-storage}
    ---
    apiVersion: rbac.authorization.k8s.io/v1
    kind: ClusterRole
    metadata: {name: "basalt:local-path-provisioner"}
    rules:
    - {apiGroups: [""], resources: [nodes], verbs: [get, list, watch]}
    - {apiGroups: [""], resources: [persistentvolumeclaims], verbs: [get, list, watch, update]}
    - {apiGroups: [""], resources: [persistentvolumes], verbs: [get, list, watch, create, patch, update, delete]}
    - {apiGroups: [""], resources: [events], verbs: [create, patch]}
    - {apiGroups: [storage.k8s.io], resources: [storageclasses], verbs: [get, list, watch]}
    ---
    apiVersion: rbac.authorization.k8s.io/v1
    kind: ClusterRoleBinding
    metadata: {name: "basalt:local-path-provisioner"}
    roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: "basalt:local-path-provisioner"}
    subjects:
    - {kind: ServiceAccount, name: local-path-provisioner, namespace: local-path-storage}
    ---
    apiVersion: rbac.authorization.k8s.io/v1
    kind: Role
    metadata: {name: "basalt:local-path-provisioner", namespace: local-path-storage}
    rules:
    - {apiGroups: [""], resources: [pods], verbs: [get, list, watch, create, delete]}
    - {apiGroups: [""], resources: [configmaps, pods/log], verbs: [get]}
    ---
    apiVersion: rbac.authorization.k8s.io/v1
    kind: RoleBinding
    metadata: {name: "basalt:local-path-provisioner", namespace: local-path-storage}
    roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: "basalt:local-path-provisioner"}
    subjects:
    - {kind: ServiceAccount, name: local-path-provisioner, namespace: local-path-storage}
    ---
    apiVersion: apps/v1
    kind: Deployment
    metadata: {name: local-path-provisioner, namespace: local-path-storage}
    spec:
      selector:
        matchLabels: {k8s-app: local-path-provisioner}
      strategy: {type: Recreate} # It has no leader election.
      template:
        metadata:
          labels: {k8s-app: local-path-provisioner}
        spec:
          serviceAccountName: local-path-provisioner
          priorityClassName: system-cluster-critical
          securityContext: {runAsNonRoot: true, runAsUser: 65534}
          containers:
          - name: local-path-provisioner
            image: docker.io/rancher/local-path-provisioner:v0.0.37
            command: [local-path-provisioner, start, --config=/etc/config/config.json, --service-account-name=helper]
            env:
            - {name: POD_NAMESPACE, valueFrom: {fieldRef: {fieldPath: metadata.namespace}}}
            - {name: CONFIG_MOUNT_PATH, value: /etc/config}
            livenessProbe:
              httpGet: {path: /health, port: 8080}
              timeoutSeconds: 5
            resources:
              requests: {cpu: 20m, memory: 64Mi}
            securityContext:
              allowPrivilegeEscalation: false
              readOnlyRootFilesystem: true
              capabilities: {drop: [ALL]}
            volumeMounts:
            - {name: settings, mountPath: /etc/config, readOnly: true}
          volumes:
          - {name: settings, configMap: {name: local-path-config}}
    ---
    apiVersion: storage.k8s.io/v1
    kind: StorageClass
    metadata:
      name: local-path
      annotations:
        storageclass.kubernetes.io/is-default-class: "true"
        defaultVolumeType: local # Unlike with hostPath, a pod does not start with an empty directory if its data is missing.
    provisioner: rancher.io/local-path
    reclaimPolicy: Delete
    volumeBindingMode: WaitForFirstConsumer
    allowedTopologies: # The provider labels the nodes whose successors get their name and their disks.
    - matchLabelExpressions:
      - {key: infrastructure.cluster.x-k8s.io/persistent-disks, values: ["true"]}
    ---
    apiVersion: v1
    kind: ConfigMap
    metadata: {name: local-path-config, namespace: local-path-storage}
    data:
      setup: |
        # The directory above the volume must be the root of a file system. Otherwise it is on the system disk.
        set -eu
        while read -r _ _ _ root target _; do
          case "$root $VOL_DIR" in
          "/ $target"/pvc-*) exec mkdir -m 0777 -p "$VOL_DIR" ;;
          esac
        done </proc/self/mountinfo
        echo "no disk is mounted for $VOL_DIR; the directory above it must be the path of a persistent disk" >&2
        exit 1
      teardown: |
        rm -rf "$VOL_DIR"
      helperPod.yaml: |
        apiVersion: v1
        kind: Pod
        metadata: {name: helper}
        spec:
          priorityClassName: system-node-critical
          tolerations:
          - operator: Exists
          containers:
          - name: helper-pod # The provisioner reads the log of this container.
            image: docker.io/library/busybox:1.37.0
      config.json: |
        {"nodePathMap": [{"node": "DEFAULT_PATH_FOR_NON_LISTED_NODES", "paths": ["${DCS_STORAGE_PATH:=/var/data}"]}]}
---
apiVersion: addons.cluster.x-k8s.io/v1beta2
kind: ClusterResourceSet
metadata:
  name: ${CLUSTER_NAME}-metallb
  namespace: !!str ${NAMESPACE}
  labels:
    infrastructure.cluster.x-k8s.io/add-on: metallb
spec:
  strategy: Reconcile
  clusterSelector:
    matchLabels:
      cluster.x-k8s.io/cluster-name: "${CLUSTER_NAME}"
      infrastructure.cluster.x-k8s.io/service-load-balancer: metallb
  resources:
  - kind: ConfigMap
    name: ${CLUSTER_NAME}-metallb
  - kind: Secret # The provider writes it, from serviceAddresses of the DCSCluster.
    name: ${CLUSTER_NAME}-service-addresses
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: ${CLUSTER_NAME}-metallb
  namespace: !!str ${NAMESPACE}
  labels:
    infrastructure.cluster.x-k8s.io/add-on: metallb
    clusterctl.cluster.x-k8s.io/move: "" # It has no owner while the add-on is off.
data:
  metallb.yaml: |
    # Runs MetalLB, by the MetalLB authors (Apache-2.0), in layer 2 mode.
    # The kinds of MetalLB, without its schemas. It does not start unless all of them exist.
    apiVersion: apiextensions.k8s.io/v1
    kind: CustomResourceDefinition
    metadata: {name: bfdprofiles.metallb.io}
    spec:
      group: metallb.io
      names: {kind: BFDProfile, plural: bfdprofiles}
      scope: Namespaced
      versions:
      - name: v1beta1
        storage: true
        served: true
        subresources: {status: {}}
        schema: {openAPIV3Schema: {type: object, x-kubernetes-preserve-unknown-fields: true}}
    ---
    apiVersion: apiextensions.k8s.io/v1
    kind: CustomResourceDefinition
    metadata: {name: bgpadvertisements.metallb.io}
    spec:
      group: metallb.io
      names: {kind: BGPAdvertisement, plural: bgpadvertisements}
      scope: Namespaced
      versions:
      - name: v1beta1
        storage: true
        served: true
        subresources: {status: {}}
        schema: {openAPIV3Schema: {type: object, x-kubernetes-preserve-unknown-fields: true}}
    ---
    apiVersion: apiextensions.k8s.io/v1
    kind: CustomResourceDefinition
    metadata: {name: bgppeers.metallb.io}
    spec:
      group: metallb.io
      names: {kind: BGPPeer, plural: bgppeers}
      scope: Namespaced
      versions:
      - name: v1beta1
        storage: false
        served: true
        subresources: {status: {}}
        schema: {openAPIV3Schema: {type: object, x-kubernetes-preserve-unknown-fields: true}}
      - name: v1beta2
        storage: true
        served: true
        subresources: {status: {}}
        schema: {openAPIV3Schema: {type: object, x-kubernetes-preserve-unknown-fields: true}}
    ---
    apiVersion: apiextensions.k8s.io/v1
    kind: CustomResourceDefinition
    metadata: {name: communities.metallb.io}
    spec:
      group: metallb.io
      names: {kind: Community, plural: communities}
      scope: Namespaced
      versions:
      - name: v1beta1
        storage: true
        served: true
        subresources: {status: {}}
        schema: {openAPIV3Schema: {type: object, x-kubernetes-preserve-unknown-fields: true}}
    ---
    apiVersion: apiextensions.k8s.io/v1
    kind: CustomResourceDefinition
    metadata: {name: configurationstates.metallb.io}
    spec:
      group: metallb.io
      names: {kind: ConfigurationState, plural: configurationstates}
      scope: Namespaced
      versions:
      - name: v1beta1
        storage: true
        served: true
        subresources: {status: {}}
        schema: {openAPIV3Schema: {type: object, x-kubernetes-preserve-unknown-fields: true}}
    ---
    apiVersion: apiextensions.k8s.io/v1
    kind: CustomResourceDefinition
    metadata: {name: ipaddresspools.metallb.io}
    spec:
      group: metallb.io
      names: {kind: IPAddressPool, plural: ipaddresspools}
      scope: Namespaced
      versions:
      - name: v1beta1
        storage: true
        served: true
        subresources: {status: {}}
        schema: {openAPIV3Schema: {type: object, x-kubernetes-preserve-unknown-fields: true}}
    ---
    apiVersion: apiextensions.k8s.io/v1
    kind: CustomResourceDefinition
    metadata: {name: l2advertisements.metallb.io}
    spec:
      group: metallb.io
      names: {kind: L2Advertisement, plural: l2advertisements}
      scope: Namespaced
      versions:
      - name: v1beta1
        storage: true
        served: true
        subresources: {status: {}}
        schema: {openAPIV3Schema: {type: object, x-kubernetes-preserve-unknown-fields: true}}
    ---
    apiVersion: apiextensions.k8s.io/v1
    kind: CustomResourceDefinition
    metadata: {name: servicebgpstatuses.metallb.io}
    spec:
      group: metallb.io
      names: {kind: ServiceBGPStatus, plural: servicebgpstatuses}
      scope: Namespaced
      versions:
      - name: v1beta1
        storage: true
        served: true
        subresources: {status: {}}
        schema: {openAPIV3Schema: {type: object, x-kubernetes-preserve-unknown-fields: true}}
    ---
    apiVersion: apiextensions.k8s.io/v1
    kind: CustomResourceDefinition
    metadata: {name: servicel2statuses.metallb.io}
    spec:
      group: metallb.io
      names: {kind: ServiceL2Status, plural: servicel2statuses}
      scope: Namespaced
      versions:
      - name: v1beta1
        storage: true
        served: true
        subresources: {status: {}}
        schema: {openAPIV3Schema: {type: object, x-kubernetes-preserve-unknown-fields: true}}
    ---
    apiVersion: v1
    kind: Namespace
    metadata:
      name: metallb-system
      labels: # Speakers use the network of their node.
        pod-security.kubernetes.io/audit: privileged
        pod-security.kubernetes.io/enforce: privileged
        pod-security.kubernetes.io/warn: privileged
    ---
    apiVersion: v1
    kind: ServiceAccount
    metadata: {name: controller, namespace: metallb-system}
    ---
    apiVersion: v1
    kind: ServiceAccount
    metadata: {name: speaker, namespace: metallb-system}
    ---
    apiVersion: rbac.authorization.k8s.io/v1
    kind: ClusterRole
    metadata: {name: "basalt:metallb"}
    rules:
    - {apiGroups: [""], resources: [namespaces, nodes, services], verbs: [get, list, watch]}
    - {apiGroups: [""], resources: [events], verbs: [create, patch]}
    - {apiGroups: [discovery.k8s.io], resources: [endpointslices], verbs: [get, list, watch]}
    - {apiGroups: [metallb.io], resources: [configurationstates, servicel2statuses], verbs: [get, list, watch]}
    ---
    apiVersion: rbac.authorization.k8s.io/v1
    kind: ClusterRoleBinding
    metadata: {name: "basalt:metallb"}
    roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: "basalt:metallb"}
    subjects:
    - {kind: ServiceAccount, name: controller, namespace: metallb-system}
    - {kind: ServiceAccount, name: speaker, namespace: metallb-system}
    ---
    apiVersion: rbac.authorization.k8s.io/v1
    kind: Role
    metadata: {name: "basalt:metallb", namespace: metallb-system}
    rules:
    - {apiGroups: [""], resources: [configmaps, pods, secrets], verbs: [get, list, watch]}
    - {apiGroups: [metallb.io], resources: [bfdprofiles, bgpadvertisements, bgppeers, communities], verbs: [get, list, watch]}
    - {apiGroups: [metallb.io], resources: [ipaddresspools, l2advertisements], verbs: [get, list, watch]}
    - {apiGroups: [metallb.io], resources: [configurationstates, configurationstates/status], verbs: [get, list, watch, create, patch, update, delete]}
    - {apiGroups: [metallb.io], resources: [servicebgpstatuses, servicebgpstatuses/status], verbs: [get, list, watch, create, patch, update, delete]}
    - {apiGroups: [metallb.io], resources: [servicel2statuses, servicel2statuses/status], verbs: [get, list, watch, create, patch, update, delete]}
    ---
    apiVersion: rbac.authorization.k8s.io/v1
    kind: RoleBinding
    metadata: {name: "basalt:metallb", namespace: metallb-system}
    roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: "basalt:metallb"}
    subjects:
    - {kind: ServiceAccount, name: controller, namespace: metallb-system}
    - {kind: ServiceAccount, name: speaker, namespace: metallb-system}
    ---
    apiVersion: rbac.authorization.k8s.io/v1
    kind: ClusterRole
    metadata: {name: "basalt:metallb-controller"}
    rules:
    - {apiGroups: [""], resources: [services/status], verbs: [update]}
    ---
    apiVersion: rbac.authorization.k8s.io/v1
    kind: ClusterRoleBinding
    metadata: {name: "basalt:metallb-controller"}
    roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: "basalt:metallb-controller"}
    subjects:
    - {kind: ServiceAccount, name: controller, namespace: metallb-system}
    ---
    apiVersion: rbac.authorization.k8s.io/v1
    kind: Role
    metadata: {name: "basalt:metallb-controller", namespace: metallb-system}
    rules:
    - {apiGroups: [""], resources: [secrets], verbs: [create]}
    - {apiGroups: [apps], resources: [deployments], verbs: [get]}
    - {apiGroups: [metallb.io], resources: [ipaddresspools/status], verbs: [update]}
    ---
    apiVersion: rbac.authorization.k8s.io/v1
    kind: RoleBinding
    metadata: {name: "basalt:metallb-controller", namespace: metallb-system}
    roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: "basalt:metallb-controller"}
    subjects:
    - {kind: ServiceAccount, name: controller, namespace: metallb-system}
    ---
    apiVersion: v1
    kind: ConfigMap
    metadata: {name: speaker, namespace: metallb-system}
    data:
      excludel2.yaml: |
        announcedInterfacesToExclude: [^cali, ^cni, ^flannel, ^kube-ipvs, ^lxc, ^veth]
    ---
    apiVersion: apps/v1
    kind: Deployment
    metadata: {name: controller, namespace: metallb-system}
    spec:
      selector:
        matchLabels: {k8s-app: controller}
      strategy: {type: Recreate} # It has no leader election.
      template:
        metadata:
          labels: {k8s-app: controller}
        spec:
          serviceAccountName: controller
          priorityClassName: system-cluster-critical
          securityContext: {runAsNonRoot: true, runAsUser: 65534}
          containers:
          - name: controller
            image: quay.io/metallb/controller:v0.16.2
            # The webhook of the provider validates the addresses.
            args: [--port=0, --webhook-mode=disabled, --deployment=controller, --ml-secret-name=memberlist]
            env:
            - {name: METALLB_POD_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
            livenessProbe:
              httpGet: {path: /healthz, port: 17472}
              timeoutSeconds: 5
            readinessProbe:
              httpGet: {path: /readyz, port: 17472}
              timeoutSeconds: 5
            resources:
              requests: {cpu: 20m, memory: 64Mi}
            securityContext:
              allowPrivilegeEscalation: false
              readOnlyRootFilesystem: true
              capabilities: {drop: [ALL]}
    ---
    apiVersion: apps/v1
    kind: DaemonSet
    metadata: {name: speaker, namespace: metallb-system}
    spec:
      selector:
        matchLabels: {k8s-app: speaker}
      template:
        metadata:
          labels: {k8s-app: speaker}
        spec:
          serviceAccountName: speaker
          priorityClassName: system-node-critical
          hostNetwork: true
          tolerations:
          - operator: Exists
          # Otherwise a new node announces addresses before it reaches any pod. Taints cannot prevent that: a node with the
          # name of its predecessor inherits this pod.
          initContainers:
          - name: wait-for-pod-network
            image: docker.io/library/busybox:1.37.0
            command: [/bin/sh, -c, 'while :; do for file in /cni/*.conf /cni/*.conflist /cni/*.json; do [ -e "$file" ] && exit; done; sleep 1; done']
            securityContext:
              allowPrivilegeEscalation: false
              readOnlyRootFilesystem: true
              capabilities: {drop: [ALL]}
            volumeMounts:
            - {name: cni, mountPath: /cni, readOnly: true}
          containers:
          - name: speaker
            image: quay.io/metallb/speaker:v0.16.2
            args: [--port=0, --ml-labels=k8s-app=speaker, --ml-secret-key-path=/etc/memberlist]
            env:
            - {name: METALLB_NODE_NAME, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}
            - {name: METALLB_POD_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
            - {name: METALLB_ML_BIND_ADDR, valueFrom: {fieldRef: {fieldPath: status.podIP}}}
            livenessProbe:
              httpGet: {host: 127.0.0.1, path: /healthz, port: 17472}
              timeoutSeconds: 5
            readinessProbe:
              httpGet: {host: 127.0.0.1, path: /readyz, port: 17472}
              timeoutSeconds: 5
            resources:
              requests: {cpu: 20m, memory: 64Mi}
            securityContext:
              allowPrivilegeEscalation: false
              readOnlyRootFilesystem: true
              capabilities: {drop: [ALL], add: [NET_RAW]}
            volumeMounts:
            - {name: settings, mountPath: /etc/metallb, readOnly: true}
            - {name: memberlist, mountPath: /etc/memberlist, readOnly: true}
          terminationGracePeriodSeconds: 2
          volumes:
          - {name: settings, configMap: {name: speaker}}
          - {name: cni, hostPath: {path: /etc/cni/net.d, type: DirectoryOrCreate}}
          - {name: memberlist, secret: {secretName: memberlist}}
    ---
    apiVersion: metallb.io/v1beta1
    kind: L2Advertisement
    metadata: {name: default, namespace: metallb-system}
    spec:
      ipAddressPools: [default]
---
apiVersion: addons.cluster.x-k8s.io/v1beta2
kind: ClusterResourceSet
metadata:
  name: ${CLUSTER_NAME}-network-policies
  namespace: !!str ${NAMESPACE}
  labels:
    infrastructure.cluster.x-k8s.io/add-on: network-policies
spec:
  strategy: Reconcile
  clusterSelector:
    matchLabels:
      cluster.x-k8s.io/cluster-name: "${CLUSTER_NAME}"
      infrastructure.cluster.x-k8s.io/network-policies: "true"
  resources:
  - kind: ConfigMap
    name: ${CLUSTER_NAME}-network-policies
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: ${CLUSTER_NAME}-network-policies
  namespace: !!str ${NAMESPACE}
  labels:
    infrastructure.cluster.x-k8s.io/add-on: network-policies
    clusterctl.cluster.x-k8s.io/move: "" # It has no owner while the add-on is off.
data:
  network-policies.yaml: |
    # Runs kube-network-policies, by the Kubernetes authors (Apache-2.0).
    apiVersion: v1
    kind: ServiceAccount
    metadata: {name: kube-network-policies, namespace: kube-system}
    ---
    apiVersion: rbac.authorization.k8s.io/v1
    kind: ClusterRole
    metadata: {name: "basalt:kube-network-policies"}
    rules:
    - {apiGroups: [""], resources: [namespaces, pods], verbs: [list, watch]}
    - {apiGroups: [networking.k8s.io], resources: [networkpolicies], verbs: [list, watch]}
    ---
    apiVersion: rbac.authorization.k8s.io/v1
    kind: ClusterRoleBinding
    metadata: {name: "basalt:kube-network-policies"}
    roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: "basalt:kube-network-policies"}
    subjects:
    - {kind: ServiceAccount, name: kube-network-policies, namespace: kube-system}
    ---
    apiVersion: apps/v1
    kind: DaemonSet
    metadata: {name: kube-network-policies, namespace: kube-system}
    spec:
      selector:
        matchLabels: {k8s-app: kube-network-policies}
      template:
        metadata:
          labels: {k8s-app: kube-network-policies}
        spec:
          serviceAccountName: kube-network-policies
          priorityClassName: system-node-critical
          hostNetwork: true
          tolerations:
          - operator: Exists
          containers:
          - name: kube-network-policies
            image: registry.k8s.io/networking/kube-network-policies:v0.8.0
            command: [/bin/netpol, --hostname-override=$(NODE_NAME), "--metrics-bind-address=127.0.0.1:9080"]
            env:
            - {name: NODE_NAME, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}
            resources:
              requests: {cpu: 20m, memory: 64Mi}
            securityContext:
              allowPrivilegeEscalation: false
              readOnlyRootFilesystem: true
              capabilities: {drop: [ALL], add: [NET_ADMIN]}
