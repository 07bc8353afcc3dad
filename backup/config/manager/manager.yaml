apiVersion: apps/v1
kind: Deployment
metadata:
  name: basalt-backup-controller-manager
  namespace: basalt-backup-system
  labels:
    control-plane: controller-manager
spec:
  replicas: 1
  selector:
    matchLabels:
      cluster.x-k8s.io/provider: addon-backup
      control-plane: controller-manager
  template:
    metadata:
      labels:
        cluster.x-k8s.io/provider: addon-backup
        control-plane: controller-manager
    spec:
      # Variables of Services could collide with those of settings.
      enableServiceLinks: false
      containers:
      - name: manager
        image: registry.invalid/basalt-backup:v0.3.1
        args:
        - --leader-elect
        env:
        - name: POD_NAMESPACE
          valueFrom:
            fieldRef:
              fieldPath: metadata.namespace
        - name: POD_NAME
          valueFrom:
            fieldRef:
              fieldPath: metadata.name
        # Settings by environment variable: the first from clusterctl's variables, the second from the user.
        envFrom:
        - configMapRef:
            name: basalt-backup-clusterctl
            optional: true
        - configMapRef:
            name: basalt-backup-settings
            optional: true
        ports:
        - name: healthz
          containerPort: 9440
          protocol: TCP
        - name: metrics
          containerPort: 8443
          protocol: TCP
        livenessProbe:
          timeoutSeconds: 5
          httpGet:
            path: /healthz
            port: healthz
        readinessProbe:
          timeoutSeconds: 5
          httpGet:
            path: /readyz
            port: healthz
        securityContext:
          allowPrivilegeEscalation: false
          capabilities:
            drop: [ALL]
          privileged: false
          readOnlyRootFilesystem: true
          runAsGroup: 65532
          runAsUser: 65532
        terminationMessagePolicy: FallbackToLogsOnError
        volumeMounts:
        - name: scratch
          mountPath: /scratch
      securityContext:
        fsGroup: 65532
        runAsNonRoot: true
        seccompProfile:
          type: RuntimeDefault
      serviceAccountName: basalt-backup-manager
      terminationGracePeriodSeconds: 10
      tolerations:
      - effect: NoSchedule
        key: node-role.kubernetes.io/master
      - effect: NoSchedule
        key: node-role.kubernetes.io/control-plane
      volumes:
      # It needs three times the size of the largest database, and has plain data while a snapshot is verified.
      - name: scratch
        emptyDir: {}
