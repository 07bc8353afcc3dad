- name: controlPlaneEndpoint
  required: true
  schema:
    openAPIV3Schema:
      x-metadata: {labels: {scope: Cluster, replaces: Nothing}}
      type: object
      description: Address of the API server. It cannot be changed.
      required: [host]
      properties:
        host: {type: string, maxLength: 253, description: "IP address or DNS name, without a scheme or port."}
        port: {type: integer, minimum: 1, maximum: 65535, default: 6443, description: TCP port.}
        vrid:
          type: integer
          minimum: 1
          maximum: 255
          description: >-
            VRRP router ID that is unused in the subnet. With it, the control plane machines serve the address
            themselves. Without it, your load balancer does.
        interface:
          type: string
          pattern: '^[-.\w]{1,15}$'
          description: NIC on which the control plane machines serve the virtual address, such as eth1. By default, they use the NIC with the address of the node.
      x-kubernetes-validations:
      - rule: isIP(self.host) || self.host.matches('^([a-z0-9][-a-z0-9]*[.])*[a-z]([-a-z0-9]*[a-z0-9])?$')
        message: host must be an IP address or a DNS name in lower case, without a scheme or port
      - rule: "!has(self.vrid) || isIP(self.host) && !self.host.contains(':')"
        message: with vrid, host must be an IPv4 address
      - rule: "!has(self.interface) || has(self.vrid)"
        message: interface needs vrid
      # Core stores a Cluster without defaults if it arrives before the class is ready, and adds them with the next change.
      - rule: >-
          self.host == oldSelf.host && self.port == (has(oldSelf.port) ? oldSelf.port : 6443) &&
          has(self.vrid) == has(oldSelf.vrid) && (!has(self.vrid) || self.vrid == oldSelf.vrid) &&
          has(self.interface) == has(oldSelf.interface) && (!has(self.interface) || self.interface == oldSelf.interface)
        message: cannot be changed; create another cluster instead
- name: certSANs
  required: false
  schema:
    openAPIV3Schema:
      x-metadata: {labels: {scope: Cluster, replaces: ControlPlane}}
      type: array
      description: Further DNS names and IP addresses in the certificate of the API server.
      maxItems: 100
      items:
        type: string
        maxLength: 253
        x-kubernetes-validations:
        - rule: isIP(self) || self.matches('^([*][.])?([a-z0-9]([-a-z0-9]*[a-z0-9])?[.])*[a-z0-9]([-a-z0-9]*[a-z0-9])?$')
          message: must be an IP address or a DNS name in lower case, without a scheme or port
- name: kubeProxy
  required: false
  schema:
    openAPIV3Schema:
      x-metadata: {labels: {scope: Cluster, replaces: Nothing}}
      type: boolean
      description: With false, kube-proxy is not installed, and your network plugin must replace it. It cannot be changed.
- name: versions
  required: true
  schema:
    openAPIV3Schema:
      x-metadata: {labels: {scope: Group, replaces: All}}
      type: array
      description: What belongs to each Kubernetes version. Each group of machines uses the item of its own version.
      minItems: 1
      maxItems: 32
      items:
        type: object
        required: [kubernetes, vmTemplate]
        properties:
          kubernetes:
            type: string
            maxLength: 64
            pattern: '^v\d+\.\d+\.\d+([-+]\S+)?$'
            description: Version as in `spec.topology.version`, such as v1.36.8.
          vmTemplate: {type: string, minLength: 1, maxLength: 256, description: VM template that contains this version.}
          coreDNS:
            type: string
            pattern: '^v?\d+\.\d+\.\d+[-._\w]*$'
            description: Tag of the image of CoreDNS. Without it, CoreDNS keeps its version. A change replaces no machine.
          etcd:
            type: string
            maxLength: 128
            pattern: '^v?3\.\d+\.\d+(-[-.\w]+)?$'
            description: >-
              Tag of the image of etcd, such as 3.6.16-0. Without it, kubeadm of this version chooses the tag. A change
              replaces the control plane machines.
