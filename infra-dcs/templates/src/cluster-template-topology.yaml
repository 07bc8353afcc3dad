# include introduction.yaml
# Core Cluster API needs the feature gate `ClusterTopology`. Pools need one free entry more than machines, for updates.
# include cluster.yaml
  annotations:
    infrastructure.cluster.x-k8s.io/verify-kubelets: "true" # See the patch of this name in the ClusterClass.
    infrastructure.cluster.x-k8s.io/hardened: "true" # See the patch `hardening`.
spec:
  # include cluster-network.yaml
  topology:
    classRef:
      name: dcs
    version: ${KUBERNETES_VERSION}
    controlPlane:
      replicas: ${CONTROL_PLANE_MACHINE_COUNT}
    workers:
      machineDeployments:
      - class: workers
        name: workers
        replicas: ${WORKER_MACHINE_COUNT}
        # include storage-rollout.yaml
    variables:
    - name: controlPlaneEndpoint
      value:
        host: |2-
          ${DCS_CONTROL_PLANE_HOST}
        port: ${DCS_CONTROL_PLANE_PORT:=6443}
        # include vrid.yaml
    - name: credentialsSecret
      value: !!str ${DCS_CREDENTIALS_SECRET:=dcs-credentials}
    # if DCS_IDENTITY
    - name: identity # It replaces the Secret.
      value: !!str ${DCS_IDENTITY}
    # end
    # if DCS_POD_SECURITY
    - name: podSecurity
      value: ${DCS_POD_SECURITY}
    # end
    # if DCS_OIDC_ISSUER
    - name: oidc
      value:
        issuer: |2-
          ${DCS_OIDC_ISSUER}
        clientID: |2-
          ${DCS_OIDC_CLIENT_ID:=kubernetes}
        usernameClaim: |2-
          ${DCS_OIDC_USERNAME_CLAIM:=email}
        groupsClaim: |2-
          ${DCS_OIDC_GROUPS_CLAIM:=groups}
        ca: "${DCS_OIDC_CA_B64}"
    # end
    # if DCS_REGISTRY
    - name: registry
      value:
        name: |2-
          ${DCS_REGISTRY}
        ca: "${DCS_REGISTRY_CA_B64}"
        loginSecret: "${DCS_REGISTRY_LOGIN_SECRET}"
    # end
    # if DCS_PROXY
    - name: proxy
      value:
        url: |2-
          ${DCS_PROXY}
        except: |2-
          ${DCS_NO_PROXY:=localhost}
    # end
    # if DCS_SERVICE_ADDRESSES
    - name: serviceAddresses
      value: ${DCS_SERVICE_ADDRESSES}
    # end
    - name: vmTemplate
      value: |2-
        ${DCS_VM_TEMPLATE}
    - name: controlPlaneMachines
      value:
        pool: !!str ${DCS_CONTROL_PLANE_POOL:=control-plane}
        cpus: ${DCS_CONTROL_PLANE_CPUS:=4}
        memory: ${DCS_CONTROL_PLANE_MEMORY:=8192}
    - name: workerMachines
      value:
        pool: !!str ${DCS_WORKER_POOL:=workers}
        cpus: ${DCS_WORKER_CPUS:=4}
        memory: ${DCS_WORKER_MEMORY:=8192}
---
# include network-plugin.yaml
---
# include add-ons.yaml
