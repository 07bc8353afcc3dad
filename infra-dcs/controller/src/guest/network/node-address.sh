#!/bin/bash
# Waits until this machine has its address, and adds it and the name of its NIC to the files that need them.
set -euo pipefail

ADDRESS=@ADDRESS@
NIC=@NIC@
NAME=@NAME@
HAS_GATEWAY=@HAS_GATEWAY@
KEEPALIVED=/etc/keepalived/keepalived.conf
WAIT_SECONDS=120

fail() {
  ip -brief link >&2 || true
  echo "node-address: error: $*" >&2
  exit 1
}

interface() { ip -4 -oneline address show to "$ADDRESS/32" | { read -r _ name _ && echo "$name"; }; }

command -v ip > /dev/null || fail "the image has no ip; add iproute2 to it"
deadline=$((SECONDS + WAIT_SECONDS))
until interface=$(interface); do
  if [ "$SECONDS" -ge "$deadline" ]; then
    fail "the NIC $NIC did not get the address $ADDRESS within $WAIT_SECONDS s; enable NetworkManager or" \
      "systemd-networkd in the image, or the network configuration of cloud-init"
  fi
  sleep 1
done
while "$HAS_GATEWAY" && [ -z "$(ip -4 route show default)" ]; do
  if [ "$SECONDS" -ge "$deadline" ]; then
    fail "$interface did not get a default route within $WAIT_SECONDS s; check gateway of the pool entry $ADDRESS"
  fi
  sleep 1
done

# The kubelet takes the address of the node from its name, unless node-ip is set.
if ! grep -qsxF "$ADDRESS $NAME" /etc/hosts; then
  printf '\n%s %s\n' "$ADDRESS" "$NAME" >> /etc/hosts || echo "node-address: cannot add $NAME to /etc/hosts"
fi
if grep -qs @INTERFACE@ "$KEEPALIVED"; then sed -i "s/@INTERFACE@/$interface/" "$KEEPALIVED"; fi
echo "node-address: $interface has the address $ADDRESS"
