path: /etc/containerd/inside/ca.crt
permissions: "0644"
encoding: base64
content: {{ toJson .registry.ca }}
