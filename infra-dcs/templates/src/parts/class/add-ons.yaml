apiVersion: addons.cluster.x-k8s.io/v1beta2
kind: ClusterResourceSet
metadata:
  name: flannel-v0.28.9
  labels:
    infrastructure.cluster.x-k8s.io/add-on: flannel
spec:
  strategy: Reconcile
  clusterSelector:
    matchLabels:
      infrastructure.cluster.x-k8s.io/network-plugin: flannel
      infrastructure.cluster.x-k8s.io/network-plugin-version: v0.28.9
  resources:
  - {kind: ConfigMap, name: flannel-v0.28.9}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: flannel-v0.28.9
  labels:
    clusterctl.cluster.x-k8s.io/move: "" # It has no owner while no cluster selects the add-on.
data:
  flannel.yaml: |
    apiVersion: v1
    kind: ServiceAccount
    metadata: {name: flannel, namespace: kube-system}
    ---
    apiVersion: rbac.authorization.k8s.io/v1
    kind: ClusterRole
    metadata: {name: "basalt:flannel"}
    rules:
    - {apiGroups: [""], resources: [nodes], verbs: [get, list, watch]}
    - {apiGroups: [""], resources: [nodes/status], verbs: [patch]}
    ---
    apiVersion: rbac.authorization.k8s.io/v1
    kind: ClusterRoleBinding
    metadata: {name: "basalt:flannel"}
    roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: "basalt:flannel"}
    subjects:
    - {kind: ServiceAccount, name: flannel, namespace: kube-system}
    ---
    apiVersion: v1
    kind: ConfigMap
    metadata: {name: flannel-scripts, namespace: kube-system}
    data:
      start.sh: |
        # include class/start-flannel.sh
      configure-cni.sh: |
        # include configure-cni.sh
    ---
    apiVersion: apps/v1
    kind: DaemonSet
    metadata: {name: flannel, namespace: kube-system}
    spec:
      selector:
        matchLabels: {k8s-app: flannel}
      template:
        metadata:
          labels: {k8s-app: flannel}
        spec:
          serviceAccountName: flannel
          priorityClassName: system-node-critical
          hostNetwork: true
          tolerations:
          - operator: Exists
          containers:
          - name: flanneld
            env:
            - {name: NODE_NAME, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}
            - {name: HOST_IP, valueFrom: {fieldRef: {fieldPath: status.hostIP}}}
            lifecycle:
              postStart:
                exec:
                  command: [/bin/sh, /etc/kube-flannel/configure-cni.sh]
            resources:
              requests: {cpu: 100m, memory: 64Mi}
            securityContext:
              capabilities:
                add: [NET_ADMIN, NET_RAW]
            volumeMounts:
            - {name: settings, mountPath: /etc/kube-flannel, readOnly: true}
            - {name: lease, mountPath: /run/flannel}
            - {name: cni, mountPath: /etc/cni/net.d}
            - {name: xtables-lock, mountPath: /run/xtables.lock}
            image: ghcr.io/flannel-io/flannel:v0.28.9
            command: [/bin/sh, /etc/kube-flannel/start.sh]
          volumes:
          - {name: lease, emptyDir: {}}
          - {name: cni, hostPath: {path: /etc/cni/net.d, type: DirectoryOrCreate}}
          - {name: xtables-lock, hostPath: {path: /run/xtables.lock, type: FileOrCreate}}
          - name: settings
            projected:
              sources:
              - configMap: {name: flannel-scripts}
              # It names the API server and the token of this pod. The Service works only after kube-proxy has started.
              - configMap: {name: kube-proxy, items: [{key: kubeconfig.conf, path: kubeconfig}]}
              - configMap: {name: flannel, optional: true, items: [{key: net-conf.json, path: net-conf.json}]}
---
apiVersion: addons.cluster.x-k8s.io/v1beta2
kind: ClusterResourceSet
metadata:
  name: local-path-v0.0.37
  labels:
    infrastructure.cluster.x-k8s.io/add-on: storage
