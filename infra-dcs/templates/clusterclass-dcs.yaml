# This file is frozen: a change could replace the machines of its users. New settings go into the class `basalt-v1`.
# `clusterctl generate cluster --flavor topology` adds this ClusterClass if it does not exist. All its clusters have the
# same values of clusterctl's variables. Each Cluster sets `spec.variables`, which replace values in the templates.
apiVersion: cluster.x-k8s.io/v1beta2
kind: ClusterClass
metadata:
  name: dcs
  namespace: !!str ${NAMESPACE}
spec:
  infrastructure:
    templateRef:
      apiVersion: infrastructure.cluster.x-k8s.io/v1beta1
      kind: DCSClusterTemplate
      name: dcs
  controlPlane:
    templateRef:
      apiVersion: controlplane.cluster.x-k8s.io/v1beta2
      kind: KubeadmControlPlaneTemplate
      name: dcs-control-plane-2
    machineInfrastructure:
      templateRef:
        apiVersion: infrastructure.cluster.x-k8s.io/v1beta1
        kind: DCSMachineTemplate
        name: dcs-control-plane
    healthCheck:
      checks:
        nodeStartupTimeoutSeconds: 1800
        unhealthyNodeConditions:
        - {type: Ready, status: Unknown, timeoutSeconds: 600}
        - {type: Ready, status: "False", timeoutSeconds: 600}
      remediation:
        triggerIf:
          unhealthyLessThanOrEqualTo: 1
  workers:
    machineDeployments:
    - class: workers
      bootstrap:
        templateRef:
          apiVersion: bootstrap.cluster.x-k8s.io/v1beta2
          kind: KubeadmConfigTemplate
          name: dcs-workers
      infrastructure:
        templateRef:
          apiVersion: infrastructure.cluster.x-k8s.io/v1beta1
          kind: DCSMachineTemplate
          name: dcs-workers
      healthCheck:
        checks:
          nodeStartupTimeoutSeconds: 1800
          unhealthyNodeConditions:
          - {type: Ready, status: Unknown, timeoutSeconds: 600}
          - {type: Ready, status: "False", timeoutSeconds: 600}
        remediation:
          triggerIf:
            unhealthyLessThanOrEqualTo: 50%
  variables:
  - name: controlPlaneEndpoint
    required: true
    schema:
      openAPIV3Schema:
        type: object
        description: Address of the load balancer of the API servers.
        required: [host]
        properties:
          host:
            type: string
          port:
            type: integer
            default: 6443
          vrid:
            type: integer
            minimum: 1
            maximum: 255
            description: VRRP router ID. If it is set, the control plane machines serve the address themselves.
  - name: controlPlaneHA
    required: false
    schema:
      openAPIV3Schema:
        type: boolean
        default: ${DCS_CONTROL_PLANE_HA:=false}
        description: Whether DCS keeps the control plane VMs on different hosts.
  - name: failureDomains
    required: false
    schema:
      openAPIV3Schema:
        type: array
        default: ${DCS_FAILURE_DOMAINS:=[]}
        description: Compute clusters over which the control plane is distributed.
        items:
          type: object
          required: [name]
          properties:
            name:
              type: string
            controlPlane:
              type: boolean
  - name: serviceAddresses
    required: false
    schema:
      openAPIV3Schema:
        type: array
        description: Addresses, ranges or subnets for Services of type LoadBalancer.
        items:
          type: string
  - name: credentialsSecret
    required: false
    schema:
      openAPIV3Schema:
        type: string
        default: dcs-credentials
        description: Name of the Secret with the login for the site.
  - name: identity
    required: false
    schema:
      openAPIV3Schema:
        type: string
        description: Name of the DCSClusterIdentity with the login for the site. It replaces credentialsSecret.
  - name: podSecurity
    required: false
    schema:
      openAPIV3Schema:
        type: string
        enum: [privileged, baseline, restricted]
        description: Pod Security Standard that namespaces without a label enforce. It also selects the hardening.
  - name: oidc
    required: false
    schema:
      openAPIV3Schema:
        type: object
        description: OpenID Connect provider whose tokens the API servers accept. Its users and groups get the prefix `oidc:`.
        required: [issuer]
        properties:
          issuer: {type: string, pattern: "^https://", description: URL of the provider.}
          clientID: {type: string, default: kubernetes, description: Audience of the tokens.}
          usernameClaim: {type: string, default: email, description: Claim with the name of the user.}
          groupsClaim: {type: string, default: groups, description: Claim with the groups of the user.}
          ca: {type: string, description: Authorities of the provider's certificate in base64.}
  - name: registry
    required: false
    schema:
      openAPIV3Schema:
        type: object
        description: Registry that nodes ask for every image.
        required: [name]
        properties:
          name:
            type: string
            pattern: '^(https://)?[][A-Za-z0-9.:-]+(/[a-z0-9._-]+)*/?$'
            description: Host and path, such as registry.example.com/kubernetes.
          ca: {type: string, description: Authorities of the registry's certificate in base64.}
          loginSecret: {type: string, description: "Name of a Secret whose key `auth` has USER:PASSWORD in base64."}
  - name: proxy
    required: false
    schema:
      openAPIV3Schema:
        type: object
        description: HTTP proxy through which nodes pull images.
        required: [url]
        properties:
          url: {type: string, pattern: "^.+$", description: URL of the proxy.}
          except:
            type: string
            pattern: "^.*$"
            default: localhost
            description: Hosts, domains and ranges that nodes reach directly, separated by commas.
  - name: coreDNSVersion
    required: false
    schema:
      openAPIV3Schema:
        type: string
        description: Tag of the image of CoreDNS, such as v1.14.2. Without it, CoreDNS keeps the version that kubeadm installed.
  - name: vmTemplate
    required: true
    schema:
      openAPIV3Schema:
        type: string
        description: Name of the VM template with the Kubernetes version of the cluster.
  - name: controlPlaneMachines
    required: false
    schema:
      openAPIV3Schema:
        type: object
        default: {}
        properties:
          pool:
            type: string
            default: control-plane
            description: Name of a DCSIpHostnamePool.
          cpus:
            type: integer
            default: 4
          memory:
            type: integer
            default: 8192
            description: Memory in MB.
  - name: workerMachines
    required: false
    schema:
      openAPIV3Schema:
        type: object
        default: {}
        properties:
          pool:
            type: string
            default: workers
            description: Name of a DCSIpHostnamePool.
          cpus:
            type: integer
            default: 4
          memory:
            type: integer
            default: 8192
            description: Memory in MB.
  patches:
  - name: cluster
    definitions:
    - selector:
        apiVersion: infrastructure.cluster.x-k8s.io/v1beta1
        kind: DCSClusterTemplate
        matchResources:
          infrastructureCluster: true
      jsonPatches:
      - op: replace
        path: /spec/template/spec/controlPlaneLoadBalancer/host
        valueFrom:
          variable: controlPlaneEndpoint.host
      - op: replace
        path: /spec/template/spec/controlPlaneLoadBalancer/port
        valueFrom:
          variable: controlPlaneEndpoint.port
      - op: replace
        path: /spec/template/spec/credentialSecretRef/name
        valueFrom:
          variable: credentialsSecret
  - name: identity
    enabledIf: "{{ if .identity }}true{{ end }}"
    definitions:
    - selector:
        apiVersion: infrastructure.cluster.x-k8s.io/v1beta1
        kind: DCSClusterTemplate
        matchResources:
          infrastructureCluster: true
      jsonPatches:
      - op: add
        path: /spec/template/spec/identityRef
        valueFrom:
          template: "name: {{ .identity | quote }}"
  - name: virtual-address
    enabledIf: "{{ if .controlPlaneEndpoint.vrid }}true{{ end }}"
    definitions:
    - selector:
        apiVersion: infrastructure.cluster.x-k8s.io/v1beta1
        kind: DCSClusterTemplate
        matchResources:
          infrastructureCluster: true
      jsonPatches:
      - op: replace
        path: /spec/template/spec/controlPlaneLoadBalancer/type
        value: internal
      - op: add
        path: /spec/template/spec/controlPlaneLoadBalancer/vrid
        valueFrom:
          variable: controlPlaneEndpoint.vrid
  - name: control-plane-ha
    enabledIf: "{{ .controlPlaneHA }}"
    definitions:
    - selector:
        apiVersion: infrastructure.cluster.x-k8s.io/v1beta1
        kind: DCSClusterTemplate
        matchResources:
          infrastructureCluster: true
      jsonPatches:
      - op: add
        path: /spec/template/spec/controlPlaneHA
        value: {enabled: true}
  - name: service-addresses
    enabledIf: "{{ if .serviceAddresses }}true{{ end }}"
    definitions:
    - selector:
        apiVersion: infrastructure.cluster.x-k8s.io/v1beta1
        kind: DCSClusterTemplate
        matchResources:
          infrastructureCluster: true
      jsonPatches:
      - op: add
        path: /spec/template/spec/serviceAddresses
        valueFrom:
          variable: serviceAddresses
  - name: failure-domains
    enabledIf: "{{ if .failureDomains }}true{{ end }}"
    definitions:
    - selector:
        apiVersion: infrastructure.cluster.x-k8s.io/v1beta1
        kind: DCSClusterTemplate
        matchResources:
          infrastructureCluster: true
      jsonPatches:
      - op: add
        path: /spec/template/spec/failureDomains
        valueFrom:
          variable: failureDomains
  - name: hardening
    description: >-
      Audit log, Pod Security and other settings for a security review. A Cluster selects them, because they replace its
      machines. This patch replaces all arguments of the API server, so it precedes the patches that add some.
    enabledIf: >-
      {{ $annotation := dig "cluster" "metadata" "annotations" "infrastructure.cluster.x-k8s.io/hardened" "" .builtin -}}
      {{ if or (eq $annotation "true") .podSecurity }}true{{ end }}
    definitions:
    - selector:
        apiVersion: controlplane.cluster.x-k8s.io/v1beta2
        kind: KubeadmControlPlaneTemplate
        matchResources:
          controlPlane: true
      jsonPatches:
      - op: add
        path: /spec/template/spec/kubeadmConfigSpec/files/-
        value:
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
      - op: add
        path: /spec/template/spec/kubeadmConfigSpec/files/-
        value:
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
      - op: add
        path: /spec/template/spec/kubeadmConfigSpec/files/-
        valueFrom:
          template: |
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
                    enforce: {{ default "privileged" .podSecurity }}
      - op: add
        path: /spec/template/spec/kubeadmConfigSpec/postKubeadmCommands
        value:
          - chmod 600 /var/lib/kubelet/config.yaml
          - install -d -m 700 /var/lib/etcd # The root of a new file system is open to all users.
      - op: add
        path: /spec/template/spec/kubeadmConfigSpec/clusterConfiguration/apiServer
        value:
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
      - op: add
        path: /spec/template/spec/kubeadmConfigSpec/clusterConfiguration/controllerManager
        value:
          extraArgs:
          - {name: profiling, value: "false"}
          - {name: tls-min-version, value: VersionTLS12}
          - name: tls-cipher-suites
            value:
              TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256,TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256,TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305,TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384,TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305,TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384
          - {name: terminated-pod-gc-threshold, value: "1000"}
      - op: add
        path: /spec/template/spec/kubeadmConfigSpec/clusterConfiguration/scheduler
        value:
          extraArgs:
          - {name: profiling, value: "false"}
          - {name: tls-min-version, value: VersionTLS12}
          - name: tls-cipher-suites
            value:
              TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256,TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256,TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305,TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384,TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305,TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384
    - selector:
        apiVersion: bootstrap.cluster.x-k8s.io/v1beta2
        kind: KubeadmConfigTemplate
        matchResources:
          machineDeploymentClass:
            names: [workers]
      jsonPatches:
      - op: add
        path: /spec/template/spec/files/-
        value:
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
      - op: add
        path: /spec/template/spec/postKubeadmCommands
        value:
          - chmod 600 /var/lib/kubelet/config.yaml
  - name: oidc
    enabledIf: "{{ if .oidc }}true{{ end }}"
    definitions:
    - selector:
        apiVersion: controlplane.cluster.x-k8s.io/v1beta2
        kind: KubeadmControlPlaneTemplate
        matchResources:
          controlPlane: true
      jsonPatches:
      - op: add
        path: /spec/template/spec/kubeadmConfigSpec/clusterConfiguration/apiServer/extraArgs/-
        valueFrom:
          template: '{name: oidc-issuer-url, value: {{ toJson .oidc.issuer }} }'
      - op: add
        path: /spec/template/spec/kubeadmConfigSpec/clusterConfiguration/apiServer/extraArgs/-
        valueFrom:
          template: '{name: oidc-client-id, value: {{ toJson .oidc.clientID }} }'
      - op: add
        path: /spec/template/spec/kubeadmConfigSpec/clusterConfiguration/apiServer/extraArgs/-
        valueFrom:
          template: '{name: oidc-username-claim, value: {{ toJson .oidc.usernameClaim }} }'
      - op: add
        path: /spec/template/spec/kubeadmConfigSpec/clusterConfiguration/apiServer/extraArgs/-
        valueFrom:
          template: '{name: oidc-groups-claim, value: {{ toJson .oidc.groupsClaim }} }'
      - op: add
        path: /spec/template/spec/kubeadmConfigSpec/clusterConfiguration/apiServer/extraArgs/-
        value: {name: oidc-username-prefix, value: "oidc:"}
      - op: add
        path: /spec/template/spec/kubeadmConfigSpec/clusterConfiguration/apiServer/extraArgs/-
        value: {name: oidc-groups-prefix, value: "oidc:"}
  - name: oidc-ca
    enabledIf: "{{ if and .oidc .oidc.ca }}true{{ end }}"
    definitions:
    - selector:
        apiVersion: controlplane.cluster.x-k8s.io/v1beta2
        kind: KubeadmControlPlaneTemplate
        matchResources:
          controlPlane: true
      jsonPatches:
      - op: add
        path: /spec/template/spec/kubeadmConfigSpec/files/-
        valueFrom:
          template: |
            path: /etc/kubernetes/pki/oidc-ca.crt
            permissions: "0644"
            encoding: base64
            content: {{ toJson .oidc.ca }}
      - op: add
        path: /spec/template/spec/kubeadmConfigSpec/clusterConfiguration/apiServer/extraArgs/-
        value: {name: oidc-ca-file, value: /etc/kubernetes/pki/oidc-ca.crt}
  - name: mirror-path
    description: Keeps containerd from appending /v2 to a mirror whose path has it already.
    enabledIf: |-
      {{ regexMatch "/v2/." "${DCS_REGISTRY_MIRROR:= }" }}
    definitions:
    - selector:
        apiVersion: controlplane.cluster.x-k8s.io/v1beta2
        kind: KubeadmControlPlaneTemplate
        matchResources:
          controlPlane: true
      jsonPatches:
      - op: add
        path: /spec/template/spec/kubeadmConfigSpec/preKubeadmCommands/-
        value: >-
          sed -i 's|^.host.*/v2/..*".$|&\noverride_path = true|' /etc/containerd/certs.d/_default/hosts.toml
    - selector:
        apiVersion: bootstrap.cluster.x-k8s.io/v1beta2
        kind: KubeadmConfigTemplate
        matchResources:
          machineDeploymentClass:
            names: [workers]
      jsonPatches:
      - op: add
        path: /spec/template/spec/preKubeadmCommands/-
        value: >-
          sed -i 's|^.host.*/v2/..*".$|&\noverride_path = true|' /etc/containerd/certs.d/_default/hosts.toml
  - name: registry
    enabledIf: "{{ if .registry }}true{{ end }}"
    definitions:
    - selector:
        apiVersion: controlplane.cluster.x-k8s.io/v1beta2
        kind: KubeadmControlPlaneTemplate
        matchResources:
          controlPlane: true
      jsonPatches:
      - op: add
        path: /spec/template/spec/kubeadmConfigSpec/files/-
        value:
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
      - op: add
        path: /spec/template/spec/kubeadmConfigSpec/files/-
        valueFrom:
          template: |
            path: /etc/containerd/inside/registry
            permissions: "0644"
            content: {{ toJson .registry.name }}
      - op: add
        path: /spec/template/spec/kubeadmConfigSpec/preKubeadmCommands/-
        value: sh /etc/containerd/inside/setup.sh || exit 1
    - selector:
        apiVersion: bootstrap.cluster.x-k8s.io/v1beta2
        kind: KubeadmConfigTemplate
        matchResources:
          machineDeploymentClass:
            names: [workers]
      jsonPatches:
      - op: add
        path: /spec/template/spec/files/-
        value:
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
      - op: add
        path: /spec/template/spec/files/-
        valueFrom:
          template: |
            path: /etc/containerd/inside/registry
            permissions: "0644"
            content: {{ toJson .registry.name }}
      - op: add
        path: /spec/template/spec/preKubeadmCommands/-
        value: sh /etc/containerd/inside/setup.sh || exit 1
  - name: registry-ca
    enabledIf: "{{ if and .registry .registry.ca }}true{{ end }}"
    definitions:
    - selector:
        apiVersion: controlplane.cluster.x-k8s.io/v1beta2
        kind: KubeadmControlPlaneTemplate
        matchResources:
          controlPlane: true
      jsonPatches:
      - op: add
        path: /spec/template/spec/kubeadmConfigSpec/files/-
        valueFrom:
          template: |
            path: /etc/containerd/inside/ca.crt
            permissions: "0644"
            encoding: base64
            content: {{ toJson .registry.ca }}
    - selector:
        apiVersion: bootstrap.cluster.x-k8s.io/v1beta2
        kind: KubeadmConfigTemplate
        matchResources:
          machineDeploymentClass:
            names: [workers]
      jsonPatches:
      - op: add
        path: /spec/template/spec/files/-
        valueFrom:
          template: |
            path: /etc/containerd/inside/ca.crt
            permissions: "0644"
            encoding: base64
            content: {{ toJson .registry.ca }}
  - name: registry-login
    enabledIf: "{{ if and .registry .registry.loginSecret }}true{{ end }}"
    definitions:
    - selector:
        apiVersion: controlplane.cluster.x-k8s.io/v1beta2
        kind: KubeadmControlPlaneTemplate
        matchResources:
          controlPlane: true
      jsonPatches:
      - op: add
        path: /spec/template/spec/kubeadmConfigSpec/files/-
        valueFrom:
          template: |
            path: /etc/containerd/inside/login
            permissions: "0600"
            contentFrom:
              secret:
                key: auth
                name: {{ toJson .registry.loginSecret }}
    - selector:
        apiVersion: bootstrap.cluster.x-k8s.io/v1beta2
        kind: KubeadmConfigTemplate
        matchResources:
          machineDeploymentClass:
            names: [workers]
      jsonPatches:
      - op: add
        path: /spec/template/spec/files/-
        valueFrom:
          template: |
            path: /etc/containerd/inside/login
            permissions: "0600"
            contentFrom:
              secret:
                key: auth
                name: {{ toJson .registry.loginSecret }}
  - name: proxy
    enabledIf: "{{ if .proxy }}true{{ end }}"
    definitions:
    - selector:
        apiVersion: controlplane.cluster.x-k8s.io/v1beta2
        kind: KubeadmControlPlaneTemplate
        matchResources:
          controlPlane: true
      jsonPatches:
      - op: add
        path: /spec/template/spec/kubeadmConfigSpec/files/-
        value:
          path: /etc/systemd/system/containerd.service.d/proxy.conf
          permissions: "0644"
          content: |
            [Service]
            EnvironmentFile=/etc/containerd/proxy.env
      - op: add
        path: /spec/template/spec/kubeadmConfigSpec/files/-
        valueFrom:
          template: |
            path: /etc/containerd/proxy.env
            permissions: "0600"
            content: |
              HTTP_PROXY={{ .proxy.url }}
              HTTPS_PROXY={{ .proxy.url }}
              NO_PROXY={{ dig "cluster" "network" "services" list .builtin | join "," }},{{ .proxy.except }}
      - op: add
        path: /spec/template/spec/kubeadmConfigSpec/preKubeadmCommands/-
        value: systemctl daemon-reload && systemctl try-restart containerd || exit 1
    - selector:
        apiVersion: bootstrap.cluster.x-k8s.io/v1beta2
        kind: KubeadmConfigTemplate
        matchResources:
          machineDeploymentClass:
            names: [workers]
      jsonPatches:
      - op: add
        path: /spec/template/spec/files/-
        value:
          path: /etc/systemd/system/containerd.service.d/proxy.conf
          permissions: "0644"
          content: |
            [Service]
            EnvironmentFile=/etc/containerd/proxy.env
      - op: add
        path: /spec/template/spec/files/-
        valueFrom:
          template: |
            path: /etc/containerd/proxy.env
            permissions: "0600"
            content: |
              HTTP_PROXY={{ .proxy.url }}
              HTTPS_PROXY={{ .proxy.url }}
              NO_PROXY={{ dig "cluster" "network" "services" list .builtin | join "," }},{{ .proxy.except }}
      - op: add
        path: /spec/template/spec/preKubeadmCommands/-
        value: systemctl daemon-reload && systemctl try-restart containerd || exit 1
  - name: coredns
    enabledIf: "{{ if .coreDNSVersion }}true{{ end }}"
    definitions:
    - selector:
        apiVersion: controlplane.cluster.x-k8s.io/v1beta2
        kind: KubeadmControlPlaneTemplate
        matchResources:
          controlPlane: true
      jsonPatches:
      - op: add
        path: /spec/template/spec/kubeadmConfigSpec/clusterConfiguration/dns
        valueFrom:
          template: 'imageTag: {{ toJson .coreDNSVersion }}'
  - name: verify-kubelets
    description: >-
      API servers verify the certificates of kubelets if the Cluster has this annotation. They cannot reach a kubelet with
      a self-signed certificate then, so such machines must be replaced first.
    enabledIf: '{{ dig "cluster" "metadata" "annotations" "infrastructure.cluster.x-k8s.io/verify-kubelets" "" .builtin }}'
    definitions:
    - selector:
        apiVersion: controlplane.cluster.x-k8s.io/v1beta2
        kind: KubeadmControlPlaneTemplate
        matchResources:
          controlPlane: true
      jsonPatches:
      - op: add
        path: /spec/template/spec/kubeadmConfigSpec/clusterConfiguration/apiServer/extraArgs/-
        value: {name: kubelet-certificate-authority, value: /etc/kubernetes/pki/ca.crt}
  - name: control-plane-machines
    definitions:
    - selector:
        apiVersion: infrastructure.cluster.x-k8s.io/v1beta1
        kind: DCSMachineTemplate
        matchResources:
          controlPlane: true
      jsonPatches:
      - op: replace
        path: /spec/template/spec/vmTemplateName
        valueFrom:
          variable: vmTemplate
      - op: replace
        path: /spec/template/spec/ipHostPoolRef/name
        valueFrom:
          variable: controlPlaneMachines.pool
      - op: replace
        path: /spec/template/spec/vmConfig/dcsMachineCpuSpec/quantity
        valueFrom:
          variable: controlPlaneMachines.cpus
      - op: replace
        path: /spec/template/spec/vmConfig/dcsMachineMemorySpec/quantity
        valueFrom:
          variable: controlPlaneMachines.memory
  - name: worker-machines
    definitions:
    - selector:
        apiVersion: infrastructure.cluster.x-k8s.io/v1beta1
        kind: DCSMachineTemplate
        matchResources:
          machineDeploymentClass:
            names: [workers]
      jsonPatches:
      - op: replace
        path: /spec/template/spec/vmTemplateName
        valueFrom:
          variable: vmTemplate
      - op: replace
        path: /spec/template/spec/ipHostPoolRef/name
        valueFrom:
          variable: workerMachines.pool
      - op: replace
        path: /spec/template/spec/vmConfig/dcsMachineCpuSpec/quantity
        valueFrom:
          variable: workerMachines.cpus
      - op: replace
        path: /spec/template/spec/vmConfig/dcsMachineMemorySpec/quantity
        valueFrom:
          variable: workerMachines.memory
---
apiVersion: infrastructure.cluster.x-k8s.io/v1beta1
kind: DCSClusterTemplate
metadata:
  name: dcs
  namespace: !!str ${NAMESPACE}
spec:
  template:
    spec:
      controlPlaneLoadBalancer:
        type: external
        host: variable
        port: 6443
      credentialSecretRef:
        name: variable
      networkType: kube-ovn
---
apiVersion: controlplane.cluster.x-k8s.io/v1beta2
kind: KubeadmControlPlaneTemplate
metadata:
  name: dcs-control-plane-2 # The spec cannot be changed, so each revision has another name.
  namespace: !!str ${NAMESPACE}
spec:
  template:
    spec:
      rollout:
        before:
          certificatesExpiryDays: 90 # Machines are replaced before their certificates expire.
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
        preKubeadmCommands:
        - sh /etc/containerd/registry-setup.sh || exit 1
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
          apiServer:
            extraVolumes:
            - name: encryption-provider
              hostPath: /etc/kubernetes/encryption-provider.conf
              mountPath: /etc/kubernetes/encryption-provider.conf
              pathType: File
              readOnly: true
            extraArgs:
            - name: shutdown-delay-duration # The load balancer has this time to notice that a server is leaving.
              value: 15s
            - name: encryption-provider-config
              value: /etc/kubernetes/encryption-provider.conf
---
apiVersion: infrastructure.cluster.x-k8s.io/v1beta1
kind: DCSMachineTemplate
metadata:
  name: dcs-control-plane
  namespace: !!str ${NAMESPACE}
spec:
  template:
    spec:
      vmTemplateName: variable
      ipHostPoolRef:
        name: variable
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
          quantity: 4
        dcsMachineMemorySpec: # MB
          quantity: 8192
---
apiVersion: bootstrap.cluster.x-k8s.io/v1beta2
kind: KubeadmConfigTemplate
metadata:
  name: dcs-workers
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
      preKubeadmCommands:
      - sh /etc/containerd/registry-setup.sh || exit 1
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
apiVersion: infrastructure.cluster.x-k8s.io/v1beta1
kind: DCSMachineTemplate
metadata:
  name: dcs-workers
  namespace: !!str ${NAMESPACE}
spec:
  template:
    spec:
      vmTemplateName: variable
      ipHostPoolRef:
        name: variable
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
          quantity: 4
        dcsMachineMemorySpec: # MB
          quantity: 8192
