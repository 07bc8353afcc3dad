# Rules for Clusters of the class basalt-v1 that its schemas cannot have: those that compare several variables, and
# those for lists of objects, in which Cluster API 1.14 compiles no rules.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: capdcs-basalt-v1
spec:
  matchConstraints:
    resourceRules:
    - apiGroups: [cluster.x-k8s.io]
      apiVersions: [v1beta2]
      operations: [CREATE, UPDATE]
      resources: [clusters]
  matchConditions:
  - name: has-class
    expression: object.?spec.?topology.?classRef.?name.orValue('') == 'basalt-v1'
  # A Cluster that is older than the policy can still be paused, moved and deleted.
  - name: is-changed
    expression: >-
      oldObject == null ? !object.spec.?paused.orValue(false) :
      object.spec.?topology != oldObject.spec.?topology || object.spec.?clusterNetwork != oldObject.spec.?clusterNetwork
  variables:
  - name: topology
    expression: object.spec.topology
  - name: ofCluster
    expression: variables.topology.?variables.orValue([])
  - name: ofControlPlane
    expression: variables.topology.?controlPlane.?variables.?overrides.orValue([])
  - name: ofWorkers
    expression: variables.topology.?workers.?machineDeployments.orValue([]).map(group, group.?variables.?overrides.orValue([]))
  - name: lists
    expression: "[dyn(variables.ofCluster), dyn(variables.ofControlPlane)] + variables.ofWorkers"
  - name: keys
    expression: "{'failureDomains': 'name', 'files': 'path', 'versions': 'kubernetes'}"
  - name: filesOfClass
    expression: >-
      ['/etc/cni/net.d/flannel-network', '/etc/containerd/proxy.env', '/etc/containerd/registry/ca.crt',
      '/etc/containerd/registry/login', '/etc/containerd/registry/login.sh', '/etc/containerd/certs.d/_default/hosts.toml',
      '/etc/kubernetes/patches/kubeletconfiguration+merge.yaml',
      '/etc/kubernetes/patches/kubeletconfiguration-hardening+merge.yaml', '/etc/kubernetes/pki/oidc-ca.crt',
      '/etc/kubernetes/policies/admission.yaml', '/etc/kubernetes/policies/audit.yaml',
      '/etc/systemd/network/10-basalt-flannel.link', '/etc/systemd/system/containerd.service.d/proxy.conf']
  - name: members
    expression: variables.topology.?controlPlane.?replicas.orValue(1)
  - name: neverOverridden
    expression: >-
      ['certSANs', 'controlPlaneArguments', 'controlPlaneEndpoint', 'controlPlaneHA', 'controlPlaneMaxSurge',
      'credentialsSecret', 'failureDomains', 'flannel', 'identity', 'kubeProxy', 'oidc', 'podSecurity', 'serviceAddresses',
      'volumes']
  validations:
  # Cluster API does not let a version be lowered again.
  - expression: >-
      variables.lists.all(values, values.all(variable,
      variable.name != 'versions' || variable.value.exists(item, item.?kubernetes.orValue('') == variables.topology.version)))
    messageExpression: >-
      'spec.topology.version: ' + string(variables.topology.version) +
      ' has no VM template; add it to the variable versions, and to each override of that variable'
  - expression: >-
      ([dyn(variables.ofControlPlane)] + variables.ofWorkers).all(values, values.all(variable,
      !(variable.name in variables.neverOverridden)))
    messageExpression: >-
      'variables.overrides: these belong in spec.topology.variables: ' + variables.neverOverridden.join(', ')
  - expression: >-
      variables.lists.all(values, values.all(variable, !(variable.name in variables.keys) || variable.value.all(item,
      variable.value.exists_one(other, other[variables.keys[variable.name]] == item[variables.keys[variable.name]]))))
    message: "versions[].kubernetes, files[].path or failureDomains[].name: list each value once"
  - expression: >-
      variables.lists.all(values, values.all(variable, variable.name != 'files' ||
      variable.value.all(file, has(file.content) != has(file.secret))))
    message: "files: give each file either content or secret"
  - expression: >-
      variables.lists.all(values, values.all(variable, variable.name != 'files' ||
      variable.value.all(file, !(file.path in variables.filesOfClass))))
    messageExpression: "'files[].path: use another path, because the class writes ' + variables.filesOfClass.join(', ')"
  - expression: variables.ofControlPlane.all(variable, variable.name != 'taints')
    message: "spec.topology.controlPlane.variables.overrides: taints is only for workers"
  - expression: variables.topology.?workers.?machineDeployments.orValue([]).all(group, group.name != 'control-plane')
    message: "spec.topology.workers.machineDeployments: the name control-plane is reserved"
  - expression: variables.members % 2 == 1
    message: "spec.topology.controlPlane.replicas: must be odd, because etcd needs a majority"
  - expression: >-
      variables.members >= 3 || variables.ofCluster.all(variable, variable.name != 'controlPlaneMaxSurge' || variable.value != 0)
    message: "spec.topology.controlPlane.replicas: must be at least 3 if controlPlaneMaxSurge is 0"
  - expression: object.spec.?clusterNetwork.?pods.hasValue()
    message: "spec.clusterNetwork.pods.cidrBlocks: is required, such as 10.244.0.0/16"
  - expression: oldObject == null || object.spec.?clusterNetwork == oldObject.spec.?clusterNetwork
    message: "spec.clusterNetwork: cannot be changed; create another cluster instead"
  # Only `kubeadm init` installs kube-proxy. A schema does not see that a variable is added or removed.
  - expression: >-
      oldObject == null || oldObject.spec.?topology.?classRef.?name.orValue('') != 'basalt-v1' ||
      variables.ofCluster.exists(variable, variable.name == 'kubeProxy' && variable.value == false) ==
      oldObject.spec.topology.?variables.orValue([]).exists(variable, variable.name == 'kubeProxy' && variable.value == false)
    message: "kubeProxy: cannot be changed; create another cluster instead"
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: capdcs-basalt-v1
spec:
  policyName: capdcs-basalt-v1
  validationActions: [Deny]
