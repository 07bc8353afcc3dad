- name: service-addresses
  enabledIf: "{{ if .serviceAddresses }}true{{ end }}"
  definitions:
  - selector:
      # include cluster-selector.yaml
    jsonPatches:
    - op: add
      path: /spec/template/spec/serviceAddresses
      valueFrom:
        variable: serviceAddresses
