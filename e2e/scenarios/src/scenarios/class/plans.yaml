# Each of the first four documents has the changes of one cluster, which begins as examples/basic.yaml with 1 + 1 machines,
# and has the class of the last release. The other four continue with the current class.
#
# variables, workers  merge patches for the variables and the groups, by name
# cluster             merge patch for the Cluster
# overrides           the same for the variables of each group
# pools               the same for the entries of each pool, by address
# shows               texts that the specs of the providers' objects contain afterwards
# serverSideFirst     whether the file is applied once with --server-side before the change
# unknown             text in an effect that the plan does not predict
# warned              text of a warning in the plan and of kubectl. The change is not applied.
# surprise            text of a warning that only the plan has. The change is applied.
# refused             text with which the plan refuses the file; kubectl must refuse it too
# blocked             the obstacle in the plan. The change is not applied, unless the case has:
# why                 text with which `why --watch` ends. The change is then taken back.
- {variables: {size: {cpus: 6}}, shows: ['"dcsMachineCpuSpec":{"quantity":6}', '10.200.0.0/16\"']}
- {variables: {disks: {etcdGB: 20}}, shows: ['"quantity":20']}
- {variables: {disks: {kubeletGB: 0, systemGB: 60}}, shows: ['"quantity":60']}
- variables:
    placement: {datastoreCluster: null, datastore: ds-san-3, computeCluster: compute-b, folder: 容器平台/生产 环境}
  shows: ['"datastoreName":"ds-san-3"', compute-b, 生产 环境]
- {variables: {boot: {mediaLayout: ConfigDrive}}, shows: [ConfigDrive]}
- {variables: {boot: {format: cloud-config}}, shows: [cloud-config]}
- {variables: {timeServers: []}, cluster: {metadata: {labels: {owner: a}}}}
- {variables: {timeServers: [127.0.0.123, "::1"]}, shows: ['"servers":["127.0.0.123","::1"]']}
- {variables: {sshKeys: ["ssh-ed25519 AAAAC3 it's: #1\n"]}, shows: ["[\"ssh-ed25519 AAAAC3 it's: #1\"]"]}
- {variables: {sshKeys: null}}
---
- variables:
    registry:
      name: 127.0.0.1:5000/cache/
      loginSecret: other-login
      ca: &ca "-----BEGIN CERTIFICATE-----\r\nAAAA\r\n-----END CERTIFICATE-----\r\n"
  shows: ['https://127.0.0.1:5000/v2/cache\"', certs.d/127.0.0.1:5000/hosts.toml, '10.201.0.0/16\"']
- {variables: {proxy: {url: "http://127.0.0.1:3128", except: [.example.com]}}, shows: ["10.96.0.0/12,.example.com"]}
- {variables: {podSecurity: privileged}, cluster: {metadata: {labels: {owner: a}}}}
- {variables: {podSecurity: baseline}, shows: ["enforce: baseline"]}
- {variables: {oidc: {issuer: "https://127.0.0.1:9", ca: *ca}}, shows: [oidc-ca-file, "https://127.0.0.1:9"]}
- variables:
    files:
    - {path: /etc/motd, content: "a: {{ .size }}\n---\n"}
    - {path: /etc/token, secret: {name: other-login, key: auth}}
  shows: ['"a: {{ .size }}\n---\n"', /etc/token]
- {variables: {preKubeadmCommands: ["echo 'a: b' # c"]}, shows: ["echo 'a: b' # c"]}
- {variables: {postKubeadmCommands: ["true"]}, shows: ['config.yaml","true"]']}
- {variables: {kubeletArguments: {max-pods: "200", node-labels: rack=7}}, shows: [max-pods, "FAILURE_DOMAIN_LABEL,rack=7"]}
- variables:
    controlPlaneArguments: {apiServer: {audit-log-maxage: "7"}, scheduler: {v: "3"}, etcd: {election-timeout: "2000"}}
  shows: ['"audit-log-maxage","value":"7"', election-timeout]
