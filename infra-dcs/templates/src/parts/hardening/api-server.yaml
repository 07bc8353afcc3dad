# include api-server-volumes.yaml
- {name: policies, hostPath: /etc/kubernetes/policies, mountPath: /etc/kubernetes/policies, pathType: Directory, readOnly: true}
- {name: audit-log, hostPath: /var/log/kubernetes, mountPath: /var/log/kubernetes, pathType: DirectoryOrCreate}
# include api-server-arguments.yaml
# include hardening/server.yaml
- {name: admission-control-config-file, value: /etc/kubernetes/policies/admission.yaml}
- {name: audit-policy-file, value: /etc/kubernetes/policies/audit.yaml}
- {name: audit-log-path, value: /var/log/kubernetes/audit.log}
- {name: audit-log-maxage, value: "30"}
- {name: audit-log-maxbackup, value: "10"}
- {name: audit-log-maxsize, value: "100"}
- {name: audit-log-compress, value: "true"}
- {name: service-account-extend-token-expiration, value: "false"}
