# One replica runs the controllers, and all serve webhooks. The largest provider needs 361 MiB for 1,000 clusters; see
# docs/performance.md.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: any
spec:
  replicas: 2
  template:
    spec:
      priorityClassName: cluster-api-providers
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
          - weight: 100
            podAffinityTerm:
              topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels:
                  control-plane: controller-manager
      containers:
      - name: manager
        resources:
          requests: {cpu: 50m, memory: 128Mi}
          limits: {memory: 512Mi}
