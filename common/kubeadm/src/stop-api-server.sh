#!/bin/sh
# Stops the API server of this machine when the control plane provider marks its Node. The server then fails /readyz,
# and serves for the time of --shutdown-delay-duration.
manifest=/etc/kubernetes/manifests/kube-apiserver.yaml
parked=/etc/kubernetes/kube-apiserver.yaml.stopped
mark='{.metadata.annotations.controlplane\.cluster\.x-k8s\.io/leaving}'
export KUBECONFIG=/etc/kubernetes/kubelet.conf

if [ -e "$parked" ]; then
    mv "$parked" "$manifest"
fi
until user=$(kubectl auth whoami --output 'jsonpath={.status.userInfo.username}') &&
    kubectl wait "node/${user#system:node:}" --for "jsonpath=$mark" --timeout 24h; do
    sleep 5
done
mv "$manifest" "$parked"
# If the machine is not deleted after all, the cluster may need this server.
sleep 180
mv "$parked" "$manifest"
