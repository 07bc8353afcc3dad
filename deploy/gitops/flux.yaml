# A Kustomization of Flux for the folder of one cluster. It is ready when all machines are available and up to date.
apiVersion: kustomize.toolkit.fluxcd.io/v1
kind: Kustomization
metadata:
  name: cluster
  namespace: flux-system
spec:
  sourceRef: {kind: GitRepository, name: flux-system}
  path: ./cluster
  interval: 10m
  retryInterval: 1m
  timeout: 60m # longer than a rollout
  prune: true
  wait: true
  # The kinds of Basalt need no expression. Those of core Cluster API have no conditions that Flux reads by itself.
  healthCheckExprs:
  - apiVersion: cluster.x-k8s.io/v1beta2
    kind: Cluster
    current: &current >-
      has(status.conditions) &&
      status.conditions.exists(c, c.type == 'Available' && c.status == 'True') &&
      !status.conditions.exists(c, c.type == 'TopologyReconciled' &&
      (c.status != 'True' || c.observedGeneration != metadata.generation)) &&
      !status.conditions.exists(c, c.type in ['RollingOut', 'ScalingUp', 'ScalingDown'] && c.status != 'False') &&
      !status.conditions.exists(c, c.type.endsWith('MachinesReady') && c.status != 'True')
  - apiVersion: cluster.x-k8s.io/v1beta2
    kind: MachineDeployment
    current: *current
