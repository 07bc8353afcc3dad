apiVersion: admissionregistration.k8s.io/v1
kind: MutatingWebhookConfiguration
metadata:
  name: capi-kubeadm-control-plane-mutating-webhook-configuration
  annotations:
    cert-manager.io/inject-ca-from: capi-kubeadm-control-plane-system/capi-kubeadm-control-plane-serving-cert
webhooks:
- name: default.kubeadmcontrolplane.controlplane.cluster.x-k8s.io
  admissionReviewVersions: [v1]
  clientConfig:
    service:
      name: capi-kubeadm-control-plane-webhook-service
      namespace: capi-kubeadm-control-plane-system
      path: /mutate-controlplane-cluster-x-k8s-io-v1beta2-kubeadmcontrolplane
  failurePolicy: Fail
  matchPolicy: Equivalent
  rules:
  - apiGroups: [controlplane.cluster.x-k8s.io]
    apiVersions: [v1beta2]
    operations: [CREATE, UPDATE]
    resources: [kubeadmcontrolplanes]
  sideEffects: None
- name: default.etcdrestore.operations.cluster.x-k8s.io
  admissionReviewVersions: [v1]
  clientConfig:
    service:
      name: capi-kubeadm-control-plane-webhook-service
      namespace: capi-kubeadm-control-plane-system
      path: /mutate-operations-cluster-x-k8s-io-v1alpha1-etcdrestore
  failurePolicy: Fail
  matchPolicy: Equivalent
  rules:
  - apiGroups: [operations.cluster.x-k8s.io]
    apiVersions: [v1alpha1]
    operations: [UPDATE]
    resources: [etcdrestores]
  sideEffects: None
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingWebhookConfiguration
metadata:
  name: capi-kubeadm-control-plane-validating-webhook-configuration
  annotations:
    cert-manager.io/inject-ca-from: capi-kubeadm-control-plane-system/capi-kubeadm-control-plane-serving-cert
webhooks:
- name: validation.kubeadmcontrolplane.controlplane.cluster.x-k8s.io
  admissionReviewVersions: [v1]
  clientConfig:
    service:
      name: capi-kubeadm-control-plane-webhook-service
      namespace: capi-kubeadm-control-plane-system
      path: /validate-controlplane-cluster-x-k8s-io-v1beta2-kubeadmcontrolplane
  failurePolicy: Fail
  matchPolicy: Equivalent
  rules:
  - apiGroups: [controlplane.cluster.x-k8s.io]
    apiVersions: [v1beta2]
    operations: [CREATE, UPDATE, DELETE]
    resources: [kubeadmcontrolplanes]
  sideEffects: None
- name: validation.kubeadmcontrolplanetemplate.controlplane.cluster.x-k8s.io
  admissionReviewVersions: [v1]
  clientConfig:
    service:
      name: capi-kubeadm-control-plane-webhook-service
      namespace: capi-kubeadm-control-plane-system
      path: /validate-controlplane-cluster-x-k8s-io-v1beta2-kubeadmcontrolplanetemplate
  failurePolicy: Fail
  matchPolicy: Equivalent
  rules:
  - apiGroups: [controlplane.cluster.x-k8s.io]
    apiVersions: [v1beta2]
    operations: [CREATE, UPDATE]
    resources: [kubeadmcontrolplanetemplates]
  sideEffects: None
- name: validation-scale.kubeadmcontrolplane.controlplane.cluster.x-k8s.io
  admissionReviewVersions: [v1]
  clientConfig:
    service:
      name: capi-kubeadm-control-plane-webhook-service
      namespace: capi-kubeadm-control-plane-system
      path: /validate-scale-controlplane-cluster-x-k8s-io-v1beta2-kubeadmcontrolplane
  failurePolicy: Fail
  matchPolicy: Equivalent
  rules:
  - apiGroups: [controlplane.cluster.x-k8s.io]
    apiVersions: [v1beta2]
    operations: [UPDATE]
    resources: [kubeadmcontrolplanes/scale]
  sideEffects: None
