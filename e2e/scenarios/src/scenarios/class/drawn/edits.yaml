# Edits in the format of ../plans.yaml. Whether one works also depends on the edits before it, so only its plan decides
# what is expected. Left out is what no plan can know, such as the capacity of a host, or a command that fails.
#
# oneOf           stands for one of its items
# WORKERS, GROUP  a group of workers in the file; the same, or the control plane
# MARK            a word that shows where the value arrives
# VERSION, NOW    the version in the file; the time
# NEXT_PATCH      the patch release after that version

# Makes the first file of examples/basic.yaml.
first:
  variables:
    serviceAddresses: [10.0.1.40]
    timeServers: [mark-1.invalid]
  workers:
    workers: {metadata: {labels: {node.cluster.x-k8s.io/team: mark-2}}}
    data: &data
      class: workers
      replicas: 1
      rollout: &no-surge {strategy: {type: RollingUpdate, rollingUpdate: {maxSurge: 0, maxUnavailable: 1}}}
    web: {class: workers, replicas: 0}
  overrides:
    web: {files: [{path: /etc/token, secret: {name: of-file, key: auth}}]}
  pools:
    data:
      10.0.1.31: &with-disk
        mask: "24"
        gateway: 10.0.1.1
        persistentDisk: [{slot: 0, quantityGB: 7, datastoreName: ds-san-1, path: /var/data}]
      10.0.1.32: *with-disk
    web:
      10.0.1.35: &entry {mask: "24", gateway: 10.0.1.1}
      10.0.1.36: *entry

ordinary:
- variables: &of-vms
    oneOf:
    - size: {oneOf: [null, {cpus: {oneOf: [2, 4, 6]}}, {memoryMB: {oneOf: [4096, 8192]}}]}
    - disks: {oneOf: [null, {etcdGB: {oneOf: [0, 20]}}, {kubeletGB: 50}, {systemGB: 60}]}
    - extraDisks: {oneOf: [null, [], [{path: /var/MARK, sizeGB: 9}]]}
    - boot: {oneOf: [null, {format: cloud-config}, {mediaLayout: ConfigDrive}]}
    - placement:
        switch: dvs-kubernetes
        portGroup: pg-nodes
        datastoreCluster: null
        datastore: {oneOf: [ds-san-1, ds-san-3]}
        etcdDatastore: {oneOf: [null, null, ds-san-2]}
        isoDatastore: {oneOf: [null, ds-san-1]}
        computeCluster: {oneOf: [null, null, compute-b]}
- overrides: {GROUP: *of-vms}
- variables: &of-nodes
    oneOf:
    - timeServers: {oneOf: [null, [], [MARK.invalid]]}
    - sshKeys: {oneOf: [null, ["ssh-ed25519 AAAAC3 MARK: it's #1"]]}
    - registry: {oneOf: [null, {name: "127.0.0.1:5000/MARK", loginSecret: {oneOf: [null, registry-login]}}]}
    - proxy: {oneOf: [null, {url: "http://127.0.0.1:3128", except: {oneOf: [null, [], [10.0.1.10, MARK]]}}]}
    - taints: {oneOf: [null, [{key: MARK, effect: PreferNoSchedule}]]}
    - kubeletArguments: {oneOf: [null, {node-labels: {oneOf: [null, rack=MARK]}}, {max-pods: "200"}]}
