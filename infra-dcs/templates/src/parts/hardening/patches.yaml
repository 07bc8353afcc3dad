- name: hardening
  description: >-
    Audit log, Pod Security and other settings for a security review. A Cluster selects them, because they replace its
    machines. This patch replaces all arguments of the API server, so it precedes the patches that add some.
  enabledIf: >-
    {{ $annotation := dig "cluster" "metadata" "annotations" "infrastructure.cluster.x-k8s.io/hardened" "" .builtin -}}
    {{ if or (eq $annotation "true") .podSecurity }}true{{ end }}
  definitions:
  - selector:
      # include control-plane-selector.yaml
    jsonPatches:
    - op: add
      path: /spec/template/spec/kubeadmConfigSpec/files/-
      value:
        # include hardening/kubelet.yaml
    - op: add
      path: /spec/template/spec/kubeadmConfigSpec/files/-
      value:
        # include hardening/audit.yaml
    - op: add
      path: /spec/template/spec/kubeadmConfigSpec/files/-
      valueFrom:
        template: |
          # include hardening/admission.yaml
                  enforce: {{ default "privileged" .podSecurity }}
    - op: add
      path: /spec/template/spec/kubeadmConfigSpec/postKubeadmCommands
      value:
        # include hardening/control-plane-commands.yaml
    - op: add
      path: /spec/template/spec/kubeadmConfigSpec/clusterConfiguration/apiServer
      value:
        # include hardening/api-server.yaml
    - op: add
      path: /spec/template/spec/kubeadmConfigSpec/clusterConfiguration/controllerManager
      value:
        # include hardening/controller-manager.yaml
    - op: add
      path: /spec/template/spec/kubeadmConfigSpec/clusterConfiguration/scheduler
      value:
        extraArgs:
        # include hardening/server.yaml
  - selector:
      # include worker-selector.yaml
    jsonPatches:
    - op: add
      path: /spec/template/spec/files/-
      value:
        # include hardening/kubelet.yaml
    - op: add
      path: /spec/template/spec/postKubeadmCommands
      value:
        # include hardening/node-commands.yaml
- name: oidc
  enabledIf: "{{ if .oidc }}true{{ end }}"
  definitions:
  - selector:
      # include control-plane-selector.yaml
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
      # include control-plane-selector.yaml
    jsonPatches:
    - op: add
      path: /spec/template/spec/kubeadmConfigSpec/files/-
      valueFrom:
        template: |
          # include oidc-ca.yaml
          content: {{ toJson .oidc.ca }}
    - op: add
      path: /spec/template/spec/kubeadmConfigSpec/clusterConfiguration/apiServer/extraArgs/-
      value: {name: oidc-ca-file, value: /etc/kubernetes/pki/oidc-ca.crt}
