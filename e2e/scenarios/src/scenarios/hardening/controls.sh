#!/bin/sh
# Prints the controls of the CIS benchmark that this node does not meet. The arguments are groups of controls.
cd /etc/kubernetes || exit 1

control() {
  numbers=$1
  shift
  "$@" >/dev/null 2>&1 || echo "$numbers: $*"
}
# Compares one property of files.
files_have() {
  format=$1 expected=$2
  shift 2
  [ "$(stat --format "$format" "$@" 2>&1 | sort -u)" = "$expected" ]
}
# Prints the arguments of a running program.
arguments() { tr '\0' '\n' <"/proc/$(pidof -s "$1")/cmdline"; }
has() {
  program=$1
  shift
  for flag; do arguments "$program" | grep -Ex -- "--$flag" || return 1; done
}
lacks() { arguments "$1" && ! has "$1" "$2(=.*)?"; }
prints() { [ "$(sh -c "$2" 2>&1)" = "$1" ]; }

control_plane() {
  control 1.1.1,1.1.3,1.1.5,1.1.7 files_have %a 600 manifests/*.yaml
  control 1.1.2,1.1.4,1.1.6,1.1.8 files_have %U:%G root:root manifests/*.yaml
  control 1.1.11 files_have %a 700 /var/lib/etcd
  control 1.1.13,1.1.15,1.1.17 files_have %a 600 ./*admin.conf scheduler.conf controller-manager.conf
  control 1.1.14,1.1.16,1.1.18 files_have %U:%G root:root ./*admin.conf scheduler.conf controller-manager.conf
  control 1.1.19 files_have %U:%G root:root pki pki/* pki/etcd/*
  control 1.2.2 lacks kube-apiserver token-auth-file
  control 1.2.4,1.2.5 has kube-apiserver kubelet-client-certificate=.+ kubelet-client-key=.+ kubelet-certificate-authority=.+
  control 1.2.6,1.2.7,1.2.8 has kube-apiserver authorization-mode=Node,RBAC
  control 1.2.10,1.2.14 has kube-apiserver enable-admission-plugins=NodeRestriction
  control 1.2.12,1.2.13 lacks kube-apiserver disable-admission-plugins
  control 1.2.15 has kube-apiserver profiling=false
  control 1.2.16,1.2.17 has kube-apiserver audit-log-path=.+ audit-log-maxage=30
  control 1.2.18,1.2.19 has kube-apiserver audit-log-maxbackup=10 audit-log-maxsize=100
  control 1.2.21 lacks kube-apiserver service-account-lookup
  control 1.2.22 has kube-apiserver service-account-key-file=.+
  control 1.2.23,1.2.26 has kube-apiserver etcd-certfile=.+ etcd-keyfile=.+ etcd-cafile=.+
  control 1.2.24,1.2.25 has kube-apiserver tls-cert-file=.+ tls-private-key-file=.+ client-ca-file=.+
  control 1.2.30 has kube-apiserver service-account-extend-token-expiration=false
  control 1.3.2,1.3.3 has kube-controller-manager profiling=false use-service-account-credentials=true
  control 1.3.4,1.3.5 has kube-controller-manager service-account-private-key-file=.+ root-ca-file=.+
  control 1.3.6 lacks kube-controller-manager feature-gates
  control 1.3.7 has kube-controller-manager bind-address=127.0.0.1
  control 1.4.1,1.4.2 has kube-scheduler profiling=false bind-address=127.0.0.1
  control 2.1,2.2 has etcd cert-file=.+ key-file=.+ client-cert-auth=true
  control 2.4,2.5 has etcd peer-cert-file=.+ peer-key-file=.+ peer-client-cert-auth=true
  control 2.3,2.6 lacks etcd '(peer-)?auto-tls'
}

node() {
  config=/var/lib/kubelet/config.yaml
  call='curl --silent --insecure --output /dev/null --write-out %{http_code} https://127.0.0.1:10250/pods'
  control 4.1.2,4.1.6,4.1.10 files_have %U:%G root:root /usr/lib/systemd/system/kubelet.service kubelet.conf $config
  control 4.1.5,4.1.9 files_have %a 600 kubelet.conf $config
  control 4.2.1 prints 401 "$call"
  # The kubelet's own certificate is valid, but has no right to this call.
  control 4.2.2,4.2.3 prints 403 "$call --cert /var/lib/kubelet/pki/kubelet-client-current.pem"
  control 4.2.6 iptables --table mangle --list-rules KUBE-IPTABLES-HINT
  control 4.2.10 grep -x 'rotateCertificates: true' $config
  control 4.3.1 prints 127.0.0.1:10249 "ss -Hltn sport = :10249 | grep -o '[^ ]*:10249'"
}

node_image() {
  control 4.1.1 files_have %a 600 /usr/lib/systemd/system/kubelet.service
}

for group; do "$group"; done
