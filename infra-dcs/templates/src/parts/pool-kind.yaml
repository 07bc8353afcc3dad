apiGroup: !!str ${DCS_POOL_API_GROUP:=infrastructure.cluster.x-k8s.io}
kind: !!str ${DCS_POOL_KIND:=DCSIpHostnamePool}
