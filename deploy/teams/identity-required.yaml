# In namespaces with the label below, clusters must use a DCSClusterIdentity. With a Secret of its own, a team could have
# the provider call any endpoint, and lock the user of an identity with wrong passwords.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: basalt-identity-required
spec:
  matchConstraints:
    resourceRules:
    - apiGroups: [infrastructure.cluster.x-k8s.io]
      apiVersions: ["*"]
      operations: [CREATE, UPDATE]
      resources: [dcsclusters]
  validations:
  # A cluster that is older than the label must remain changeable, or it could not be deleted.
  - expression: >-
      object.spec.?identityRef.?name.orValue('') != '' ||
      oldObject != null && oldObject.spec.?identityRef.?name.orValue('') == ''
    message: "spec.identityRef.name: is required in this namespace; ask an administrator for the name of your DCSClusterIdentity"
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: basalt-identity-required
spec:
  policyName: basalt-identity-required
  validationActions: [Deny]
  matchResources:
    namespaceSelector:
      matchLabels:
        infrastructure.cluster.x-k8s.io/identity-required: "true"
