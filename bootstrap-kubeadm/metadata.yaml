# Maps each release series to the Cluster API contract it implements; read by clusterctl.
apiVersion: clusterctl.cluster.x-k8s.io/v1alpha3
kind: Metadata
releaseSeries:
- major: 100
  minor: 14
  contract: v1beta2
- major: 0
  minor: 1
  contract: v1beta2
# Series of Cluster API's own provider. clusterctl replaces an installed provider only if its series is listed.
- major: 1
  minor: 15
  contract: v1beta2
- major: 1
  minor: 14
  contract: v1beta2
- major: 1
  minor: 13
  contract: v1beta2
- major: 1
  minor: 12
  contract: v1beta2
- major: 1
  minor: 11
  contract: v1beta2
- major: 1
  minor: 10
  contract: v1beta1
- major: 1
  minor: 9
  contract: v1beta1
- major: 1
  minor: 8
  contract: v1beta1
- major: 1
  minor: 7
  contract: v1beta1
- major: 1
  minor: 6
  contract: v1beta1
- major: 1
  minor: 5
  contract: v1beta1
- major: 1
  minor: 4
  contract: v1beta1
- major: 1
  minor: 3
  contract: v1beta1
- major: 1
  minor: 2
  contract: v1beta1
- major: 1
  minor: 1
  contract: v1beta1
- major: 1
  minor: 0
  contract: v1beta1
