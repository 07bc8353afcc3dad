# These select the other ClusterResourceSets. The first two are `none` unless their variable is set:
# ${DCS_STORAGE_PATH:=""}
# ${DCS_SERVICE_ADDRESSES:=[]}
infrastructure.cluster.x-k8s.io/storage: ${DCS_STORAGE_PATH/${DCS_STORAGE_PATH:=-}/local-path #}none
infrastructure.cluster.x-k8s.io/service-load-balancer: ${DCS_SERVICE_ADDRESSES/${DCS_SERVICE_ADDRESSES:=-}/metallb #}none
infrastructure.cluster.x-k8s.io/network-policies: "${DCS_NETWORK_POLICIES:=false}"