- overrides: {GROUP: *of-nodes}
- variables: &texts
    oneOf:
    - files:
        oneOf:
        - null
        - [{path: /etc/MARK, secret: {name: of-file, key: auth}}]
        - - path: /etc/MARK.conf
            content: {oneOf: ["ip=${NODE_IP}\n", "  a: 'b' # c\n---\n\n", "生产\r\n\t100%", "{{ .size }}", "no"]}
    - preKubeadmCommands: {oneOf: [null, ["NODE_IP=$(hostname -i) # MARK"], ["cat > /a <<E\n MARK: $b\nE"], ["echo ${#PATH}"]]}
    - postKubeadmCommands: {oneOf: [null, [chmod 600 /etc/kubernetes/manifests/*, "echo 'MARK: \"a\"'"]]}
- overrides: {GROUP: *texts}
- variables:
    oneOf:
    - certSANs: {oneOf: [null, [MARK.invalid]]}
    - podSecurity: {oneOf: [null, baseline]}
    - oidc: {oneOf: [null, {issuer: "https://127.0.0.1:9/MARK"}]}
    - controlPlaneArguments: {oneOf: [null, {apiServer: {api-audiences: {oneOf: [null, MARK]}}}, {etcd: {log-level: warn}}]}
- variables:
    oneOf:
    - controlPlaneHA: {oneOf: [null, true]}
    - controlPlaneMaxSurge: {oneOf: [null, 0]}
    - credentialsSecret: {oneOf: [null, other-login]}
    - failureDomains: {oneOf: [null, [{name: compute-kubernetes}], [{name: compute-b}, {name: compute-c}]]}
- variables: {serviceAddresses: {oneOf: [null, [10.0.1.40-10.0.1.41]]}, timeServers: null}
- oneOf:
  - variables: {versions: [{kubernetes: VERSION, vmTemplate: basalt-node-VERSION, coreDNS: {oneOf: [v1.14.2, v1.14.6]}}]}
  - variables: {versions: [{kubernetes: v1.37.3, vmTemplate: basalt-node-v1.37.3}]}
    cluster: {spec: {topology: {version: v1.37.3}}}
- cluster:
    spec:
      topology:
        controlPlane:
          oneOf:
          - replicas: {oneOf: [1, 1, 3]}
          - metadata: &labels {oneOf: [null, {labels: {node.cluster.x-k8s.io/team: MARK}}]}
          - rollout: {oneOf: [null, {after: NOW}]}
- workers: {WORKERS: {class: workers, replicas: {oneOf: [0, 1, 2]}}}
- workers: {WORKERS: {metadata: *labels}}
- workers:
    WORKERS:
      oneOf:
      - failureDomain: {oneOf: [null, compute-b]}
      - rollout: {oneOf: [null, *no-surge, {after: NOW}]}
      - deletion: {oneOf: [null, {order: Oldest, nodeDrainTimeoutSeconds: 30}]}
      - healthCheck: {oneOf: [null, {enabled: false}, {remediation: {triggerIf: {unhealthyLessThanOrEqualTo: 1}}}]}
      - minReadySeconds: {oneOf: [null, 1]}
      - taints: {oneOf: [null, [{key: a, effect: PreferNoSchedule, propagation: Always}]]}
      - metadata: {annotations: {topology.cluster.x-k8s.io/upgrade-concurrency: {oneOf: [null, "2"]}}}
- cluster:
    metadata:
      labels:
        oneOf:
        - infrastructure.cluster.x-k8s.io/network-policies: "true"
          infrastructure.cluster.x-k8s.io/network-policies-version: {oneOf: [v0.8.0, v1.1.1]}
        - infrastructure.cluster.x-k8s.io/network-policies: null
          infrastructure.cluster.x-k8s.io/network-policies-version: null
- workers: {oneOf: [{WORKERS: null}, {web: {class: workers, replicas: 1}}, {db: null, data: *data}]}
- workers: {data: null, db: {class: workers, replicas: {oneOf: [0, 1, 2]}, rollout: *no-surge}}
  overrides: {db: {pool: {name: demo-data}}}
- overrides: {WORKERS: {pool: {oneOf: [null, {name: demo-web}, {name: demo-workers}]}}}
- pools:
    oneOf:
    - web: {10.0.1.37: {oneOf: [null, *entry]}}
    - workers: {10.0.1.21: {oneOf: [null, *entry]}}
    - control-plane: {10.0.1.11: {oneOf: [null, *entry]}}
    - data: {10.0.1.31: {oneOf: [null, *with-disk]}}
    - data: {10.0.1.32: {persistentDisk: [{slot: 0, quantityGB: 8, datastoreName: ds-san-1, path: /var/data}]}}

mistakes:
- variables: &wrong
    oneOf:
    - size: {oneOf: [{memoryMb: 4096}, {cpus: 1}]}
    - disks: {oneOf: [{systemGB: 10}, {kubeletGB: 0}]}
    - extraDisks: [{path: {oneOf: [/var/data, /var/lib/kubelet, /var/lib/etcd, /var/a b]}, sizeGB: 1}]
    - registry: {name: 127.0.0.1, loginSecret: {oneOf: [nope, dcs-credentials]}}
    - files: [{oneOf: [{path: /etc/a, secret: {name: nope, key: a}}, {path: /etc/a, content: NODE_IP}]}]
    - files: [{path: {oneOf: [/etc/hostname, /usr/bin/a, /etc/kubeadm.yml, /etc/kubernetes/pki/ca.crt, /etc//a]}, content: a}]
    - kubeletArguments: {node-labels: {oneOf: [node-role.kubernetes.io/web=, rack, rack=a b]}}
    - taints: [{key: a, effect: NoSchedule}, {key: a, value: b, effect: NoSchedule}]
    - pool: {name: nope}
    - versions: [{kubernetes: VERSION, vmTemplate: {oneOf: [never-built, basalt-node-NEXT_PATCH]}}]
- overrides: {GROUP: *wrong}
- variables:
    placement:
      oneOf: [{portGroup: pg-nods}, {folder: nope}, {etcdDatastore: nope}, {isoDatastore: nope}, {computeCluster: nope}]
- variables:
    oneOf:
    - credentialsSecret: nope
    - identity: nope
    - failureDomains: [{name: nope}]
    - serviceAddresses: [{oneOf: [10.0.1.41-10.0.1.40, 10.0.1.22, 10.0.1.10]}]
    - controlPlaneEndpoint: {vrid: 200}
    - kubeProxy: false
    - versions: [{kubernetes: VERSION, vmTemplate: basalt-node-VERSION, coreDNS: {oneOf: [v1.11.1, v1.41.2]}}]
- cluster: {spec: {topology: {oneOf: [{controlPlane: {replicas: {oneOf: [0, 2]}}}, {version: {oneOf: [v1.35.0, v1.38.0]}}]}}}
- workers:
    oneOf:
    - WORKERS: {oneOf: [{replicas: 5}, {replica: 2}, {failureDomain: nope}, {metadata: {labels: {team: a b}}}]}
    - WORKERS: {rollout: {strategy: {type: RollingUpdate, rollingUpdate: {maxSurge: {oneOf: [0, 0, many]}, maxUnavailable: null}}}}
    - batch: {class: workers, replicas: {oneOf: [0, 1]}}
    - GPU_nodes: {class: workers, replicas: 0}
- pools:
    oneOf:
    - web: {oneOf: [{10.0.1.22: *entry}, {10.0.1.10: *entry}, {10.0.1.40: *entry}]}
    - web: {10.0.1.35: {oneOf: [{machineName: demo-worker-1}, {gateway: 127.255.0.1}, {dvSwitchName: dvs-kubernetes, portGroupName: nope}]}}
    - data:
        10.0.1.32:
          persistentDisk:
            oneOf:
            - null
            - [{slot: 0, quantityGB: {oneOf: [5, 7]}, datastoreName: {oneOf: [ds-san-1, nope]}, path: {oneOf: [/var/data, /var/lib/kubelet]}}]
