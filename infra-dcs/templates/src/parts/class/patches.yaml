- name: cluster
  definitions:
  - selector:
      apiVersion: infrastructure.cluster.x-k8s.io/v1beta1
      kind: DCSClusterTemplate
      matchResources:
        infrastructureCluster: true
    jsonPatches:
    - op: replace
      path: /spec/template/spec
      valueFrom:
        template: |
          {{- $type := ternary "internal" "external" (hasKey .controlPlaneEndpoint "vrid") }}
          controlPlaneLoadBalancer: {{ set .controlPlaneEndpoint "type" $type | toJson }}
          controlPlaneHA: {enabled: {{ default false .controlPlaneHA }} }
          networkType: kube-ovn # The API requires this value, which has no effect.
          credentialSecretRef: {name: {{ toJson .credentialsSecret }} }
          {{- with .identity }}
          identityRef: {name: {{ toJson . }} }
          {{- end }}
          {{- with .failureDomains }}
          failureDomains: {{ toJson . }}
          {{- end }}
          {{- with .serviceAddresses }}
          serviceAddresses: {{ toJson . }}
          {{- end }}
          {{- with .volumes }}
          volumes: {{ toJson . }}
          {{- end }}
- name: vms
  definitions:
  - selector:
      apiVersion: infrastructure.cluster.x-k8s.io/v1beta1
      kind: DCSMachineTemplate
      matchResources:
        controlPlane: true
        machineDeploymentClass:
          names: [workers]
    jsonPatches:
    - op: replace
      path: /spec/template/spec
      valueFrom:
        template: |
          {{- $group := default .builtin.controlPlane .builtin.machineDeployment }}
          {{- $ownPool := print .builtin.cluster.name "-" (default "control-plane" $group.topologyName) }}
          {{- $ipam := dig "pool" "ipam" dict . }}
          {{- /* A group that waits for its upgrade may find no item. Cluster API does not change it meanwhile. */}}
          {{- range .versions }}{{ if eq .kubernetes $group.version }}
          vmTemplateName: {{ toJson .vmTemplate }}
          {{- end }}{{ end }}
          bootMediaLayout: {{ .boot.mediaLayout }}
          ipHostPoolRef: {{ set (pick $ipam "apiGroup" "kind") "name" (dig "pool" "name" $ownPool .) | toJson }}
          {{- with .placement.folder }}
          location: {type: folder, name: {{ toJson . }} }
          {{- end }}
          {{- with .placement.computeCluster }}
          resource: {type: cluster, name: {{ toJson . }} }
          {{- end }}
          vmConfig:
            dvSwitchName: {{ toJson .placement.switch }}
            portGroupName: {{ toJson .placement.portGroup }}
            {{- with $ipam.dnsServers }}
            dns: {{ join ";" . | toJson }}
            {{- end }}
            {{- with .placement.isoDatastore }}
            cdRomDatastoreName: {{ toJson . }}
            {{- end }}
            dcsMachineCpuSpec: {quantity: {{ int .size.cpus }} }
            dcsMachineMemorySpec: {quantity: {{ int .size.memoryMB }} }
            {{- $storage := pick .placement "provisioning" }}
            {{- with .placement.datastore }}{{ $storage = set $storage "datastoreName" . }}{{ end }}
            {{- with .placement.datastoreCluster }}{{ $storage = set $storage "datastoreClusterName" . }}{{ end }}
            {{- $directories := list "containerd" "kubelet" }}
            {{- if not $group.topologyName }}{{ $directories = append $directories "etcd" }}{{ end }}
            dcsMachineDiskSpec:
            - {{ merge (dict "quantity" .disks.systemGB "systemVolume" true) $storage | toJson }}
            {{- range $directory := $directories }}{{ with get $.disks (print $directory "GB") }}
            {{- $place := $storage }}
            {{- if and (eq $directory "etcd") $.placement.etcdDatastore }}
            {{- $place = set (pick $storage "provisioning") "datastoreName" $.placement.etcdDatastore }}
            {{- end }}
            - {{ merge (dict "quantity" . "path" (print "/var/lib/" $directory) "format" "xfs") $place | toJson }}
            {{- end }}{{ end }}
            {{- range .extraDisks }}
            {{- $place := $storage }}
            {{- with .datastore }}{{ $place = set (pick $storage "provisioning") "datastoreName" . }}{{ end }}
            - {{ merge (dict "quantity" .sizeGB "path" .path "format" "xfs") (pick . "mountOptions") $place | toJson }}
            {{- end }}
- name: workers
  definitions:
  - selector:
      apiVersion: bootstrap.cluster.x-k8s.io/v1beta2
      kind: KubeadmConfigTemplate
      matchResources:
        machineDeploymentClass:
          names: [workers]
    jsonPatches:
    - op: replace
      path: /spec/template/spec
      valueFrom:
        template: |
          # include class/node.yaml
          postKubeadmCommands:
          # include hardening/node-commands.yaml
          {{- range .postKubeadmCommands }}
          - {{ toJson . }}
          {{- end }}
          joinConfiguration:
            # include class/registration.yaml
              {{- with .taints }}
              taints: {{ toJson . }}
              {{- end }}
