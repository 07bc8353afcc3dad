# Connects pods to the subnet that flanneld has set up, with the standard CNI plugins of the node.
set -eu
until [ -f /run/flannel/subnet.env ]; do sleep 1; done
. /run/flannel/subnet.env
# The variable has the first address of the subnet, such as 10.244.1.1/24.
IFS=./ read -r a b c d length <<END
$FLANNEL_SUBNET
END
cat >/etc/cni/net.d/.flannel <<END
{"cniVersion": "1.0.0", "name": "flannel", "plugins": [
  {"type": "bridge", "bridge": "cni0", "mtu": $FLANNEL_MTU, "isDefaultGateway": true, "hairpinMode": true,
   "ipam": {"type": "host-local", "dataDir": "/run/cni/networks",
            "ranges": [[{"subnet": "$a.$b.$c.$((d - 1))/$length"}]], "routes": [{"dst": "$FLANNEL_NETWORK"}]}},
  {"type": "portmap", "capabilities": {"portMappings": true}}]}
END
mv /etc/cni/net.d/.flannel /etc/cni/net.d/10-flannel.conflist
