- name: registry
  enabledIf: "{{ if .registry }}true{{ end }}"
  definitions:
  - selector:
      # include control-plane-selector.yaml
    jsonPatches:
    - op: add
      path: /spec/template/spec/kubeadmConfigSpec/files/-
      value:
        # include registry/script.yaml
    - op: add
      path: /spec/template/spec/kubeadmConfigSpec/files/-
      valueFrom:
        template: |
          # include registry/name-template.yaml
    - op: add
      path: /spec/template/spec/kubeadmConfigSpec/preKubeadmCommands/-
      value: sh /etc/containerd/inside/setup.sh || exit 1
  - selector:
      # include worker-selector.yaml
    jsonPatches:
    - op: add
      path: /spec/template/spec/files/-
      value:
        # include registry/script.yaml
    - op: add
      path: /spec/template/spec/files/-
      valueFrom:
        template: |
          # include registry/name-template.yaml
    - op: add
      path: /spec/template/spec/preKubeadmCommands/-
      value: sh /etc/containerd/inside/setup.sh || exit 1
- name: registry-ca
  enabledIf: "{{ if and .registry .registry.ca }}true{{ end }}"
  definitions:
  - selector:
      # include control-plane-selector.yaml
    jsonPatches:
    - op: add
      path: /spec/template/spec/kubeadmConfigSpec/files/-
      valueFrom:
        template: |
          # include registry/ca-template.yaml
  - selector:
      # include worker-selector.yaml
    jsonPatches:
    - op: add
      path: /spec/template/spec/files/-
      valueFrom:
        template: |
          # include registry/ca-template.yaml
- name: registry-login
  enabledIf: "{{ if and .registry .registry.loginSecret }}true{{ end }}"
  definitions:
  - selector:
      # include control-plane-selector.yaml
    jsonPatches:
    - op: add
      path: /spec/template/spec/kubeadmConfigSpec/files/-
      valueFrom:
        template: |
          # include registry/login.yaml
              name: {{ toJson .registry.loginSecret }}
  - selector:
      # include worker-selector.yaml
    jsonPatches:
    - op: add
      path: /spec/template/spec/files/-
      valueFrom:
        template: |
          # include registry/login.yaml
              name: {{ toJson .registry.loginSecret }}
- name: proxy
  enabledIf: "{{ if .proxy }}true{{ end }}"
  definitions:
  - selector:
      # include control-plane-selector.yaml
    jsonPatches:
    - op: add
      path: /spec/template/spec/kubeadmConfigSpec/files/-
      value:
        # include registry/proxy-unit.yaml
    - op: add
      path: /spec/template/spec/kubeadmConfigSpec/files/-
      valueFrom:
        template: |
          # include registry/proxy-template.yaml
    - op: add
      path: /spec/template/spec/kubeadmConfigSpec/preKubeadmCommands/-
      value: systemctl daemon-reload && systemctl try-restart containerd || exit 1
  - selector:
      # include worker-selector.yaml
    jsonPatches:
    - op: add
      path: /spec/template/spec/files/-
      value:
        # include registry/proxy-unit.yaml
    - op: add
      path: /spec/template/spec/files/-
      valueFrom:
        template: |
          # include registry/proxy-template.yaml
    - op: add
      path: /spec/template/spec/preKubeadmCommands/-
      value: systemctl daemon-reload && systemctl try-restart containerd || exit 1
- name: coredns
  enabledIf: "{{ if .coreDNSVersion }}true{{ end }}"
  definitions:
  - selector:
      # include control-plane-selector.yaml
    jsonPatches:
    - op: add
      path: /spec/template/spec/kubeadmConfigSpec/clusterConfiguration/dns
      valueFrom:
        template: 'imageTag: {{ toJson .coreDNSVersion }}'
