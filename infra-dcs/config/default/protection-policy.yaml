# Refuses to delete a Cluster, a pool or a namespace that has the label below. It needs no running provider.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: capdcs-protection
spec:
  matchConstraints:
    objectSelector:
      matchExpressions:
      - {key: infrastructure.cluster.x-k8s.io/protected, operator: Exists}
      - {key: infrastructure.cluster.x-k8s.io/protected, operator: NotIn, values: ["false"]}
    resourceRules:
    - {apiGroups: [cluster.x-k8s.io], apiVersions: ["*"], operations: [DELETE], resources: [clusters]}
    - {apiGroups: [infrastructure.cluster.x-k8s.io], apiVersions: ["*"], operations: [DELETE], resources: [dcsiphostnamepools]}
    - {apiGroups: [""], apiVersions: [v1], operations: [DELETE], resources: [namespaces]}
  validations:
  # A move deletes only a copy.
  - expression: "'clusterctl.cluster.x-k8s.io/delete-for-move' in oldObject.metadata.?annotations.orValue({})"
    reason: Forbidden
    messageExpression: >-
      'it is protected. To delete it on purpose, first run `kubectl label ' + request.resource.resource + ' ' +
      string(oldObject.metadata.name) + (request.resource.group == '' ? '' : ' --namespace ' + request.namespace) +
      ' infrastructure.cluster.x-k8s.io/protected-`. For a cluster that manages itself, use `basalt-install down` instead'
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: capdcs-protection
spec:
  policyName: capdcs-protection
  validationActions: [Deny]
