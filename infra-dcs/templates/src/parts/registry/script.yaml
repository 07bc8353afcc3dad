path: /etc/containerd/inside/setup.sh
permissions: "0644"
content: |
  # include registry/setup.sh
