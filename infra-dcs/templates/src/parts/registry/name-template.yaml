path: /etc/containerd/inside/registry
permissions: "0644"
content: {{ toJson .registry.name }}
