path: /etc/kubernetes/policies/audit.yaml
permissions: "0600"
content: |
  apiVersion: audit.k8s.io/v1
  kind: Policy
  omitStages: [RequestReceived]
  omitManagedFields: true
  rules:
  - level: Metadata
    resources: [{resources: [secrets]}]
  # Probes, heartbeats and the reads of Kubernetes itself would displace all other entries.
  - level: None
    nonResourceURLs: ["/healthz*", "/livez*", "/readyz*", /version]
  - level: None
    verbs: [get, update]
    resources: [{group: coordination.k8s.io, resources: [leases]}]
  - level: None
    verbs: [create, patch]
    resources: [{resources: [events]}, {group: events.k8s.io}]
  - level: None
    verbs: [get, list, watch]
    users: ["system:apiserver", "system:kube-controller-manager", "system:kube-scheduler"]
  - level: None
    verbs: [get, list, watch]
    userGroups: ["system:nodes"]
  # Only these requests are logged with their content. Others can have passwords, such as in the variables of a pod.
  - level: Request
    verbs: [create, update, patch]
    resources: [{group: rbac.authorization.k8s.io}]
  - level: Metadata
