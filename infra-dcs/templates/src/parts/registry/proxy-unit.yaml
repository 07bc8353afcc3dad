path: /etc/systemd/system/containerd.service.d/proxy.conf
permissions: "0644"
content: |
  [Service]
  EnvironmentFile=/etc/containerd/proxy.env
