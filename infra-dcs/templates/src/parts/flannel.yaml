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
metadata: {name: flannel, namespace: kube-system}
data:
  net-conf.json: |
    {"Network": "${POD_CIDR:=10.244.0.0/16}", "Backend": {"Type": "vxlan"}}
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
        image: "${DCS_FLANNEL_IMAGE_REPOSITORY:=ghcr.io/flannel-io}/flannel:v0.28.9"
        # The tunnel uses the address of the node, not that of another NIC or the virtual address of the API server.
        command: [/opt/bin/flanneld, --kube-subnet-mgr, --ip-masq, --iface=$(HOST_IP)]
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
      volumes:
      - {name: settings, configMap: {name: flannel}}
      - {name: lease, emptyDir: {}}
      - {name: cni, hostPath: {path: /etc/cni/net.d, type: DirectoryOrCreate}}
      - {name: xtables-lock, hostPath: {path: /run/xtables.lock, type: FileOrCreate}}
