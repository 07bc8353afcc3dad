# The kinds of MetalLB, without its schemas. It does not start unless all of them exist.
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: bfdprofiles.metallb.io}
spec:
  group: metallb.io
  names: {kind: BFDProfile, plural: bfdprofiles}
  scope: Namespaced
  versions:
  - name: v1beta1
    storage: true
    # include metallb-version.yaml
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: bgpadvertisements.metallb.io}
spec:
  group: metallb.io
  names: {kind: BGPAdvertisement, plural: bgpadvertisements}
  scope: Namespaced
  versions:
  - name: v1beta1
    storage: true
    # include metallb-version.yaml
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: bgppeers.metallb.io}
spec:
  group: metallb.io
  names: {kind: BGPPeer, plural: bgppeers}
  scope: Namespaced
  versions:
  - name: v1beta1
    storage: false
    # include metallb-version.yaml
  - name: v1beta2
    storage: true
    # include metallb-version.yaml
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: communities.metallb.io}
spec:
  group: metallb.io
  names: {kind: Community, plural: communities}
  scope: Namespaced
  versions:
  - name: v1beta1
    storage: true
    # include metallb-version.yaml
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: configurationstates.metallb.io}
spec:
  group: metallb.io
  names: {kind: ConfigurationState, plural: configurationstates}
  scope: Namespaced
  versions:
  - name: v1beta1
    storage: true
    # include metallb-version.yaml
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: ipaddresspools.metallb.io}
spec:
  group: metallb.io
  names: {kind: IPAddressPool, plural: ipaddresspools}
  scope: Namespaced
  versions:
  - name: v1beta1
    storage: true
    # include metallb-version.yaml
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: l2advertisements.metallb.io}
spec:
  group: metallb.io
  names: {kind: L2Advertisement, plural: l2advertisements}
  scope: Namespaced
  versions:
  - name: v1beta1
    storage: true
    # include metallb-version.yaml
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: servicebgpstatuses.metallb.io}
spec:
  group: metallb.io
  names: {kind: ServiceBGPStatus, plural: servicebgpstatuses}
  scope: Namespaced
  versions:
  - name: v1beta1
    storage: true
    # include metallb-version.yaml
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: servicel2statuses.metallb.io}
spec:
  group: metallb.io
  names: {kind: ServiceL2Status, plural: servicel2statuses}
  scope: Namespaced
  versions:
  - name: v1beta1
    storage: true
    # include metallb-version.yaml