---
- {variables: {taints: [{key: dedicated, effect: NoSchedule}]}, shows: ['"key":"dedicated"']}
- {variables: {controlPlaneHA: true}, shows: ['"controlPlaneHA":{"enabled":true}']}
- {variables: {failureDomains: [{name: compute-kubernetes}]}, shows: ['"failureDomains"']}
- {variables: {serviceAddresses: [10.0.1.40-10.0.1.41]}, shows: [10.0.1.40]}
- {variables: {credentialsSecret: other-login}, shows: [other-login]}
- {variables: {versions: [{kubernetes: v1.36.8, vmTemplate: basalt-node-v1.36.8, coreDNS: v1.14.2}]}, shows: [v1.14.2]}
- {variables: {versions: [{kubernetes: v1.36.8, vmTemplate: basalt-node-v1.36.8-eth0}]}, shows: [-eth0]}
- variables: {versions: [{kubernetes: v1.37.3, vmTemplate: basalt-node-v1.37.3}], size: {cpus: 2}}
  cluster: {spec: {topology: {version: v1.37.3}}}
- {variables: {pool: {name: demo-control-plane}}, shows: ['-control-plane"}']}
- {variables: {pool: null}}
- {workers: {workers: {failureDomain: compute-c}}}
- {workers: {workers: {rollout: {after: NOW}}}}
- {cluster: {spec: {topology: {controlPlane: {rollout: {after: NOW}}}}}}
- {workers: {workers: {metadata: {labels: {node-role.kubernetes.io/web: ""}}, minReadySeconds: 1}}}
- {cluster: {spec: {topology: {controlPlane: {replicas: 3}}}}}
- {variables: {controlPlaneMaxSurge: 0}, shows: ['"maxSurge":0']}
---
- {variables: {controlPlaneEndpoint: {vrid: 200}}, refused: cannot be changed}
- {variables: {controlPlaneEndpoint: {host: 127.0.0.9}}, refused: cannot be changed}
- {variables: {controlPlaneEndpoint: {port: 443}}, refused: cannot be changed}
- {variables: {controlPlaneEndpoint: {interface: eth1}}, refused: cannot be changed}
- {variables: {size: {memoryMb: 4096}}, refused: "size.memoryMb; did you mean memoryMB?"}
- {variables: {timeServer: [a]}, refused: "did you mean timeServers?"}
- {workers: {workers: {replica: 2}}, refused: "did you mean replicas?"}
- {cluster: {metadata: {lables: {a: b}}}, refused: "did you mean labels?"}
- {variables: {size: {memoryMB: 16}}, refused: "variables[size].value.memoryMB"}
- {variables: {proxy: {url: "a:password@b"}}, refused: "value.url: url in body should match"}
- {variables: {podSecurity: strict}, refused: "variables[podSecurity]"}
- {variables: {placement: {datastore: ds-san-1}}, refused: either datastore or}
- {variables: {registry: {name: 127.0.0.1/v2/cache}}, refused: leave out /v2}
- {variables: {registry: {name: 127.0.0.1, ca: LS0tLS1C}}, refused: "variables[registry].value.ca"}
- {variables: {serviceAddresses: [127.0.0.100-119]}, refused: must be an IP address}
- {variables: {kubeletArguments: {--v: "2"}}, refused: without the leading dashes}
- {variables: {files: [{path: /etc/kubernetes/policies/audit.yaml, content: a}]}, refused: the class writes}
- {variables: {files: [{path: /a}]}, refused: either content or secret}
- {variables: {failureDomains: [{name: a}, {name: a}]}, refused: list each value once}
- {variables: {controlPlaneMaxSurge: 0}, refused: must be at least 3}
- {cluster: {spec: {topology: {version: v1.37.3}}}, refused: v1.37.3 has no VM template}
- workers: {workers: {variables: {overrides: [{name: versions, value: [{kubernetes: v1.35.0, vmTemplate: a}]}]}}}
  refused: v1.36.8 has no VM template
