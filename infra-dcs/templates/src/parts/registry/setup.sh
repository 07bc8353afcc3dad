# Makes containerd ask one registry for every image, under the path that the image has in its own registry.
set -eu
umask 077
cd /etc/containerd
registry=$(tr -d '[:space:]' <inside/registry | sed 's|^https://||; s|/*$||')
if ! printf '%s\n' "$registry" | grep -Eqx '[][A-Za-z0-9.:-]+(/[a-z0-9._-]+)*'; then
  echo "error: DCS_REGISTRY must be a host and a path, such as registry.example.com/kubernetes" >&2
  exit 1
fi
host=$(echo "$registry" | cut -d/ -f1)
path=$(echo "$registry" | sed 's|^[^/]*||')
login=
if [ -f inside/login ]; then
  login=$(tr -d '[:space:]' <inside/login)
  if ! printf %s "$login" | base64 -d >/dev/null 2>&1 || ! printf %s "$login" | base64 -d | grep -q :; then
    echo "error: the key auth of DCS_REGISTRY_LOGIN_SECRET must have USER:PASSWORD in base64" >&2
    exit 1
  fi
  login="header.Authorization = \"Basic $login\""
fi
# A Cluster can have other authorities than its ClusterClass.
if [ -f inside/ca.crt ]; then (echo && cat inside/ca.crt) >>registry-ca.crt; fi
ca=
if grep -q '[^[:space:]]' registry-ca.crt; then ca='ca = "/etc/containerd/registry-ca.crt"'; fi
mkdir -p certs.d/_default "certs.d/$host"
all=certs.d/_default/hosts.toml
# A mirror is already in this file, and is asked first.
if ! grep -q '[^[:space:]]' registry-mirror; then echo "$ca" >"$all"; fi
chmod 600 "$all"
entry='[host."https://%s/v2%s"]\ncapabilities = ["pull", "resolve"]\noverride_path = true\n%s\n%s\n'
# shellcheck disable=SC2059
printf "$entry" "$host" "$path" "$ca" "$login" >>"$all"
# An image that is named after this registry already has the whole path.
# shellcheck disable=SC2059
printf "%s\n$entry" "$ca" "$host" "" "$ca" "$login" >"certs.d/$host/hosts.toml"
