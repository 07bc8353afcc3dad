# include vm.yaml
  - quantity: 10
    path: /var/lib/etcd
    format: xfs
    # include datastore.yaml