- name: placement
  required: true
  schema:
    openAPIV3Schema:
      x-metadata: {labels: {scope: Group, replaces: All}}
      type: object
      description: Where VMs and their disks are created, by the names at the site.
      required: [switch, portGroup]
      properties:
        folder: {type: string, minLength: 1, maxLength: 256, description: "Path of the VM folder, such as teams/blue."}
        computeCluster:
          type: string
          minLength: 1
          maxLength: 256
          description: Compute cluster, if it is not that of the VM template. A failure domain takes precedence.
        switch: {type: string, minLength: 1, maxLength: 256, description: Distributed switch of the port group.}
        portGroup: {type: string, minLength: 1, maxLength: 256, description: Port group of the first NIC.}
        datastore: {type: string, minLength: 1, maxLength: 256, description: Datastore of all disks.}
        datastoreCluster: {type: string, minLength: 1, maxLength: 256, description: "Datastore cluster, in place of one datastore."}
        etcdDatastore:
          type: string
          minLength: 1
          maxLength: 256
          description: Datastore of the disk for etcd, in place of the above. A change replaces only the control plane.
        isoDatastore:
          type: string
          minLength: 1
          maxLength: 256
          description: Datastore to which bootstrap ISOs are uploaded, if it is not that of the system disk.
        provisioning:
          type: string
          enum: [Thin, Thick, LazyZeroed]
          description: How the space of disks is allocated. Without it, disks are thick where that works.
      x-kubernetes-validations:
      - rule: has(self.datastore) != has(self.datastoreCluster)
        message: set either datastore or datastoreCluster
- name: size
  required: false
  schema:
    openAPIV3Schema:
      x-metadata: {labels: {scope: Group, replaces: All}}
      type: object
      description: CPUs and memory of each VM.
      default: {}
      properties:
        cpus: {type: integer, minimum: 2, maximum: 1024, default: 4, description: Number of virtual CPUs.}
        memoryMB: {type: integer, minimum: 2048, maximum: 67108864, default: 8192, description: Memory in MB.}
- name: disks
  required: false
  schema:
    openAPIV3Schema:
      x-metadata: {labels: {scope: Group, replaces: All}}
      type: object
      description: Sizes of the disks that are deleted with their VM. A directory with the size 0 is on the system disk.
      default: {}
      properties:
        systemGB: {type: integer, minimum: 0, maximum: 262144, default: 0, description: System disk. 0 is its size in the VM template.}
        containerdGB: {type: integer, minimum: 0, maximum: 262144, default: 100, description: Disk for /var/lib/containerd.}
        kubeletGB: {type: integer, minimum: 0, maximum: 262144, default: 100, description: Disk for /var/lib/kubelet.}
        etcdGB: {type: integer, minimum: 0, maximum: 262144, default: 10, description: Disk for /var/lib/etcd of the control plane.}
- name: extraDisks
  required: false
  schema:
    openAPIV3Schema:
      x-metadata: {labels: {scope: Group, replaces: All}}
      type: array
      description: Further disks with XFS that are deleted with their VM. Disks whose data must last belong in the pool.
      maxItems: 16
      items:
        type: object
        required: [path, sizeGB]
        properties:
          path: {type: string, maxLength: 512, pattern: '^/.*[^/]$', description: Mount point.}
          sizeGB: {type: integer, minimum: 1, maximum: 262144, description: Size of the disk.}
          datastore: {type: string, minLength: 1, maxLength: 256, description: "Datastore, in place of that in `placement`."}
          mountOptions:
            type: array
            description: Options of the mount, such as noatime.
            maxItems: 32
            items: {type: string, maxLength: 256, pattern: '^[-.:=/\w]+$'}
