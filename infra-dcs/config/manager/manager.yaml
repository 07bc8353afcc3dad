apiVersion: apps/v1
kind: Deployment
metadata:
  name: capdcs-controller-manager
  namespace: capdcs-system
  labels:
    control-plane: controller-manager
spec:
  replicas: 1
  selector:
    matchLabels:
      cluster.x-k8s.io/provider: infrastructure-dcs
      control-plane: controller-manager
  template:
    metadata:
      labels:
        cluster.x-k8s.io/provider: infrastructure-dcs
        control-plane: controller-manager
    spec:
      # Variables of Services could collide with those of settings.
      enableServiceLinks: false
      # Only the manager mounts the token. The adapter calls endpoints that users name, and needs none.
      automountServiceAccountToken: false
      containers:
      - name: manager
        image: registry.invalid/basalt-dcs-controller:v0.5.0
        # Named so that an apply over the Deployment of another build of this provider replaces its command.
        command: [/manager]
        args:
        - --leader-elect
        - --adapter-socket=/run/basalt/machine.sock
        env:
        - name: POD_NAMESPACE
          valueFrom:
            fieldRef:
              fieldPath: metadata.namespace
        - name: POD_NAME
          valueFrom:
            fieldRef:
              fieldPath: metadata.name
        - name: POD_UID
          valueFrom:
            fieldRef:
              fieldPath: metadata.uid
        # Settings by environment variable: from the release, from clusterctl's variables, and from the user.
        envFrom:
        - configMapRef:
            name: capdcs-release
        - configMapRef:
            name: capdcs-clusterctl
            optional: true
        - configMapRef:
            name: capdcs-settings
            optional: true
        ports:
        - name: webhook-server
          containerPort: 9443
          protocol: TCP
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
        - name: cert
          mountPath: /tmp/k8s-webhook-server/serving-certs
          readOnly: true
        - name: socket
          mountPath: /run/basalt
        - name: token
          mountPath: /var/run/secrets/kubernetes.io/serviceaccount
          readOnly: true
      - name: adapter
        image: registry.invalid/basalt-dcs-adapter:v0.5.0
        args:
        - serve
        - --socket=/run/basalt/machine.sock
        envFrom:
        - configMapRef:
            name: capdcs-settings
            optional: true
        livenessProbe:
          timeoutSeconds: 5
          exec:
            command: [/basalt-dcs-adapter, probe, --socket=/run/basalt/machine.sock]
        readinessProbe:
          timeoutSeconds: 5
          exec:
            command: [/basalt-dcs-adapter, probe, --socket=/run/basalt/machine.sock]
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
        - name: socket
          mountPath: /run/basalt
      securityContext:
        runAsNonRoot: true
        seccompProfile:
          type: RuntimeDefault
      serviceAccountName: capdcs-manager
      terminationGracePeriodSeconds: 30
      tolerations:
      - effect: NoSchedule
        key: node-role.kubernetes.io/master
      - effect: NoSchedule
        key: node-role.kubernetes.io/control-plane
      volumes:
      - name: cert
        secret:
          secretName: capdcs-webhook-service-cert
      - name: socket
        emptyDir:
          medium: Memory
      # The volume that Kubernetes would add.
      - name: token
        projected:
          sources:
          - serviceAccountToken:
              path: token
              expirationSeconds: 3607
          - configMap:
              name: kube-root-ca.crt
              items:
              - {key: ca.crt, path: ca.crt}
          - downwardAPI:
              items:
              - path: namespace
                fieldRef:
                  fieldPath: metadata.namespace
