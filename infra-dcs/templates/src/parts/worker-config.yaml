# include node.yaml
joinConfiguration:
  # include kubelet.yaml