- name: pool
  required: false
  schema:
    openAPIV3Schema:
      x-metadata: {labels: {scope: Group, replaces: All}}
      type: object
      description: Pool of addresses. Without it, machines use the DCSIpHostnamePool CLUSTER-control-plane or CLUSTER-GROUP.
      required: [name]
      properties:
        name:
          description: Name of the pool.
          # include class/name.yaml
        ipam:
          type: object
          description: Selects the pool of an IPAM provider, in place of a DCSIpHostnamePool.
          required: [kind, dnsServers]
          properties:
            apiGroup: {type: string, minLength: 1, default: ipam.cluster.x-k8s.io, description: API group of the pool.}
            kind: {type: string, minLength: 1, description: "Kind of the pool, such as InClusterIPPool."}
            dnsServers:
              type: array
              description: IPv4 addresses of the DNS servers.
              minItems: 1
              items: {type: string, format: ipv4}
- name: credentialsSecret
  required: false
  schema:
    openAPIV3Schema:
      x-metadata: {labels: {scope: Cluster, replaces: Nothing}}
      description: Secret with the login for the site.
      default: dcs-credentials
      # include class/name.yaml
- name: identity
  required: false
  schema:
    openAPIV3Schema:
      x-metadata: {labels: {scope: Cluster, replaces: Nothing}}
      description: DCSClusterIdentity with the login for the site. It takes precedence over credentialsSecret.
      # include class/name.yaml
- name: controlPlaneHA
  required: false
  schema:
    openAPIV3Schema:
      x-metadata: {labels: {scope: Cluster, replaces: Nothing}}
      type: boolean
      description: Whether DCS keeps the control plane VMs on different hosts. The compute cluster needs DRS.
- name: controlPlaneMaxSurge
  required: false
  schema:
    openAPIV3Schema:
      x-metadata: {labels: {scope: Cluster, replaces: Nothing}}
      type: integer
      description: With 0, a rollout deletes each control plane machine first, so that its successor gets its persistent disks.
      minimum: 0
      maximum: 1
      default: 1
- name: failureDomains
  required: false
  schema:
    openAPIV3Schema:
      x-metadata: {labels: {scope: Cluster, replaces: Nothing}}
      type: array
      description: Compute clusters over which new control plane machines are distributed.
      maxItems: 100
      items:
        type: object
        required: [name]
        properties:
          name: {type: string, minLength: 1, maxLength: 256, description: Name of the compute cluster.}
          controlPlane: {type: boolean, description: "With false, it gets no control plane machines."}
- name: serviceAddresses
  required: false
  schema:
    openAPIV3Schema:
      x-metadata: {labels: {scope: Cluster, replaces: Nothing}}
      type: array
      description: Addresses, ranges or subnets for Services of type LoadBalancer.
      maxItems: 128
      items:
        type: string
        maxLength: 100
        x-kubernetes-validations:
        - rule: isIP(self) || isCIDR(self) || isIP(self.find('^[^- ]*')) && isIP(self.find('[^- ]*$'))
          message: must be an IP address, a range such as 10.0.1.100-10.0.1.119, or a subnet such as 10.0.1.128/28
- name: volumes
  required: false
  schema:
    openAPIV3Schema:
      x-metadata: {labels: {scope: Cluster, replaces: Nothing}}
      type: object
      description: Lets PersistentVolumeClaims get disks of the site. Experimental.
      required: [totalGB]
      properties:
        datastores:
          type: array
          description: Datastores that volumes may use. Each gets the first that has space and that its node reaches.
          maxItems: 16
          items: {type: string, minLength: 1, maxLength: 256}
        datastoreClusters:
          type: array
          description: Datastore clusters that volumes may use, after the datastores.
          maxItems: 16
          items: {type: string, minLength: 1, maxLength: 256}
        totalGB: {type: integer, minimum: 0, description: Limit of the sum of their sizes.}
        maxVolumes: {type: integer, minimum: 0, maximum: 1000, description: Limit of their number. Without it the limit is 100.}
