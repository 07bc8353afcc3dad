# Each pod appends the path of a request to its volume, and then answers with its own name.
apiVersion: v1
kind: ConfigMap
metadata: {name: journal}
data:
  answer.sh: |
    read -r _ record _ || exit
    while read -r header && [ "${#header}" -gt 1 ]; do :; done
    echo "${record#/}" >> /data/records && printf 'HTTP/1.0 200 OK\r\n\r\n%s' "$HOSTNAME"
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: journal}
spec:
  replicas: 2
  podManagementPolicy: Parallel
  selector: {matchLabels: {app: journal}}
  template:
    metadata: {labels: {app: journal}}
    spec:
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
          - {topologyKey: kubernetes.io/hostname, labelSelector: {matchLabels: {app: journal}}}
      containers:
      - name: journal
        image: registry.k8s.io/web:1.0
        command: [socat, "TCP-LISTEN:8080,fork,reuseaddr", "EXEC:/bin/sh /scripts/answer.sh"]
        readinessProbe: {tcpSocket: {port: 8080}, periodSeconds: 5, timeoutSeconds: 3}
        volumeMounts: [{name: data, mountPath: /data}, {name: scripts, mountPath: /scripts}]
      volumes: [{name: scripts, configMap: {name: journal}}]
  volumeClaimTemplates:
  - metadata: {name: data}
    spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
---
apiVersion: v1
kind: Service
metadata: {name: journal}
spec: {type: LoadBalancer, selector: {app: journal}, ports: [{port: 80, targetPort: 8080}]}
