path: /etc/containerd/inside/login
permissions: "0600"
contentFrom:
  secret:
    key: auth
