apiGroup: ${DCS_POOL_API_GROUP:=infrastructure.cluster.x-k8s.io}
kind: ${DCS_POOL_KIND:=DCSIpHostnamePool}