spec:
  strategy: Reconcile
  clusterSelector:
    matchLabels:
      infrastructure.cluster.x-k8s.io/storage: local-path
      infrastructure.cluster.x-k8s.io/storage-version: v0.0.37
  resources:
  - {kind: ConfigMap, name: local-path-v0.0.37}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: local-path-v0.0.37
  labels:
    clusterctl.cluster.x-k8s.io/move: "" # It has no owner while no cluster selects the add-on.
data:
  local-path.yaml: |
    # include local-path.yaml
      config.json: |
        {"nodePathMap": [{"node": "DEFAULT_PATH_FOR_NON_LISTED_NODES", "paths": ["/var/data"]}]}
---
apiVersion: addons.cluster.x-k8s.io/v1beta2
kind: ClusterResourceSet
metadata:
  name: metallb-v0.16.2
  labels:
    infrastructure.cluster.x-k8s.io/add-on: metallb
spec:
  strategy: Reconcile
  clusterSelector:
    matchLabels:
      infrastructure.cluster.x-k8s.io/service-load-balancer: metallb
      infrastructure.cluster.x-k8s.io/service-load-balancer-version: v0.16.2
  resources:
  - {kind: ConfigMap, name: metallb-v0.16.2}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: metallb-v0.16.2
  labels:
    clusterctl.cluster.x-k8s.io/move: "" # It has no owner while no cluster selects the add-on.
data:
  metallb.yaml: |
    # include metallb.yaml
---
apiVersion: addons.cluster.x-k8s.io/v1beta2
kind: ClusterResourceSet
metadata:
  name: network-policies-v0.8.0
  labels:
    infrastructure.cluster.x-k8s.io/add-on: network-policies
spec:
  strategy: Reconcile
  clusterSelector:
    matchLabels:
      infrastructure.cluster.x-k8s.io/network-policies: "true"
      infrastructure.cluster.x-k8s.io/network-policies-version: v0.8.0
  resources:
  - {kind: ConfigMap, name: network-policies-v0.8.0}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: network-policies-v0.8.0
  labels:
    clusterctl.cluster.x-k8s.io/move: "" # It has no owner while no cluster selects the add-on.
data:
  network-policies.yaml: |
    # include network-policies.yaml
            image: registry.k8s.io/networking/kube-network-policies:v0.8.0
            command: [/bin/netpol, --hostname-override=$(NODE_NAME), "--metrics-bind-address=127.0.0.1:9080"]
            # include network-policies-container.yaml
---
apiVersion: addons.cluster.x-k8s.io/v1beta2
kind: ClusterResourceSet
metadata:
  name: network-policies-v1.1.1
  labels:
    infrastructure.cluster.x-k8s.io/add-on: network-policies
spec:
  strategy: Reconcile
  clusterSelector:
    matchLabels:
      infrastructure.cluster.x-k8s.io/network-policies: "true"
      infrastructure.cluster.x-k8s.io/network-policies-version: v1.1.1
  resources:
  - {kind: ConfigMap, name: network-policies-v1.1.1}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: network-policies-v1.1.1
  labels:
    clusterctl.cluster.x-k8s.io/move: "" # It has no owner while no cluster selects the add-on.
data:
  network-policies.yaml: |
    # include network-policies.yaml
            image: registry.k8s.io/networking/kube-network-policies:v1.1.1
            command:
            - /bin/netpol
            - --hostname-override=$(NODE_NAME)
            - --metrics-bind-address=127.0.0.1:9080
            - --fail-open=false # Otherwise a crash or a full queue lets all packets pass.
            - --disable-nri # Its socket would give the pod control of all containers.
            # include network-policies-container.yaml
---
apiVersion: addons.cluster.x-k8s.io/v1beta2
kind: ClusterResourceSet
metadata:
  name: metrics-server-v0.8.1
  labels:
    infrastructure.cluster.x-k8s.io/add-on: metrics-server
spec:
  strategy: Reconcile
  clusterSelector:
    matchLabels:
      infrastructure.cluster.x-k8s.io/metrics-server: "true"
      infrastructure.cluster.x-k8s.io/metrics-server-version: v0.8.1
  resources:
  - {kind: ConfigMap, name: metrics-server-v0.8.1}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: metrics-server-v0.8.1
  labels:
    clusterctl.cluster.x-k8s.io/move: "" # It has no owner while no cluster selects the add-on.
data:
  metrics-server.yaml: |
    # include metrics-server.yaml
