path: /etc/kubernetes/policies/admission.yaml
permissions: "0600"
content: |
  apiVersion: apiserver.config.k8s.io/v1
  kind: AdmissionConfiguration
  plugins:
  - name: PodSecurity
    configuration:
      apiVersion: pod-security.admission.config.k8s.io/v1
      kind: PodSecurityConfiguration
      exemptions:
        namespaces: [kube-system]
      defaults:
        warn: restricted
        audit: restricted
