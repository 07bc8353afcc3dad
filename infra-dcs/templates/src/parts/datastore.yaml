datastoreClusterName: ${DCS_DATASTORE_CLUSTER:=""}
datastoreName: ${DCS_DATASTORE:=""}
