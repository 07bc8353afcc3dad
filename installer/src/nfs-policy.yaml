# The Pod Security Standard `baseline` allows NFS volumes, but new machines get their keys from the share. A server has
# many names, and a directory many paths, so the policy refuses all.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: basalt-nfs-volumes
spec:
  matchConstraints:
    namespaceSelector:
      matchExpressions:
      - {key: kubernetes.io/metadata.name, operator: NotIn, values: [kube-system, capdcs-system, basalt-backup-system]}
      - {key: pod-security.kubernetes.io/enforce, operator: NotIn, values: [privileged]}
    resourceRules:
    - {apiGroups: [""], apiVersions: [v1], operations: [CREATE], resources: [pods]}
  validations:
  - expression: object.spec.?volumes.orValue([]).all(volume, !has(volume.nfs))
    reason: Forbidden
    message: >-
      spec.volumes[].nfs: the nodes can mount a share with the keys of clusters; ask an administrator for a PersistentVolume
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: basalt-nfs-volumes
spec:
  policyName: basalt-nfs-volumes
  validationActions: [Deny]
