apiVersion: v1
kind: Pod
metadata:
  name: keepalived
  namespace: kube-system
  labels:
    component: keepalived
spec:
  hostNetwork: true
  priorityClassName: system-node-critical
  containers:
  - name: keepalived
    image: "@IMAGE@"
    command: [keepalived, --dont-fork, --log-console, --vrrp]
    resources:
      requests:
        cpu: 100m
    securityContext:
      runAsUser: 0
      capabilities:
        drop: [ALL]
        add: [NET_ADMIN, NET_RAW, SETGID] # keepalived sets the group of its script
    volumeMounts:
    - name: configuration
      mountPath: /etc/keepalived
      readOnly: true
    - name: run
      mountPath: /run
  volumes:
  - name: configuration
    hostPath:
      path: /etc/keepalived
      type: Directory
  - name: run
    emptyDir: {}
