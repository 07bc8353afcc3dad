#!/bin/bash
# Ends the API server during a shutdown. It does not exit while etcd has no quorum, as when all machines of a cluster stop
# together, and systemd would wait 90 s for it. It has no data of its own. Other containers keep their time.
[ "$(systemctl is-system-running)" = stopping ] || exit 0

api_servers() {
  grep -lsx kube-apiserver /proc/[0-9]*/comm | cut -d/ -f3
}

while [ -n "$(api_servers)" ] && [ "$SECONDS" -lt 7 ]; do sleep 0.5; done
for process in $(api_servers); do kill -KILL "$process"; done
