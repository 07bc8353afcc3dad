apiVersion: infrastructure.cluster.x-k8s.io/v1beta1
kind: DCSClusterTemplate
matchResources:
  infrastructureCluster: true
