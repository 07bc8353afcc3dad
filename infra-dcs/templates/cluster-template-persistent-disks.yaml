# This file is frozen: a change could replace the machines of its users. New settings go into the class `basalt-v1`.
# Variables without a default are required, and so is DCS_DATASTORE_CLUSTER or DCS_DATASTORE. `site.yaml` is an example
# of the Secret and the pools that must exist in the namespace. clusterctl inserts values as they are, so names of
# Kubernetes objects have the tag `!!str`, and other texts are blocks (`|2-`), in which no character has a meaning.
# A substitution of the form A/(A:=-)/text inserts its text only if the variable A is set.
# These variables are used only in such texts: ${DCS_NO_PROXY:=localhost} ${DCS_OIDC_CLIENT_ID:=kubernetes}
# ${DCS_OIDC_USERNAME_CLAIM:=email} ${DCS_OIDC_GROUPS_CLAIM:=groups}
# The entries of the pools declare persistent disks. Updates delete a machine before its replacement is created, which
# needs at least three control plane machines.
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
spec:
  clusterNetwork:
    pods:
      cidrBlocks: ["${POD_CIDR:=10.244.0.0/16}"]
    services:
      cidrBlocks: ["${SERVICE_CIDR:=10.96.0.0/12}"]
  controlPlaneRef:
    apiGroup: controlplane.cluster.x-k8s.io
    kind: KubeadmControlPlane
    name: ${CLUSTER_NAME}-control-plane
  infrastructureRef:
    apiGroup: infrastructure.cluster.x-k8s.io
    kind: DCSCluster
    name: !!str ${CLUSTER_NAME}
---
apiVersion: infrastructure.cluster.x-k8s.io/v1beta1
kind: DCSCluster
metadata:
  name: !!str ${CLUSTER_NAME}
  namespace: !!str ${NAMESPACE}
spec:
  controlPlaneLoadBalancer:
    host: |2-
      ${DCS_CONTROL_PLANE_HOST}
    port: ${DCS_CONTROL_PLANE_PORT:=6443}