- {workers: {workers: {variables: {overrides: [{name: identity, value: a}]}}}, refused: belong in spec.topology.variables}
- {cluster: {spec: {topology: {controlPlane: {replicas: 2}}}}, refused: must be odd}
- {cluster: {spec: {clusterNetwork: {pods: {cidrBlocks: [10.9.0.0/16]}}}}, refused: "clusterNetwork: cannot be changed"}
- variables: {versions: [{kubernetes: v1.38.0, vmTemplate: a}]}
  cluster: {spec: {topology: {version: v1.38.0}}}
  refused: version cannot be increased
- variables: {versions: [{kubernetes: v1.37.3, vmTemplate: basalt-node-v1.36.8}]}
  cluster: {spec: {topology: {version: v1.37.3}}}
  blocked: Version
- variables:
    versions: [{kubernetes: v1.37.3, vmTemplate: basalt-node-v1.37.3}]
    controlPlaneArguments: {etcd: {experimental-compaction-batch-limit: "500"}}
  cluster: {spec: {topology: {version: v1.37.3}}}
  blocked: Version
- {cluster: {spec: {paused: true}}, blocked: Operation}
- {cluster: {metadata: {labels: {infrastructure.cluster.x-k8s.io/storage: local-path}}}, blocked: AddOn}
- {variables: {placement: {portGroup: pg-nods}}, blocked: Site, why: pg-nods}
- {workers: {workers: {replicas: 5}}, blocked: Addresses, why: IPPoolExhausted}
- workers: {data: {class: workers, replicas: 1}}
  pools: &data
    data:
      10.0.1.31:
        mask: "24"
        gateway: 10.0.1.1
        persistentDisk: [{slot: 0, quantityGB: 7, datastoreName: ds-san-1, path: /var/data}]
  blocked: PersistentDisks
- workers:
    data: {class: workers, replicas: 1, rollout: {strategy: {type: RollingUpdate, rollingUpdate: {maxSurge: 0, maxUnavailable: 1}}}}
  pools: *data
- {workers: {data: {variables: {overrides: [{name: size, value: {memoryMB: 4096}}]}}}, shows: ['"quantity":4096']}
- {workers: {data: null}}
- workers:
    spare:
      class: workers
      replicas: 0
      variables: {overrides: [{name: pool, value: {name: nodes, ipam: {kind: TestPool, dnsServers: [127.0.0.2, 127.0.0.3]}}}]}
  shows: ['"kind":"TestPool"', 127.0.0.2;127.0.0.3]
- {variables: {identity: plans}, shows: ['"identityRef":{"name":"plans"}']}
- {variables: {size: {cpus: 32}}, blocked: Identity}
- {workers: {workers: {replicas: 3}}, blocked: Identity, why: QuotaExceeded}
---
- {variables: {certSANs: [api.example.com, 127.0.0.9]}, shows: ['"certSANs":["api.example.com","127.0.0.9"]']}
- {variables: {placement: {etcdDatastore: ds-san-1}}, shows: ['"datastoreName":"ds-san-1","format":"xfs","path":"/var/lib/etcd"']}
---
- variables: {extraDisks: [{path: /var/log/pods, sizeGB: 9, datastore: ds-san-1, mountOptions: [noatime]}]}
  shows: ['"datastoreName":"ds-san-1","format":"xfs","mountOptions":["noatime"],"path":"/var/log/pods"']
- {variables: {placement: {isoDatastore: ds-san-1}}, shows: ['"cdRomDatastoreName":"ds-san-1"']}
- {variables: {flannel: {checksumOffload: true}}}
- variables: {flannel: {port: 4789, mtu: 1400, checksumOffload: false}}
  shows: ['\"vxlan\", \"Port\": 4789, \"MTU\": 1400} }', TransmitChecksumOffload=false]
