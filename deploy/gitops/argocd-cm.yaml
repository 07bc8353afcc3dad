# Health checks for Argo CD. Add these keys to its ConfigMap:
#   kubectl patch configmap argocd-cm --namespace argocd --type merge --patch-file deploy/gitops/argocd-cm.yaml
data:
  resource.customizations.health.cluster.x-k8s.io_Cluster: &health |
    local status = obj.status or {}
    if status.observedGeneration ~= obj.metadata.generation then
      return {status = "Progressing", message = "Waiting for the controller"}
    end
    local found = {}
    for _, condition in ipairs(status.conditions or {}) do
      found[condition.type] = condition
    end
    -- Another controller applies the topology, and can see a change later.
    if found.TopologyReconciled and found.TopologyReconciled.observedGeneration ~= obj.metadata.generation then
      return {status = "Progressing", message = "Waiting for the topology"}
    end
    -- Conditions with their desired status, and the health without it.
    local checks = {
      {"Paused", "False", "Suspended"}, {"Stalled", "False", "Degraded"},
      {"Reconciling", "False"}, {"RollingOut", "False"}, {"ScalingUp", "False"}, {"ScalingDown", "False"},
      {"TopologyReconciled", "True"}, {"Available", "True"}, {"Ready", "True"},
      {"MachinesReady", "True"}, {"ControlPlaneMachinesReady", "True"}, {"WorkerMachinesReady", "True"},
    }
    for _, check in ipairs(checks) do
      local condition = found[check[1]]
      if condition and condition.status ~= check[2] then
        return {status = check[3] or "Progressing", message = condition.message or condition.reason}
      end
    end
    return {status = (found.Available or found.Ready) and "Healthy" or "Progressing"}
  resource.customizations.health.cluster.x-k8s.io_MachineDeployment: *health
  resource.customizations.health.controlplane.cluster.x-k8s.io_KubeadmControlPlane: *health
  resource.customizations.health.infrastructure.cluster.x-k8s.io_DCSCluster: *health
  resource.customizations.health.infrastructure.cluster.x-k8s.io_DCSIpHostnamePool: *health
  resource.customizations.health.infrastructure.cluster.x-k8s.io_DCSMachine: *health
  # With Argo CD's own check, an add-on that no cluster selects is in progress forever.
  resource.customizations.health.addons.cluster.x-k8s.io_ClusterResourceSet: |
    for _, condition in ipairs((obj.status or {}).conditions or {}) do
      if condition.type == "ResourcesApplied" and condition.status == "False" then
        return {status = "Progressing", message = condition.message}
      end
    end
    return {status = "Healthy"}
