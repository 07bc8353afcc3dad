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
  # The next line is empty unless there are addresses for Services.
  ${DCS_SERVICE_ADDRESSES/${DCS_SERVICE_ADDRESSES:=-}/serviceAddresses: }${DCS_SERVICE_ADDRESSES}
  credentialSecretRef:
    name: !!str ${DCS_CREDENTIALS_SECRET:=dcs-credentials}
  # The next two lines are empty unless there is an identity, which replaces the Secret: ${DCS_IDENTITY:= }
  ${DCS_IDENTITY/${DCS_IDENTITY:=-}/identityRef:}
    ${DCS_IDENTITY/${DCS_IDENTITY:=-}/name: !!str }${DCS_IDENTITY}
  networkType: kube-ovn # has no effect
