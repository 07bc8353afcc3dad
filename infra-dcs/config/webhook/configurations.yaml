apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingWebhookConfiguration
metadata:
  name: capdcs-validating-webhook-configuration
  annotations:
    cert-manager.io/inject-ca-from: capdcs-system/capdcs-serving-cert
webhooks:
# It only reports earlier what the others check again, so a Cluster can be changed while the provider is down.
- name: validation.cluster.infrastructure.cluster.x-k8s.io
  admissionReviewVersions: [v1]
  clientConfig:
    service:
      name: capdcs-webhook-service
      namespace: capdcs-system
      path: /validate-cluster-x-k8s-io-v1beta2-cluster
  failurePolicy: Ignore
  timeoutSeconds: 5
  matchPolicy: Equivalent
  rules:
  - apiGroups: [cluster.x-k8s.io]
    apiVersions: [v1beta2]
    operations: [CREATE, UPDATE]
    resources: [clusters]
  matchConditions:
  - name: has-class
    expression: object.?spec.?topology.?classRef.?name.orValue('') == 'basalt-v1'
  - name: is-changed
    expression: >-
      oldObject == null || object.spec.?topology != oldObject.spec.?topology ||
      object.metadata.?labels != oldObject.metadata.?labels
  sideEffects: None
- name: validation.dcscluster.infrastructure.cluster.x-k8s.io
  admissionReviewVersions: [v1]
  clientConfig:
    service:
      name: capdcs-webhook-service
      namespace: capdcs-system
      path: /validate-infrastructure-cluster-x-k8s-io-v1beta1-dcscluster
  failurePolicy: Fail
  matchPolicy: Equivalent
  rules:
  - apiGroups: [infrastructure.cluster.x-k8s.io]
    apiVersions: [v1beta1]
    operations: [CREATE, UPDATE, DELETE]
    resources: [dcsclusters]
  sideEffects: None
- name: validation.dcsclustertemplate.infrastructure.cluster.x-k8s.io
  admissionReviewVersions: [v1]
  clientConfig:
    service:
      name: capdcs-webhook-service
      namespace: capdcs-system
      path: /validate-infrastructure-cluster-x-k8s-io-v1beta1-dcsclustertemplate
  failurePolicy: Fail
  matchPolicy: Equivalent
  rules:
  - apiGroups: [infrastructure.cluster.x-k8s.io]
    apiVersions: [v1beta1]
    operations: [CREATE, UPDATE]
    resources: [dcsclustertemplates]
  sideEffects: None
- name: validation.dcsmachine.infrastructure.cluster.x-k8s.io
  admissionReviewVersions: [v1]
  clientConfig:
    service:
      name: capdcs-webhook-service
      namespace: capdcs-system
      path: /validate-infrastructure-cluster-x-k8s-io-v1beta1-dcsmachine
  failurePolicy: Fail
  matchPolicy: Equivalent
  rules:
  - apiGroups: [infrastructure.cluster.x-k8s.io]
    apiVersions: [v1beta1]
    operations: [CREATE, UPDATE, DELETE]
    resources: [dcsmachines]
  # Only the spec is validated, and most writes are records of the provider in annotations.
  matchConditions:
  - name: spec-may-differ
    expression: request.operation != 'UPDATE' || object.?spec != oldObject.?spec
  sideEffects: None
- name: validation.dcsmachinetemplate.infrastructure.cluster.x-k8s.io
  admissionReviewVersions: [v1]
  clientConfig:
    service:
      name: capdcs-webhook-service
      namespace: capdcs-system
      path: /validate-infrastructure-cluster-x-k8s-io-v1beta1-dcsmachinetemplate
  failurePolicy: Fail
  matchPolicy: Equivalent
  rules:
  - apiGroups: [infrastructure.cluster.x-k8s.io]
    apiVersions: [v1beta1]
    operations: [CREATE, UPDATE]
    resources: [dcsmachinetemplates]
  sideEffects: None
- name: validation.dcsiphostnamepool.infrastructure.cluster.x-k8s.io
  admissionReviewVersions: [v1]
  clientConfig:
    service:
      name: capdcs-webhook-service
      namespace: capdcs-system
      path: /validate-infrastructure-cluster-x-k8s-io-v1beta1-dcsiphostnamepool
  failurePolicy: Fail
  matchPolicy: Equivalent
  rules:
  - apiGroups: [infrastructure.cluster.x-k8s.io]
    apiVersions: [v1beta1]
    operations: [CREATE, UPDATE, DELETE]
    resources: [dcsiphostnamepools]
  # Each claim would send the whole pool twice.
  matchConditions:
  - name: spec-may-differ
    expression: request.operation != 'UPDATE' || object.?spec != oldObject.?spec
  sideEffects: None
