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
    imagePullPolicy: IfNotPresent # The registry may be down at a reboot.
    # keepalived does not start beside the PID files of a predecessor. /dev is in memory, and new in each container.
    command: [keepalived, --dont-fork, --log-console, --vrrp, --pid=/dev/keepalived.pid, --vrrp_pid=/dev/vrrp.pid]
    startupProbe: # Otherwise a container that keeps crashing is ready at each start.
      exec:
        command: [/bin/sh, -c, test -s /dev/vrrp.pid]
      initialDelaySeconds: 3
      periodSeconds: 3
      timeoutSeconds: 10
      failureThreshold: 40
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
  volumes:
  - name: configuration
    hostPath:
      path: /etc/keepalived
      type: Directory
