path: /etc/kubernetes/patches/kubeletconfiguration-hardening+merge.yaml
permissions: "0644"
content: |
  seccompDefault: true
  podPidsLimit: 4096
  kubeReserved: {memory: 512Mi, pid: "2000"}
  systemReserved: {memory: 256Mi, pid: "1000"}
  shutdownGracePeriod: 40s # Ordinary pods have 30 s, and critical pods the rest.
  shutdownGracePeriodCriticalPods: 10s
  tlsMinVersion: VersionTLS12
  tlsCipherSuites: [
    # include hardening/ciphers.txt
    ]
