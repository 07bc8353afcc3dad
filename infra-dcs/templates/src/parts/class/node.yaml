format: {{ .boot.format }}
{{- with .timeServers }}
ntp: {enabled: true, servers: {{ toJson . }} }
{{- else }}
ntp: {enabled: false}
{{- end }}
{{- with .sshKeys }}
users:
- name: boot
  sudo: ALL=(ALL) NOPASSWD:ALL
  sshAuthorizedKeys:
  {{- range . }}
  - {{ trim . | toJson }}
  {{- end }}
{{- end }}
{{- $commands := default list .preKubeadmCommands }}
{{- if .proxy }}
{{- $commands = prepend $commands "systemctl daemon-reload && systemctl try-restart containerd || exit 1" }}
{{- end }}
{{- if dig "registry" "loginSecret" "" . }}
{{- $commands = prepend $commands "sh /etc/containerd/registry/login.sh || exit 1" }}
{{- end }}
{{- with $commands }}
preKubeadmCommands: {{ toJson . }}
{{- end }}
files:
- path: /etc/kubernetes/patches/kubeletconfiguration+merge.yaml
  permissions: "0644"
  content: |
    # The provider issues this certificate.
    tlsCertFile: /etc/kubernetes/pki/kubelet.crt
    tlsPrivateKeyFile: /etc/kubernetes/pki/kubelet.key
-
  # include hardening/kubelet.yaml
# The add-on is shared, so it reads the range of this cluster here. containerd ignores files without an extension.
- path: /etc/cni/net.d/flannel-network
  permissions: "0644"
  content: |
    {"Network": {{ dig "cluster" "network" "pods" list .builtin | first | toJson }}, "Backend": {"Type": "vxlan"
    {{- with dig "flannel" "port" 0 . }}, "Port": {{ int . }}{{ end }}
    {{- with dig "flannel" "mtu" 0 . }}, "MTU": {{ int . }}{{ end }}} }
{{- if not (dig "flannel" "checksumOffload" true .) }}
- path: /etc/systemd/network/10-basalt-flannel.link
  permissions: "0644"
  content: |
    [Match]
    OriginalName=flannel.1
    [Link]
    TransmitChecksumOffload=false
{{- end }}
{{- with $registry := .registry }}
{{- $url := ternary .name (print "https://" .name) (contains "://" .name) | trimSuffix "/" | urlParse }}
{{- /* An image that is named after this registry already has the whole path. */}}
{{- range $directory, $path := dict "_default" $url.path $url.host "" }}
- path: "/etc/containerd/certs.d/{{ $directory }}/hosts.toml"
  permissions: "0600"
  content: |
    [host."{{ $url.scheme }}://{{ $url.host }}/v2{{ $path }}"]
    capabilities = ["pull", "resolve"]
    override_path = true
    {{- if $registry.ca }}
    ca = "/etc/containerd/registry/ca.crt"
    {{- end }}
    {{- if $registry.loginSecret }}
    header.Authorization = "Basic @login@"
    {{- end }}
{{- end }}
{{- with .ca }}
- {path: /etc/containerd/registry/ca.crt, permissions: "0644", content: {{ toJson . }} }
{{- end }}
{{- with .loginSecret }}
- path: /etc/containerd/registry/login
  permissions: "0600"
  contentFrom:
    secret: {name: {{ toJson . }}, key: auth}
- path: /etc/containerd/registry/login.sh
  permissions: "0644"
  content: |
    # include class/registry-login.sh
{{- end }}
{{- end }}
{{- with .proxy }}
{{- $services := dig "cluster" "network" "services" (list "10.96.0.0/12") $.builtin }}
-
  path: /etc/systemd/system/containerd.service.d/proxy.conf
  permissions: "0644"
  content: |
    [Service]
    EnvironmentFile=/etc/containerd/proxy.env
- path: /etc/containerd/proxy.env
  permissions: "0600"
  content: |
    HTTP_PROXY={{ .url }}
    HTTPS_PROXY={{ .url }}
    NO_PROXY=localhost,{{ concat $services (default list .except) | join "," }}
{{- end }}
{{- range .files }}
- path: {{ toJson .path }}
  permissions: {{ toJson .permissions }}
  {{- if .secret }}
  contentFrom: {secret: {{ toJson .secret }} }
  {{- else }}
  content: {{ toJson .content }}
  {{- end }}
{{- end }}