- name: boot
  required: false
  schema:
    openAPIV3Schema:
      x-metadata: {labels: {scope: Group, replaces: All}}
      type: object
      description: How the image reads its boot data. The defaults fit Basalt's node image.
      default: {}
      properties:
        format: {type: string, enum: [ignition, cloud-config], default: ignition, description: Format of the boot data.}
        mediaLayout:
          type: string
          enum: [Ignition, ConfigDrive]
          default: Ignition
          description: ConfigDrive is for images whose Ignition reads a CD with the label config-2.
- name: timeServers
  required: false
  schema:
    openAPIV3Schema:
      x-metadata: {labels: {scope: Group, replaces: All}}
      type: array
      description: NTP servers. Without any, those of the image remain. With Ignition, the image needs an ntpd.service.
      maxItems: 100
      items: {type: string, maxLength: 253, pattern: '^[-.:A-Za-z0-9]+$'}
- name: sshKeys
  required: false
  schema:
    openAPIV3Schema:
      x-metadata: {labels: {scope: Group, replaces: All}}
      type: array
      description: Public keys of the user `boot`, who has sudo without a password. Without any, no user can log in.
      maxItems: 100
      items: {type: string, maxLength: 2048, pattern: '^(.* )?(ssh|ecdsa|sk)-\S+ AAAA.+\n?$'}
- name: registry
  required: false
  schema:
    openAPIV3Schema:
      x-metadata: {labels: {scope: Group, replaces: All}}
      type: object
      description: Registry that nodes ask first for every image, under the path that the image has in its own registry.
      required: [name]
      properties:
        name:
          type: string
          maxLength: 256
          pattern: '^(https?://)?([-.A-Za-z0-9]+|\[[:0-9a-fA-F]+\])(:\d+)?(/[-._a-z0-9]+)*/?$'
          description: Host and path as in the name of an image, such as registry.example.com/kubernetes.
          x-kubernetes-validations:
          - rule: "!self.matches('^(https?://)?[^/]+/v2(/|$)')"
            message: leave out /v2, which containerd adds
        ca:
          description: Authorities of the registry's certificate, in PEM.
          # include class/certificates.yaml
        loginSecret:
          description: Secret whose key `auth` has USER:PASSWORD in base64.
          # include class/name.yaml
- name: proxy
  required: false
  schema:
    openAPIV3Schema:
      x-metadata: {labels: {scope: Group, replaces: All}}
      type: object
      description: HTTP proxy through which nodes pull images. Pods do not use it.
      required: [url]
      properties:
        url: {type: string, maxLength: 1024, pattern: '^https?://[^\s"\\]+$', description: URL of the proxy.}
        except:
          type: array
          description: Hosts, domains and ranges that nodes reach directly.
          maxItems: 100
          items: {type: string, pattern: '^[-.:/*\w]+$'}
- name: flannel
  required: false
  schema:
    openAPIV3Schema:
      x-metadata: {labels: {scope: Cluster, replaces: All}}
      type: object
      description: The VXLAN tunnel of the add-on flannel, for a network that drops its packets. A group cannot override it.
      properties:
        port:
          type: integer
          minimum: 1
          maximum: 65535
          description: UDP port. Without it, the port is 8472. During a change, pods on old and new machines cannot reach each other.
        mtu:
          type: integer
          minimum: 1280
          maximum: 9000
          description: Size of the largest packet that passes between nodes. Pods get 50 bytes less. Without it, the NIC's MTU applies.
        checksumOffload:
          type: boolean
          description: With false, nodes compute the checksums in the tunnel themselves, and do not leave them to the NIC.
- name: podSecurity
  required: false
  schema:
    openAPIV3Schema:
      x-metadata: {labels: {scope: Cluster, replaces: ControlPlane}}
      type: string
      description: Pod Security Standard that is enforced in namespaces without their own label.
      enum: [privileged, baseline, restricted]
      default: privileged
