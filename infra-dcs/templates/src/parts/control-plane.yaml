apiVersion: controlplane.cluster.x-k8s.io/v1beta2
kind: KubeadmControlPlane
metadata:
  name: ${CLUSTER_NAME}-control-plane
  namespace: !!str ${NAMESPACE}
spec:
  replicas: ${CONTROL_PLANE_MACHINE_COUNT}
  version: ${KUBERNETES_VERSION}
  machineTemplate:
    spec:
      infrastructureRef:
        apiGroup: infrastructure.cluster.x-k8s.io
        kind: DCSMachineTemplate
        name: ${CLUSTER_NAME}-control-plane
  kubeadmConfigSpec:
    # include node.yaml
    -
      # include hardening/audit.yaml
    -
      # include hardening/admission.yaml
              enforce: ${DCS_POD_SECURITY:=privileged}
    # if DCS_OIDC_CA_B64
    -
      # include oidc-ca.yaml
      content: "${DCS_OIDC_CA_B64}"
    # end
    # include node-options.yaml
    # if DCS_POD_SECURITY
    - >-
      grep -Eq 'enforce: (privileged|baseline|restricted)$' /etc/kubernetes/policies/admission.yaml ||
      (echo 'error: DCS_POD_SECURITY must be privileged, baseline or restricted' >&2; false) || exit 1
    # end
    postKubeadmCommands:
    # include hardening/control-plane-commands.yaml
    # include control-plane-config.yaml
      controllerManager:
        # include hardening/controller-manager.yaml
      scheduler:
        extraArgs:
        # include hardening/server.yaml
      apiServer:
        # include hardening/api-server.yaml
        - name: kubelet-certificate-authority
          value: /etc/kubernetes/pki/ca.crt
        # if DCS_OIDC_ISSUER
        - name: oidc-issuer-url
          value: |2-
            ${DCS_OIDC_ISSUER}
        - name: oidc-client-id
          value: |2-
            ${DCS_OIDC_CLIENT_ID:=kubernetes}
        - name: oidc-username-claim
          value: |2-
            ${DCS_OIDC_USERNAME_CLAIM:=email}
        - name: oidc-groups-claim
          value: |2-
            ${DCS_OIDC_GROUPS_CLAIM:=groups}
        - name: oidc-username-prefix # The issuer cannot name a user or a group of Kubernetes, such as system:masters.
          value: "oidc:"
        - name: oidc-groups-prefix
          value: "oidc:"
        # if DCS_OIDC_CA_B64
        - name: oidc-ca-file
          value: /etc/kubernetes/pki/oidc-ca.crt
        # end
        # end
  # include renewal.yaml
