# Each pod responds with the UID of the first pod that has used its volume.
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: store}
spec:
  replicas: 2
  podManagementPolicy: Parallel
  selector: {matchLabels: {app: store}}
  template:
    metadata: {labels: {app: store}}
    spec:
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
          - {topologyKey: kubernetes.io/hostname, labelSelector: {matchLabels: {app: store}}}
      securityContext: {runAsUser: 65532}
      containers:
      - name: web
        image: registry.k8s.io/web:1.0
        command: [/bin/sh, -c, '[ -f /data/id ] || echo "$POD" >/data/id; read -r HOSTNAME </data/id; exec web']
        env: [{name: POD, valueFrom: {fieldRef: {fieldPath: metadata.uid}}}]
        readinessProbe: {httpGet: {port: 8080}, periodSeconds: 3, timeoutSeconds: 3}
        lifecycle: {preStop: {sleep: {seconds: 3}}}
        volumeMounts: [{name: data, mountPath: /data}]
  volumeClaimTemplates:
  - metadata: {name: data}
    spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: store}
spec: {minAvailable: 1, selector: {matchLabels: {app: store}}}
---
apiVersion: v1
kind: Service
metadata: {name: store}
spec: {type: LoadBalancer, selector: {app: store}, ports: [{port: 80, targetPort: 8080}]}