- name: control-plane
  definitions:
  - selector:
      apiVersion: controlplane.cluster.x-k8s.io/v1beta2
      kind: KubeadmControlPlaneTemplate
      matchResources:
        controlPlane: true
    jsonPatches:
    - op: add
      path: /spec/template/spec/rollout/strategy
      valueFrom:
        template: |
          type: RollingUpdate
          rollingUpdate: {maxSurge: {{ .controlPlaneMaxSurge }} }
    - op: replace
      path: /spec/template/spec/kubeadmConfigSpec
      valueFrom:
        template: |
          # include class/node.yaml
          -
            # include hardening/audit.yaml
          -
            # include hardening/admission.yaml
                    enforce: {{ .podSecurity }}
          {{- with dig "oidc" "ca" "" . }}
          - {path: /etc/kubernetes/pki/oidc-ca.crt, permissions: "0644", content: {{ toJson . }} }
          {{- end }}
          postKubeadmCommands:
          # include hardening/node-commands.yaml
          - install -d -m 700 /var/lib/etcd # The root of a new file system is open to all users.
          {{- range .postKubeadmCommands }}
          - {{ toJson . }}
          {{- end }}
          initConfiguration:
            {{- if and (hasKey . "kubeProxy") (not .kubeProxy) }}
            skipPhases: [addon/kube-proxy]
            {{- end }}
            # include class/registration.yaml
          joinConfiguration:
            # include class/registration.yaml
    - op: add
      path: /spec/template/spec/kubeadmConfigSpec/clusterConfiguration
      valueFrom:
        template: |
          {{- /* Prints the arguments of a list of maps. A later map takes precedence. */}}
          {{- define "arguments" }}
            {{- $all := dict }}
            {{- range . }}{{ range $name, $value := . }}{{ $all = set $all $name $value }}{{ end }}{{ end -}}
            [{{ range $name, $value := $all }}{{ dict "name" $name "value" $value | toJson }},{{ end }}]
          {{- end }}
          {{- $user := default dict .controlPlaneArguments }}
          {{- $server := dict "profiling" "false" "tls-min-version" "VersionTLS12" "tls-cipher-suites" (trim `
            # include hardening/ciphers.txt
            `) }}
          {{- $apiServer := dict
            "admission-control-config-file" "/etc/kubernetes/policies/admission.yaml"
            "audit-log-compress" "true"
            "audit-log-maxage" "30"
            "audit-log-maxbackup" "10"
            "audit-log-maxsize" "100"
            "audit-log-path" "/var/log/kubernetes/audit.log"
            "audit-policy-file" "/etc/kubernetes/policies/audit.yaml"
            "encryption-provider-config" "/etc/kubernetes/encryption-provider.conf"
            "kubelet-certificate-authority" "/etc/kubernetes/pki/ca.crt"
            "service-account-extend-token-expiration" "false"
            "shutdown-delay-duration" "15s" }}
          {{- $controllers := dict "terminated-pod-gc-threshold" "1000" }}
          {{- $oidc := dict }}
          {{- with .oidc }}
          {{- $oidc = dict
            "oidc-issuer-url" .issuer
            "oidc-client-id" .clientID
            "oidc-username-claim" .usernameClaim
            "oidc-username-prefix" "oidc:"
            "oidc-groups-claim" .groupsClaim
            "oidc-groups-prefix" "oidc:" }}
          {{- if .ca }}{{ $oidc = set $oidc "oidc-ca-file" "/etc/kubernetes/pki/oidc-ca.crt" }}{{ end }}
          {{- end }}
          encryptionAlgorithm: ECDSA-P256
          apiServer:
            {{- with .certSANs }}
            certSANs: {{ toJson . }}
            {{- end }}
            extraArgs: {{ template "arguments" list $server $apiServer $oidc $user.apiServer }}
            extraVolumes:
            - name: encryption-provider
              hostPath: /etc/kubernetes/encryption-provider.conf
              mountPath: /etc/kubernetes/encryption-provider.conf
              pathType: File
              readOnly: true
            - {name: policies, hostPath: /etc/kubernetes/policies, mountPath: /etc/kubernetes/policies, pathType: Directory, readOnly: true}
            - {name: audit-log, hostPath: /var/log/kubernetes, mountPath: /var/log/kubernetes, pathType: DirectoryOrCreate}
          controllerManager:
            extraArgs: {{ template "arguments" list $server $controllers $user.controllerManager }}
          scheduler:
            extraArgs: {{ template "arguments" list $server $user.scheduler }}
          {{- $etcdTag := "" }}
          {{- range .versions }}{{ if eq .kubernetes $.builtin.controlPlane.version }}{{ $etcdTag = .etcd }}{{ end }}{{ end }}
          {{- if or $etcdTag $user.etcd }}
          etcd:
            local:
              {{- with $etcdTag }}
              imageTag: {{ toJson . }}
              {{- end }}
              {{- with $user.etcd }}
              extraArgs: {{ template "arguments" list . }}
              {{- end }}
          {{- end }}
          {{- range .versions }}{{ if and .coreDNS (eq .kubernetes $.builtin.controlPlane.version) }}
          dns: {imageTag: {{ toJson .coreDNS }} }
          {{- end }}{{ end }}
