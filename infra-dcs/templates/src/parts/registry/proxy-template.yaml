path: /etc/containerd/proxy.env
permissions: "0600"
content: |
  HTTP_PROXY={{ .proxy.url }}
  HTTPS_PROXY={{ .proxy.url }}
  NO_PROXY={{ dig "cluster" "network" "services" list .builtin | join "," }},{{ .proxy.except }}
