datastoreClusterName: |2-
  ${DCS_DATASTORE_CLUSTER}
datastoreName: |2-
  ${DCS_DATASTORE}