---
- {variables: {versions: [{kubernetes: v1.37.3, vmTemplate: basalt-node-v1.37.3, coreDNS: v1.14.6}]}, shows: [v1.14.6]}
- {variables: {versions: [{kubernetes: v1.37.3, vmTemplate: basalt-node-v1.37.3, coreDNS: v1.14.6, etcd: 3.7.1-0}]}, shows: [3.7.1-0]}
- variables: {versions: [{kubernetes: v1.37.3, vmTemplate: basalt-node-v1.37.3, coreDNS: v1.14.6, etcd: 3.6.16-0}]}
  warned: members of 3.6 cannot join
- variables: {versions: [{kubernetes: v1.37.3, vmTemplate: basalt-node-v1.37.3, coreDNS: v1.13.1}]}
  warned: if CoreDNS v1.14.6 runs
- {variables: {versions: [{kubernetes: v1.37.3, vmTemplate: basalt-node-v1.37.3, coreDNS: v1.14.2}]}, shows: [v1.14.2]}
- serverSideFirst: true
  workers: {later: {class: workers, replicas: 1}}
  pools: {later: {10.0.1.32: {mask: "24", gateway: 10.0.1.1}}}
- {workers: {later: null}, unknown: with and without --server-side}
- {variables: {credentialsSecret: nope}, blocked: Secret}
- {variables: {registry: {name: 127.0.0.1, loginSecret: nope}}, blocked: Secret}
- {variables: {serviceAddresses: [10.0.1.21]}, warned: "variables[serviceAddresses].value: 10.0.1.21 is taken by"}
---
- {variables: {volumes: {datastores: [ds-san-3], totalGB: 2000000}}, shows: ['"totalGB":2000000']}
- {variables: {volumes: {datastores: null}}, refused: "variables[volumes].value: must list datastores"}
- {variables: {kubeProxy: false}, refused: "kubeProxy: cannot be changed"}
- {variables: {certSANs: ["https://a"]}, refused: without a scheme or port}
- {variables: {serviceAddresses: [10.0.1.41-10.0.1.40]}, refused: "variables[serviceAddresses].value[0]"}
- {variables: {extraDisks: [{path: /var/lib/kubelet, sizeGB: 1}]}, refused: mount point of another disk}
- {variables: {kubeletArguments: {node-labels: node-role.kubernetes.io/web=}}, refused: a kubelet does not start}
- {variables: {size: {cpus: 32}}, warned: "variables[size].value.cpus: 32 CPUs exceed limits.maxCPUs"}
- {variables: {identity: nope}, warned: "variables[identity].value: "}
- {variables: {preKubeadmCommands: [export NODE_IP]}, warned: replaces the word NODE_IP}
- {workers: {workers: {rollout: {strategy: {type: RollingUpdate, rollingUpdate: {maxSurge: 0}}}}}, warned: also set maxUnavailable}
- variables: {extraDisks: [{path: /var/data, sizeGB: 1}]}
  overrides: {workers: {pool: {name: demo-data}}}
  warned: can hide the persistent disk
- {variables: {disks: {systemGB: 10}}, blocked: Site}
- workers: {workers: {healthCheck: {remediation: {triggerIf: {unhealthyLessThanOrEqualTo: 1}}}}}
  surprise: no machine is replaced when its node fails
- {workers: {workers: {healthCheck: null, metadata: {labels: {disktype: ssd}}}}, surprise: but not their Nodes}
- workers:
    workers:
      replicas: null
      metadata:
        annotations:
          cluster.x-k8s.io/cluster-api-autoscaler-node-group-min-size: "1"
          cluster.x-k8s.io/cluster-api-autoscaler-node-group-max-size: "10"
  surprise: the autoscaler may ask for 10
- workers: {workers: {rollout: {after: "2099-01-01T00:00:00Z"}}}
  overrides: {workers: {size: {cpus: 2}}}
  surprise: replaces the machines at once
- cluster:
    metadata:
      labels: {infrastructure.cluster.x-k8s.io/storage: local-path, infrastructure.cluster.x-k8s.io/storage-version: v0.0.37}
  warned: can both be the default
