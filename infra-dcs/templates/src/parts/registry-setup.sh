# Sets the mirror and the authority for all registries. Without both, the settings of the image remain.
set -eu
cd /etc/containerd
mirror=$(tr -d '[:space:]' <registry-mirror)
ca=
if grep -q '[^[:space:]]' registry-ca.crt; then ca='ca = "/etc/containerd/registry-ca.crt"'; fi
if [ -z "$mirror$ca" ]; then exit 0; fi
mkdir -p certs.d/_default
exec >certs.d/_default/hosts.toml
printf '%s\n[host]\n' "$ca"
if [ -n "$mirror" ]; then printf '[host."%s"]\ncapabilities = ["pull", "resolve"]\n%s\n' "$mirror" "$ca"; fi