- name: validation.dcsremediation.infrastructure.cluster.x-k8s.io
  admissionReviewVersions: [v1]
  clientConfig:
    service:
      name: capdcs-webhook-service
      namespace: capdcs-system
      path: /validate-infrastructure-cluster-x-k8s-io-v1beta1-dcsremediation
  failurePolicy: Fail
  matchPolicy: Equivalent
  rules:
  - apiGroups: [infrastructure.cluster.x-k8s.io]
    apiVersions: [v1beta1]
    operations: [CREATE, UPDATE]
    resources: [dcsremediations]
  sideEffects: None
- name: validation.dcsremediationtemplate.infrastructure.cluster.x-k8s.io
  admissionReviewVersions: [v1]
  clientConfig:
    service:
      name: capdcs-webhook-service
      namespace: capdcs-system
      path: /validate-infrastructure-cluster-x-k8s-io-v1beta1-dcsremediationtemplate
  failurePolicy: Fail
  matchPolicy: Equivalent
  rules:
  - apiGroups: [infrastructure.cluster.x-k8s.io]
    apiVersions: [v1beta1]
    operations: [CREATE, UPDATE]
    resources: [dcsremediationtemplates]
  sideEffects: None
- name: validation.ipaddressclaim.infrastructure.cluster.x-k8s.io
  admissionReviewVersions: [v1]
  clientConfig:
    service:
      name: capdcs-webhook-service
      namespace: capdcs-system
      path: /validate-infrastructure-cluster-x-k8s-io-v1beta1-ipaddressclaim
  failurePolicy: Fail
  matchPolicy: Equivalent
  objectSelector:
    matchExpressions:
    - {key: infrastructure.cluster.x-k8s.io/dcs-address, operator: Exists}
  rules:
  - apiGroups: [ipam.cluster.x-k8s.io]
    apiVersions: [v1beta2]
    operations: [DELETE]
    resources: [ipaddressclaims]
  sideEffects: None
---
apiVersion: admissionregistration.k8s.io/v1
kind: MutatingWebhookConfiguration
metadata:
  name: capdcs-mutating-webhook-configuration
  annotations:
    cert-manager.io/inject-ca-from: capdcs-system/capdcs-serving-cert
webhooks:
- name: records.dcscluster.infrastructure.cluster.x-k8s.io
  admissionReviewVersions: [v1]
  clientConfig:
    service:
      name: capdcs-webhook-service
      namespace: capdcs-system
      path: /mutate-infrastructure-cluster-x-k8s-io-v1beta1-dcscluster
  failurePolicy: Fail
  matchPolicy: Equivalent
  rules:
  - apiGroups: [infrastructure.cluster.x-k8s.io]
    apiVersions: [v1beta1]
    operations: [UPDATE]
    resources: [dcsclusters]
  sideEffects: None
- name: records.dcsiphostnamepool.infrastructure.cluster.x-k8s.io
  admissionReviewVersions: [v1]
  clientConfig:
    service:
      name: capdcs-webhook-service
      namespace: capdcs-system
      path: /mutate-infrastructure-cluster-x-k8s-io-v1beta1-dcsiphostnamepool
  failurePolicy: Fail
  matchPolicy: Equivalent
  # Only a replacement needs the webhook. It has no creation time.
  matchConditions:
  - {name: replacement, expression: "!has(object.metadata.creationTimestamp) || object.metadata.creationTimestamp == null"}
  rules:
  - apiGroups: [infrastructure.cluster.x-k8s.io]
    apiVersions: [v1beta1]
    operations: [UPDATE]
    resources: [dcsiphostnamepools]
  sideEffects: None
- name: records.dcsmachine.infrastructure.cluster.x-k8s.io
  admissionReviewVersions: [v1]
  clientConfig:
    service:
      name: capdcs-webhook-service
      namespace: capdcs-system
      path: /mutate-infrastructure-cluster-x-k8s-io-v1beta1-dcsmachine
  failurePolicy: Fail
  matchPolicy: Equivalent
  # Only a replacement needs the webhook. It has no creation time.
  matchConditions:
  - {name: replacement, expression: "!has(object.metadata.creationTimestamp) || object.metadata.creationTimestamp == null"}
  rules:
  - apiGroups: [infrastructure.cluster.x-k8s.io]
    apiVersions: [v1beta1]
    operations: [UPDATE]
    resources: [dcsmachines]
  sideEffects: None
