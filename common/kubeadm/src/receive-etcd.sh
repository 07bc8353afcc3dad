#!/bin/bash
# Waits for the restored data of etcd, on which kubeadm then starts the control plane.
# Arguments: kubeadm's configuration, directory of the certificates, data directory, name of the restore, port.
set -euo pipefail
config=$1 pki=$2 data=$3 restore=$4 port=$5

# The marker in the data alone may be that of an earlier machine with the same persistent disk.
if [ -e "$data/member/$restore" ] && [ -e "$pki/etcd/$restore" ]; then
    exit 0
fi
for program in openssl sha256sum tar timeout; do
    if ! command -v "$program" > /dev/null; then
        echo "receive-etcd: error: $program is not installed; add it to the VM template" >&2
        exit 1
    fi
done
kubeadm init phase certs etcd-server --config "$config"
mkdir -p "$data"
chmod 700 "$data"
cd "$data"
# A persistent disk has the data of an earlier machine.
if [ -e member ]; then
    earlier=member.before-$restore
    while [ -e "$earlier" ]; do
        earlier=$earlier.next
    done
    mv member "$earlier"
    sync --file-system .
fi
touch "$pki/etcd/$restore"
sync --file-system "$pki"

echo "receive-etcd: waiting for the data at port $port"
while true; do
    rm -rf incoming
    mkdir incoming
    # openssl needs an input that never ends. With -verifyCAfile it does not trust the authorities of the system.
    mkfifo incoming/input
    timeout 30m openssl s_server -quiet -naccept 1 -accept "$port" -alpn "$restore" \
        -cert "$pki/etcd/server.crt" -key "$pki/etcd/server.key" \
        -verifyCAfile "$pki/etcd/ca.crt" -Verify 1 -verify_return_error -verify_quiet \
        <> incoming/input 2>> incoming/errors |
        tar --extract --no-same-owner --directory incoming 2>> incoming/errors || true
    # A connection without data is a probe.
    if [ -e incoming/member ]; then
        cat incoming/errors >&2
    fi
    # The checksums are the last file of the archive.
    if [ -s incoming/SHA256SUMS ] && (cd incoming && sha256sum --check --quiet SHA256SUMS); then
        break
    fi
    sleep 1
done
touch "incoming/member/$restore"
sync --file-system .
mv incoming/member member
sync --file-system .
rm -rf incoming
echo "receive-etcd: the data is complete"
