# include cluster.yaml
spec:
  # include cluster-network.yaml
  controlPlaneRef:
    apiGroup: controlplane.cluster.x-k8s.io
    kind: KubeadmControlPlane
    name: ${CLUSTER_NAME}-control-plane
  infrastructureRef:
    apiGroup: infrastructure.cluster.x-k8s.io
    kind: DCSCluster
    name: !!str ${CLUSTER_NAME}
---
apiVersion: infrastructure.cluster.x-k8s.io/v1beta1
kind: DCSCluster
metadata:
  name: !!str ${CLUSTER_NAME}
  namespace: !!str ${NAMESPACE}
spec:
  controlPlaneLoadBalancer:
    host: |2-
      ${DCS_CONTROL_PLANE_HOST}
    port: ${DCS_CONTROL_PLANE_PORT:=6443}
    # include vrid.yaml
    # `internal` if the variable is set, otherwise `external`. clusterctl has no other way to write a condition.
    type: ${DCS_CONTROL_PLANE_VRID/${DCS_CONTROL_PLANE_VRID:=-}/internal #}external
  controlPlaneHA:
    enabled: ${DCS_CONTROL_PLANE_HA:=false}
  failureDomains: ${DCS_FAILURE_DOMAINS:=[]}
  # if DCS_SERVICE_ADDRESSES
  serviceAddresses: ${DCS_SERVICE_ADDRESSES}
  # end
  credentialSecretRef:
    name: !!str ${DCS_CREDENTIALS_SECRET:=dcs-credentials}
  # if DCS_IDENTITY
  identityRef: # It replaces the Secret.
    name: !!str ${DCS_IDENTITY}
  # end
  networkType: kube-ovn # has no effect