- name: oidc
  required: false
  schema:
    openAPIV3Schema:
      x-metadata: {labels: {scope: Cluster, replaces: ControlPlane}}
      type: object
      description: OpenID Connect provider whose tokens the API servers accept. Its users and groups get the prefix `oidc:`.
      required: [issuer]
      properties:
        issuer: {type: string, maxLength: 1024, pattern: '^https://[^\s?#@]+$', description: URL of the provider.}
        clientID: {type: string, minLength: 1, maxLength: 256, default: kubernetes, description: Audience of the tokens.}
        usernameClaim: {type: string, minLength: 1, maxLength: 256, default: email, description: Claim with the user's name.}
        groupsClaim: {type: string, minLength: 1, maxLength: 256, default: groups, description: Claim with the user's groups.}
        ca:
          description: Authorities of the provider's certificate, in PEM.
          # include class/certificates.yaml
- name: taints
  required: false
  schema:
    openAPIV3Schema:
      x-metadata: {labels: {scope: Group, replaces: Workers}}
      type: array
      description: Taints with which workers join.
      maxItems: 64
      items:
        type: object
        required: [key, effect]
        properties:
          key: {type: string, pattern: '^([-.a-z0-9]+/)?[A-Za-z0-9]([-.\w]{0,61}[A-Za-z0-9])?$', description: Key of the taint.}
          value: {type: string, pattern: '^[A-Za-z0-9]([-.\w]{0,61}[A-Za-z0-9])?$', description: Value of the taint.}
          effect: {type: string, enum: [NoSchedule, PreferNoSchedule, NoExecute], description: Effect on other pods.}
- name: files
  required: false
  schema:
    openAPIV3Schema:
      x-metadata: {labels: {scope: Group, replaces: All}}
      type: array
      description: Further files on each machine. API servers can read those in /etc/kubernetes/policies.
      maxItems: 64
      items:
        type: object
        required: [path]
        properties:
          path:
            type: string
            maxLength: 512
            pattern: '^/.*[^/]$'
            description: Absolute path.
          permissions: {type: string, pattern: '^0?[0-7]{3}$', default: "0600", description: Mode in octal digits and quotes.}
          content: {type: string, minLength: 1, maxLength: 10240, description: Text of the file.}
          secret:
            type: object
            description: Secret with the content. A change of its data reaches only new machines.
            required: [name, key]
            properties:
              name: {type: string, minLength: 1, description: Name of the Secret.}
              key: {type: string, minLength: 1, description: Key in the Secret.}
- name: preKubeadmCommands
  required: false
  schema:
    openAPIV3Schema:
      x-metadata: {labels: {scope: Group, replaces: All}}
      type: array
      description: Shell commands that each new machine runs as root before kubeadm.
      maxItems: 100
      items: {type: string, minLength: 1, maxLength: 10240}
- name: postKubeadmCommands
  required: false
  schema:
    openAPIV3Schema:
      x-metadata: {labels: {scope: Group, replaces: All}}
      type: array
      description: Shell commands that each new machine runs as root after kubeadm.
      maxItems: 100
      items: {type: string, minLength: 1, maxLength: 10240}
- name: kubeletArguments
  required: false
  schema:
    openAPIV3Schema:
      x-metadata: {labels: {scope: Group, replaces: All}}
      description: 'Further arguments of the kubelet, such as `max-pods: "200"`.'
      # include class/arguments.yaml
      - rule: "!('provider-id' in self) && !('node-ip' in self)"
        message: the class sets provider-id and node-ip for each machine
- name: controlPlaneArguments
  required: false
  schema:
    openAPIV3Schema:
      x-metadata: {labels: {scope: Cluster, replaces: ControlPlane}}
      type: object
      description: Further arguments of the control plane. They take precedence over those of the class.
      properties:
        apiServer:
          description: Arguments of kube-apiserver.
          # include class/arguments.yaml
        controllerManager:
          description: Arguments of kube-controller-manager.
          # include class/arguments.yaml
        scheduler:
          description: Arguments of kube-scheduler.
          # include class/arguments.yaml
        etcd:
          description: Arguments of etcd.
          # include class/arguments.yaml