${DCS_CONTROL_PLANE_VRID/${DCS_CONTROL_PLANE_VRID}/}${DCS_CONTROL_PLANE_VRID/${DCS_CONTROL_PLANE_VRID:=-}/
    vrid: }${DCS_CONTROL_PLANE_VRID}
    # `internal` if the variable is set, otherwise `external`. clusterctl has no other way to write a condition.
    type: ${DCS_CONTROL_PLANE_VRID/${DCS_CONTROL_PLANE_VRID:=-}/internal #}external
  controlPlaneHA:
    enabled: ${DCS_CONTROL_PLANE_HA:=false}
  failureDomains: ${DCS_FAILURE_DOMAINS:=[]}
${DCS_SERVICE_ADDRESSES/${DCS_SERVICE_ADDRESSES}/}${DCS_SERVICE_ADDRESSES/${DCS_SERVICE_ADDRESSES:=-}/
  serviceAddresses: }${DCS_SERVICE_ADDRESSES}
  credentialSecretRef:
    name: !!str ${DCS_CREDENTIALS_SECRET:=dcs-credentials}
${DCS_IDENTITY/${DCS_IDENTITY}/}${DCS_IDENTITY/${DCS_IDENTITY:=-}/
  identityRef: # It replaces the Secret.
    name: !!str }${DCS_IDENTITY}
  networkType: kube-ovn # has no effect
---
apiVersion: controlplane.cluster.x-k8s.io/v1beta2
kind: KubeadmControlPlane
metadata:
  name: ${CLUSTER_NAME}-control-plane
  namespace: !!str ${NAMESPACE}
spec:
  replicas: ${CONTROL_PLANE_MACHINE_COUNT}
  version: ${KUBERNETES_VERSION}
  machineTemplate:
    spec:
      infrastructureRef:
        apiGroup: infrastructure.cluster.x-k8s.io
        kind: DCSMachineTemplate
        name: ${CLUSTER_NAME}-control-plane
  kubeadmConfigSpec:
    format: ${DCS_BOOT_FORMAT:=ignition}
${DCS_SSH_KEY/${DCS_SSH_KEY}/}${DCS_SSH_KEY/${DCS_SSH_KEY:=-}/
    users:
    - name: boot
      sudo: ALL=(ALL) NOPASSWD:ALL
      sshAuthorizedKeys: ['}${DCS_SSH_KEY/${DCS_SSH_KEY:=-}/${DCS_SSH_KEY//'/''}}${DCS_SSH_KEY/${DCS_SSH_KEY:=-}/']}
    ntp:
      servers: ${DCS_NTP_SERVERS:=[]}
      # `true` if the variable is set. Otherwise, the settings of the image remain.
      enabled: ${DCS_NTP_SERVERS/${DCS_NTP_SERVERS:=-}/true #}false
    files: # With Ignition, the bootstrap provider of Cluster API refuses files without permissions.
    - path: /etc/kubernetes/patches/kubeletconfiguration+merge.yaml
      permissions: "0644"
      content: |
        # The provider issues this certificate.
        tlsCertFile: /etc/kubernetes/pki/kubelet.crt
        tlsPrivateKeyFile: /etc/kubernetes/pki/kubelet.key
    - path: /etc/containerd/registry-mirror
      permissions: "0644"
      content: "${DCS_REGISTRY_MIRROR:= }"
    - path: /etc/containerd/registry-ca.crt
      permissions: "0644"
      encoding: base64
      content: "${DCS_REGISTRY_CA_B64:=Cg==}" # The default is an empty line.
    - path: /etc/containerd/registry-setup.sh
      permissions: "0644"
      content: |
        # Sets the mirror and the authority for all registries. Without both, the settings of the image remain.
        set -eu
        cd /etc/containerd
        mirror=$(tr -d '[:space:]' <registry-mirror)
        ca=
        if grep -q '[^[:space:]]' registry-ca.crt; then ca='ca = "/etc/containerd/registry-ca.crt"'; fi
        if [ -z "$mirror$ca" ]; then exit 0; fi
        mkdir -p certs.d/_default
        exec >certs.d/_default/hosts.toml
        printf '%s\n[host]\n' "$ca"
        if [ -n "$mirror" ]; then printf '[host."%s"]\ncapabilities = ["pull", "resolve"]\n%s\n' "$mirror" "$ca"; fi
    -
      path: /etc/kubernetes/policies/audit.yaml
      permissions: "0600"
      content: |
        apiVersion: audit.k8s.io/v1
        kind: Policy
        omitStages: [RequestReceived]
        omitManagedFields: true
        rules:
        - level: Metadata
          resources: [{resources: [secrets]}]
        # Probes, heartbeats and the reads of Kubernetes itself would displace all other entries.
        - level: None
          nonResourceURLs: ["/healthz*", "/livez*", "/readyz*", /version]
        - level: None
          verbs: [get, update]
          resources: [{group: coordination.k8s.io, resources: [leases]}]
        - level: None
          verbs: [create, patch]
          resources: [{resources: [events]}, {group: events.k8s.io}]
        - level: None
          verbs: [get, list, watch]
          users: ["system:apiserver", "system:kube-controller-manager", "system:kube-scheduler"]
        - level: None
          verbs: [get, list, watch]
          userGroups: ["system:nodes"]
        # Only these requests are logged with their content. Others can have passwords, such as in the variables of a pod.
        - level: Request
          verbs: [create, update, patch]
          resources: [{group: rbac.authorization.k8s.io}]
        - level: Metadata
    -
      path: /etc/kubernetes/policies/admission.yaml
      permissions: "0600"
      content: |
        apiVersion: apiserver.config.k8s.io/v1
        kind: AdmissionConfiguration
        plugins:
        - name: PodSecurity
          configuration:
            apiVersion: pod-security.admission.config.k8s.io/v1
            kind: PodSecurityConfiguration
            exemptions:
              namespaces: [kube-system]
            defaults:
              warn: restricted
              audit: restricted
              enforce: ${DCS_POD_SECURITY:=privileged}
${DCS_OIDC_CA_B64/${DCS_OIDC_CA_B64}/}${DCS_OIDC_CA_B64/${DCS_OIDC_CA_B64:=-}/
    -
      path: /etc/kubernetes/pki/oidc-ca.crt
      permissions: "0644"
      encoding: base64
      content: "}${DCS_OIDC_CA_B64}${DCS_OIDC_CA_B64/${DCS_OIDC_CA_B64:=-}/"}
    -
      path: /etc/kubernetes/patches/kubeletconfiguration-hardening+merge.yaml
      permissions: "0644"
      content: |
        seccompDefault: true
        podPidsLimit: 4096
        kubeReserved: {memory: 512Mi, pid: "2000"}
        systemReserved: {memory: 256Mi, pid: "1000"}
        shutdownGracePeriod: 40s # Ordinary pods have 30 s, and critical pods the rest.
        shutdownGracePeriodCriticalPods: 10s
        tlsMinVersion: VersionTLS12
        tlsCipherSuites: [
          TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256,TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256,TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305,TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384,TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305,TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384
          ]
${DCS_REGISTRY/${DCS_REGISTRY}/}${DCS_REGISTRY/${DCS_REGISTRY:=-}/
    -
      path: /etc/containerd/inside/setup.sh
      permissions: "0644"
      content: |
        # Makes containerd ask one registry for every image, under the path that the image has in its own registry.
        set -eu
        umask 077
        cd /etc/containerd
        registry=$(tr -d '[:space:]' <inside/registry | sed 's|^https://||; s|/*$||')
        if ! printf '%s\n' "$registry" | grep -Eqx '[][A-Za-z0-9.:-]+(/[a-z0-9._-]+)*'; then
          echo "error: DCS_REGISTRY must be a host and a path, such as registry.example.com/kubernetes" >&2
          exit 1
        fi
        host=$(echo "$registry" | cut -d/ -f1)
        path=$(echo "$registry" | sed 's|^[^/]*||')
        login=
        if [ -f inside/login ]; then
          login=$(tr -d '[:space:]' <inside/login)
          if ! printf %s "$login" | base64 -d >/dev/null 2>&1 || ! printf %s "$login" | base64 -d | grep -q :; then
            echo "error: the key auth of DCS_REGISTRY_LOGIN_SECRET must have USER:PASSWORD in base64" >&2
            exit 1
          fi
          login="header.Authorization = \"Basic $login\""
        fi
        # A Cluster can have other authorities than its ClusterClass.
        if [ -f inside/ca.crt ]; then (echo && cat inside/ca.crt) >>registry-ca.crt; fi
        ca=
        if grep -q '[^[:space:]]' registry-ca.crt; then ca='ca = "/etc/containerd/registry-ca.crt"'; fi
        mkdir -p certs.d/_default "certs.d/$host"
        all=certs.d/_default/hosts.toml
        # A mirror is already in this file, and is asked first.
        if ! grep -q '[^[:space:]]' registry-mirror; then echo "$ca" >"$all"; fi
        chmod 600 "$all"
        entry='[host."https://%s/v2%s"]\ncapabilities = ["pull", "resolve"]\noverride_path = true\n%s\n%s\n'
        # shellcheck disable=SC2059
        printf "$entry" "$host" "$path" "$ca" "$login" >>"$all"
        # An image that is named after this registry already has the whole path.
        # shellcheck disable=SC2059
        printf "%s\n$entry" "$ca" "$host" "" "$ca" "$login" >"certs.d/$host/hosts.toml"
    - path: /etc/containerd/inside/registry
      permissions: "0644"
      content: |2-
        }${DCS_REGISTRY}
${DCS_REGISTRY_LOGIN_SECRET/${DCS_REGISTRY_LOGIN_SECRET}/}${DCS_REGISTRY_LOGIN_SECRET/${DCS_REGISTRY_LOGIN_SECRET:=-}/
    -
      path: /etc/containerd/inside/login
      permissions: "0600"
      contentFrom:
        secret:
          key: auth
          name: !!str }${DCS_REGISTRY_LOGIN_SECRET}
${DCS_PROXY/${DCS_PROXY}/}${DCS_PROXY/${DCS_PROXY:=-}/
    -
      path: /etc/systemd/system/containerd.service.d/proxy.conf
      permissions: "0644"
      content: |
        [Service]
        EnvironmentFile=/etc/containerd/proxy.env
    - path: /etc/containerd/proxy.env
      permissions: "0600"
      content: |
        HTTP_PROXY=}${DCS_PROXY}${DCS_PROXY/${DCS_PROXY:=-}/
        HTTPS_PROXY=}${DCS_PROXY}${DCS_PROXY/${DCS_PROXY:=-}/
        NO_PROXY=}${DCS_PROXY/${DCS_PROXY:=-}/${SERVICE_CIDR:=10.96.0.0/12}}${DCS_PROXY/${DCS_PROXY:=-}/,}${DCS_PROXY/${DCS_PROXY:=-}/${DCS_NO_PROXY:=localhost}}
    preKubeadmCommands:
    - sh /etc/containerd/registry-setup.sh || exit 1
${DCS_REGISTRY_MIRROR/${DCS_REGISTRY_MIRROR}/}${DCS_REGISTRY_MIRROR/${DCS_REGISTRY_MIRROR:=-}/
    - >- # Otherwise containerd appends /v2 to a path that has it already.
      sed -i 's|^.host.*/v2/..*".$|&\noverride_path = true|' /etc/containerd/certs.d/_default/hosts.toml}
${DCS_REGISTRY/${DCS_REGISTRY}/}${DCS_REGISTRY/${DCS_REGISTRY:=-}/
    - sh /etc/containerd/inside/setup.sh || exit 1}
${DCS_PROXY/${DCS_PROXY}/}${DCS_PROXY/${DCS_PROXY:=-}/
    - systemctl daemon-reload && systemctl try-restart containerd || exit 1}
${DCS_POD_SECURITY/${DCS_POD_SECURITY}/}${DCS_POD_SECURITY/${DCS_POD_SECURITY:=-}/
    - >-
      grep -Eq 'enforce: (privileged|baseline|restricted)$' /etc/kubernetes/policies/admission.yaml ||
      (echo 'error: DCS_POD_SECURITY must be privileged, baseline or restricted' >&2; false) || exit 1}
    postKubeadmCommands:
    - chmod 600 /var/lib/kubelet/config.yaml
    - install -d -m 700 /var/lib/etcd # The root of a new file system is open to all users.
    initConfiguration:
      patches:
        directory: /etc/kubernetes/patches
      nodeRegistration:
        kubeletExtraArgs:
        - name: provider-id
          value: PROVIDER_ID
        - name: node-ip
          value: NODE_IP
        - name: node-labels # The provider adds the region.
          value: topology.kubernetes.io/zone=FAILURE_DOMAIN_LABEL
    joinConfiguration:
      patches:
        directory: /etc/kubernetes/patches
      nodeRegistration:
        kubeletExtraArgs:
        - name: provider-id
          value: PROVIDER_ID
        - name: node-ip
          value: NODE_IP
        - name: node-labels # The provider adds the region.
          value: topology.kubernetes.io/zone=FAILURE_DOMAIN_LABEL
    clusterConfiguration:
      imageRepository: |2-
        ${DCS_IMAGE_REPOSITORY:=registry.k8s.io}
      encryptionAlgorithm: ECDSA-P256
      controllerManager:
        extraArgs:
        - {name: profiling, value: "false"}
        - {name: tls-min-version, value: VersionTLS12}
        - name: tls-cipher-suites
          value:
            TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256,TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256,TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305,TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384,TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305,TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384
        - {name: terminated-pod-gc-threshold, value: "1000"}
      scheduler:
        extraArgs:
        - {name: profiling, value: "false"}
        - {name: tls-min-version, value: VersionTLS12}
        - name: tls-cipher-suites
          value:
            TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256,TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256,TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305,TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384,TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305,TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384
      apiServer:
        extraVolumes:
        - name: encryption-provider
          hostPath: /etc/kubernetes/encryption-provider.conf
          mountPath: /etc/kubernetes/encryption-provider.conf
          pathType: File
          readOnly: true
        - {name: policies, hostPath: /etc/kubernetes/policies, mountPath: /etc/kubernetes/policies, pathType: Directory, readOnly: true}
        - {name: audit-log, hostPath: /var/log/kubernetes, mountPath: /var/log/kubernetes, pathType: DirectoryOrCreate}
        extraArgs:
        - name: shutdown-delay-duration # The load balancer has this time to notice that a server is leaving.
          value: 15s
        - name: encryption-provider-config
          value: /etc/kubernetes/encryption-provider.conf
        - {name: profiling, value: "false"}
        - {name: tls-min-version, value: VersionTLS12}
        - name: tls-cipher-suites
          value:
            TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256,TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256,TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305,TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384,TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305,TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384
        - {name: admission-control-config-file, value: /etc/kubernetes/policies/admission.yaml}
        - {name: audit-policy-file, value: /etc/kubernetes/policies/audit.yaml}
        - {name: audit-log-path, value: /var/log/kubernetes/audit.log}
        - {name: audit-log-maxage, value: "30"}
        - {name: audit-log-maxbackup, value: "10"}
        - {name: audit-log-maxsize, value: "100"}
        - {name: audit-log-compress, value: "true"}
        - {name: service-account-extend-token-expiration, value: "false"}
        - name: kubelet-certificate-authority
          value: /etc/kubernetes/pki/ca.crt
${DCS_OIDC_ISSUER/${DCS_OIDC_ISSUER}/}${DCS_OIDC_ISSUER/${DCS_OIDC_ISSUER:=-}/
        - name: oidc-issuer-url
          value: |2-
            }${DCS_OIDC_ISSUER}${DCS_OIDC_ISSUER/${DCS_OIDC_ISSUER:=-}/
        - name: oidc-client-id
          value: |2-
            }${DCS_OIDC_ISSUER/${DCS_OIDC_ISSUER:=-}/${DCS_OIDC_CLIENT_ID:=kubernetes}}${DCS_OIDC_ISSUER/${DCS_OIDC_ISSUER:=-}/
        - name: oidc-username-claim
          value: |2-
            }${DCS_OIDC_ISSUER/${DCS_OIDC_ISSUER:=-}/${DCS_OIDC_USERNAME_CLAIM:=email}}${DCS_OIDC_ISSUER/${DCS_OIDC_ISSUER:=-}/
        - name: oidc-groups-claim
          value: |2-
            }${DCS_OIDC_ISSUER/${DCS_OIDC_ISSUER:=-}/${DCS_OIDC_GROUPS_CLAIM:=groups}}${DCS_OIDC_ISSUER/${DCS_OIDC_ISSUER:=-}/
        - name: oidc-username-prefix # The issuer cannot name a user or a group of Kubernetes, such as system:masters.
          value: "oidc:"
        - name: oidc-groups-prefix
          value: "oidc:"
}${DCS_OIDC_ISSUER/${DCS_OIDC_ISSUER:=-}/${DCS_OIDC_CA_B64/${DCS_OIDC_CA_B64}/}}${DCS_OIDC_ISSUER/${DCS_OIDC_ISSUER:=-}/${DCS_OIDC_CA_B64/${DCS_OIDC_CA_B64:=-}/
        - name: oidc-ca-file
          value: /etc/kubernetes/pki/oidc-ca.crt}}
  rollout:
    before:
      certificatesExpiryDays: 90 # Machines are replaced before their certificates expire.
    strategy:
      type: RollingUpdate
      rollingUpdate:
        maxSurge: 0 # Each machine takes over the address and the disks of the one it replaces.
---
apiVersion: cluster.x-k8s.io/v1beta2
kind: MachineDeployment
metadata:
  name: ${CLUSTER_NAME}-workers
  namespace: !!str ${NAMESPACE}
spec:
  clusterName: !!str ${CLUSTER_NAME}
  replicas: ${WORKER_MACHINE_COUNT}
  selector: {}
  template:
    spec:
      clusterName: !!str ${CLUSTER_NAME}
      version: ${KUBERNETES_VERSION}
      bootstrap:
        configRef:
          apiGroup: bootstrap.cluster.x-k8s.io
          kind: KubeadmConfigTemplate
          name: ${CLUSTER_NAME}-workers
      infrastructureRef:
        apiGroup: infrastructure.cluster.x-k8s.io
        kind: DCSMachineTemplate
        name: ${CLUSTER_NAME}-workers
  rollout:
    strategy:
      type: RollingUpdate
      rollingUpdate:
        maxSurge: 0
        maxUnavailable: 1
---
apiVersion: infrastructure.cluster.x-k8s.io/v1beta1
kind: DCSMachineTemplate
metadata:
  name: ${CLUSTER_NAME}-control-plane
  namespace: !!str ${NAMESPACE}
  labels:
    cluster.x-k8s.io/cluster-name: "${CLUSTER_NAME}"
spec:
  template:
    spec:
      vmTemplateName: |2-
        ${DCS_VM_TEMPLATE}
      ipHostPoolRef:
        name: !!str ${DCS_CONTROL_PLANE_POOL:=control-plane}
        apiGroup: !!str ${DCS_POOL_API_GROUP:=infrastructure.cluster.x-k8s.io}
        kind: !!str ${DCS_POOL_KIND:=DCSIpHostnamePool}
      bootMediaLayout: ${DCS_BOOT_MEDIA_LAYOUT:=Ignition}
      location:
        type: folder
        name: |2-
          ${DCS_FOLDER}
      # The first use of a variable decides whether it is required. These are not:
      # ${DCS_DNS_SERVERS:=""}
      # ${DCS_DATASTORE_CLUSTER:=""}
      # ${DCS_DATASTORE:=""}
      # ${DCS_DISK_PROVISIONING:=""}
      vmConfig:
        dvSwitchName: |2-
          ${DCS_SWITCH}
        portGroupName: |2-
          ${DCS_PORT_GROUP}
        dns: |2-
          ${DCS_DNS_SERVERS}
        dcsMachineDiskSpec: # GB; 0 is the size in the VM template
        - quantity: 0
          systemVolume: true
          datastoreClusterName: |2-
            ${DCS_DATASTORE_CLUSTER}
          datastoreName: |2-
            ${DCS_DATASTORE}
          ${DCS_DISK_PROVISIONING/${DCS_DISK_PROVISIONING:=-}/provisioning: }${DCS_DISK_PROVISIONING}
        - quantity: 100
          path: /var/lib/containerd
          format: xfs
          datastoreClusterName: |2-
            ${DCS_DATASTORE_CLUSTER}
          datastoreName: |2-
            ${DCS_DATASTORE}
          ${DCS_DISK_PROVISIONING/${DCS_DISK_PROVISIONING:=-}/provisioning: }${DCS_DISK_PROVISIONING}
        - quantity: 100
          path: /var/lib/kubelet
          format: xfs
          datastoreClusterName: |2-
            ${DCS_DATASTORE_CLUSTER}
          datastoreName: |2-
            ${DCS_DATASTORE}
          ${DCS_DISK_PROVISIONING/${DCS_DISK_PROVISIONING:=-}/provisioning: }${DCS_DISK_PROVISIONING}
        - quantity: 10
          path: /var/lib/etcd
          format: xfs
          datastoreClusterName: |2-
            ${DCS_DATASTORE_CLUSTER}
          datastoreName: |2-
            ${DCS_DATASTORE}
          ${DCS_DISK_PROVISIONING/${DCS_DISK_PROVISIONING:=-}/provisioning: }${DCS_DISK_PROVISIONING}
        dcsMachineCpuSpec:
          quantity: ${DCS_CONTROL_PLANE_CPUS:=4}
        dcsMachineMemorySpec: # MB
          quantity: ${DCS_CONTROL_PLANE_MEMORY:=8192}
---
apiVersion: infrastructure.cluster.x-k8s.io/v1beta1
kind: DCSMachineTemplate
metadata:
  name: ${CLUSTER_NAME}-workers
  namespace: !!str ${NAMESPACE}
  labels:
    cluster.x-k8s.io/cluster-name: "${CLUSTER_NAME}"
spec:
  template:
    spec:
      vmTemplateName: |2-
        ${DCS_WORKER_VM_TEMPLATE:=${DCS_VM_TEMPLATE}}
      ipHostPoolRef:
        name: !!str ${DCS_WORKER_POOL:=workers}
        apiGroup: !!str ${DCS_POOL_API_GROUP:=infrastructure.cluster.x-k8s.io}
        kind: !!str ${DCS_POOL_KIND:=DCSIpHostnamePool}
      bootMediaLayout: ${DCS_BOOT_MEDIA_LAYOUT:=Ignition}
      location:
        type: folder
        name: |2-
          ${DCS_FOLDER}
      # The first use of a variable decides whether it is required. These are not:
      # ${DCS_DNS_SERVERS:=""}
      # ${DCS_DATASTORE_CLUSTER:=""}
      # ${DCS_DATASTORE:=""}
      # ${DCS_DISK_PROVISIONING:=""}
      vmConfig:
        dvSwitchName: |2-
          ${DCS_SWITCH}
        portGroupName: |2-
          ${DCS_PORT_GROUP}
        dns: |2-
          ${DCS_DNS_SERVERS}
        dcsMachineDiskSpec: # GB; 0 is the size in the VM template
        - quantity: 0
          systemVolume: true
          datastoreClusterName: |2-
            ${DCS_DATASTORE_CLUSTER}
          datastoreName: |2-
            ${DCS_DATASTORE}
          ${DCS_DISK_PROVISIONING/${DCS_DISK_PROVISIONING:=-}/provisioning: }${DCS_DISK_PROVISIONING}
        - quantity: 100
          path: /var/lib/containerd
          format: xfs
          datastoreClusterName: |2-
            ${DCS_DATASTORE_CLUSTER}
          datastoreName: |2-
            ${DCS_DATASTORE}
          ${DCS_DISK_PROVISIONING/${DCS_DISK_PROVISIONING:=-}/provisioning: }${DCS_DISK_PROVISIONING}
        - quantity: 100
          path: /var/lib/kubelet
          format: xfs
          datastoreClusterName: |2-
            ${DCS_DATASTORE_CLUSTER}
          datastoreName: |2-
            ${DCS_DATASTORE}
          ${DCS_DISK_PROVISIONING/${DCS_DISK_PROVISIONING:=-}/provisioning: }${DCS_DISK_PROVISIONING}
        dcsMachineCpuSpec:
          quantity: ${DCS_WORKER_CPUS:=4}
        dcsMachineMemorySpec: # MB
          quantity: ${DCS_WORKER_MEMORY:=8192}
---
apiVersion: bootstrap.cluster.x-k8s.io/v1beta2
kind: KubeadmConfigTemplate
metadata:
  name: ${CLUSTER_NAME}-workers
  namespace: !!str ${NAMESPACE}
spec:
  template:
    spec:
      format: ${DCS_BOOT_FORMAT:=ignition}
${DCS_SSH_KEY/${DCS_SSH_KEY}/}${DCS_SSH_KEY/${DCS_SSH_KEY:=-}/
      users:
      - name: boot
        sudo: ALL=(ALL) NOPASSWD:ALL
        sshAuthorizedKeys: ['}${DCS_SSH_KEY/${DCS_SSH_KEY:=-}/${DCS_SSH_KEY//'/''}}${DCS_SSH_KEY/${DCS_SSH_KEY:=-}/']}
      ntp:
        servers: ${DCS_NTP_SERVERS:=[]}
        # `true` if the variable is set. Otherwise, the settings of the image remain.
        enabled: ${DCS_NTP_SERVERS/${DCS_NTP_SERVERS:=-}/true #}false
      files: # With Ignition, the bootstrap provider of Cluster API refuses files without permissions.
      - path: /etc/kubernetes/patches/kubeletconfiguration+merge.yaml
        permissions: "0644"
        content: |
          # The provider issues this certificate.
          tlsCertFile: /etc/kubernetes/pki/kubelet.crt
          tlsPrivateKeyFile: /etc/kubernetes/pki/kubelet.key
      - path: /etc/containerd/registry-mirror
        permissions: "0644"
        content: "${DCS_REGISTRY_MIRROR:= }"
      - path: /etc/containerd/registry-ca.crt
        permissions: "0644"
        encoding: base64
        content: "${DCS_REGISTRY_CA_B64:=Cg==}" # The default is an empty line.
      - path: /etc/containerd/registry-setup.sh
        permissions: "0644"
        content: |
          # Sets the mirror and the authority for all registries. Without both, the settings of the image remain.
          set -eu
          cd /etc/containerd
          mirror=$(tr -d '[:space:]' <registry-mirror)
          ca=
          if grep -q '[^[:space:]]' registry-ca.crt; then ca='ca = "/etc/containerd/registry-ca.crt"'; fi
          if [ -z "$mirror$ca" ]; then exit 0; fi
          mkdir -p certs.d/_default
          exec >certs.d/_default/hosts.toml
          printf '%s\n[host]\n' "$ca"
          if [ -n "$mirror" ]; then printf '[host."%s"]\ncapabilities = ["pull", "resolve"]\n%s\n' "$mirror" "$ca"; fi
      -
        path: /etc/kubernetes/patches/kubeletconfiguration-hardening+merge.yaml
        permissions: "0644"
        content: |
          seccompDefault: true
          podPidsLimit: 4096
          kubeReserved: {memory: 512Mi, pid: "2000"}
          systemReserved: {memory: 256Mi, pid: "1000"}
          shutdownGracePeriod: 40s # Ordinary pods have 30 s, and critical pods the rest.
          shutdownGracePeriodCriticalPods: 10s
          tlsMinVersion: VersionTLS12
          tlsCipherSuites: [
            TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256,TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256,TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305,TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384,TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305,TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384
            ]
${DCS_REGISTRY/${DCS_REGISTRY}/}${DCS_REGISTRY/${DCS_REGISTRY:=-}/
      -
        path: /etc/containerd/inside/setup.sh
        permissions: "0644"
        content: |
          # Makes containerd ask one registry for every image, under the path that the image has in its own registry.
          set -eu
          umask 077
          cd /etc/containerd
          registry=$(tr -d '[:space:]' <inside/registry | sed 's|^https://||; s|/*$||')
          if ! printf '%s\n' "$registry" | grep -Eqx '[][A-Za-z0-9.:-]+(/[a-z0-9._-]+)*'; then
            echo "error: DCS_REGISTRY must be a host and a path, such as registry.example.com/kubernetes" >&2
            exit 1
          fi
          host=$(echo "$registry" | cut -d/ -f1)
          path=$(echo "$registry" | sed 's|^[^/]*||')
          login=
          if [ -f inside/login ]; then
            login=$(tr -d '[:space:]' <inside/login)
            if ! printf %s "$login" | base64 -d >/dev/null 2>&1 || ! printf %s "$login" | base64 -d | grep -q :; then
              echo "error: the key auth of DCS_REGISTRY_LOGIN_SECRET must have USER:PASSWORD in base64" >&2
              exit 1
            fi
            login="header.Authorization = \"Basic $login\""
          fi
          # A Cluster can have other authorities than its ClusterClass.
          if [ -f inside/ca.crt ]; then (echo && cat inside/ca.crt) >>registry-ca.crt; fi
          ca=
          if grep -q '[^[:space:]]' registry-ca.crt; then ca='ca = "/etc/containerd/registry-ca.crt"'; fi
          mkdir -p certs.d/_default "certs.d/$host"
          all=certs.d/_default/hosts.toml
          # A mirror is already in this file, and is asked first.
          if ! grep -q '[^[:space:]]' registry-mirror; then echo "$ca" >"$all"; fi
          chmod 600 "$all"
          entry='[host."https://%s/v2%s"]\ncapabilities = ["pull", "resolve"]\noverride_path = true\n%s\n%s\n'
          # shellcheck disable=SC2059
          printf "$entry" "$host" "$path" "$ca" "$login" >>"$all"
          # An image that is named after this registry already has the whole path.
          # shellcheck disable=SC2059
          printf "%s\n$entry" "$ca" "$host" "" "$ca" "$login" >"certs.d/$host/hosts.toml"
      - path: /etc/containerd/inside/registry
        permissions: "0644"
        content: |2-
          }${DCS_REGISTRY}
${DCS_REGISTRY_LOGIN_SECRET/${DCS_REGISTRY_LOGIN_SECRET}/}${DCS_REGISTRY_LOGIN_SECRET/${DCS_REGISTRY_LOGIN_SECRET:=-}/
      -
        path: /etc/containerd/inside/login
        permissions: "0600"
        contentFrom:
          secret:
            key: auth
            name: !!str }${DCS_REGISTRY_LOGIN_SECRET}
${DCS_PROXY/${DCS_PROXY}/}${DCS_PROXY/${DCS_PROXY:=-}/
      -
        path: /etc/systemd/system/containerd.service.d/proxy.conf
        permissions: "0644"
        content: |
          [Service]
          EnvironmentFile=/etc/containerd/proxy.env
      - path: /etc/containerd/proxy.env
        permissions: "0600"
        content: |
          HTTP_PROXY=}${DCS_PROXY}${DCS_PROXY/${DCS_PROXY:=-}/
          HTTPS_PROXY=}${DCS_PROXY}${DCS_PROXY/${DCS_PROXY:=-}/
          NO_PROXY=}${DCS_PROXY/${DCS_PROXY:=-}/${SERVICE_CIDR:=10.96.0.0/12}}${DCS_PROXY/${DCS_PROXY:=-}/,}${DCS_PROXY/${DCS_PROXY:=-}/${DCS_NO_PROXY:=localhost}}
      preKubeadmCommands:
      - sh /etc/containerd/registry-setup.sh || exit 1
${DCS_REGISTRY_MIRROR/${DCS_REGISTRY_MIRROR}/}${DCS_REGISTRY_MIRROR/${DCS_REGISTRY_MIRROR:=-}/
      - >- # Otherwise containerd appends /v2 to a path that has it already.
        sed -i 's|^.host.*/v2/..*".$|&\noverride_path = true|' /etc/containerd/certs.d/_default/hosts.toml}
${DCS_REGISTRY/${DCS_REGISTRY}/}${DCS_REGISTRY/${DCS_REGISTRY:=-}/
      - sh /etc/containerd/inside/setup.sh || exit 1}
${DCS_PROXY/${DCS_PROXY}/}${DCS_PROXY/${DCS_PROXY:=-}/
      - systemctl daemon-reload && systemctl try-restart containerd || exit 1}
      postKubeadmCommands:
      - chmod 600 /var/lib/kubelet/config.yaml
      joinConfiguration:
        patches:
          directory: /etc/kubernetes/patches
        nodeRegistration:
          kubeletExtraArgs:
          - name: provider-id
            value: PROVIDER_ID
          - name: node-ip
            value: NODE_IP
          - name: node-labels # The provider adds the region.
            value: topology.kubernetes.io/zone=FAILURE_DOMAIN_LABEL
---
apiVersion: cluster.x-k8s.io/v1beta2
kind: MachineHealthCheck
metadata:
  name: ${CLUSTER_NAME}-control-plane
  namespace: !!str ${NAMESPACE}
spec:
  clusterName: !!str ${CLUSTER_NAME}
  selector:
    matchLabels:
      cluster.x-k8s.io/control-plane: ""
  checks:
    nodeStartupTimeoutSeconds: 1800
    unhealthyNodeConditions:
    - {type: Ready, status: Unknown, timeoutSeconds: 600}
    - {type: Ready, status: "False", timeoutSeconds: 600}
  remediation:
    triggerIf:
      unhealthyLessThanOrEqualTo: 1
---
apiVersion: cluster.x-k8s.io/v1beta2
kind: MachineHealthCheck
metadata:
  name: ${CLUSTER_NAME}-workers
  namespace: !!str ${NAMESPACE}
spec:
  clusterName: !!str ${CLUSTER_NAME}
  selector:
    matchLabels:
      cluster.x-k8s.io/deployment-name: ${CLUSTER_NAME}-workers
  checks:
    nodeStartupTimeoutSeconds: 1800
    unhealthyNodeConditions:
    - {type: Ready, status: Unknown, timeoutSeconds: 600}
    - {type: Ready, status: "False", timeoutSeconds: 600}
  remediation:
    triggerIf:
      unhealthyLessThanOrEqualTo: 50%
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
