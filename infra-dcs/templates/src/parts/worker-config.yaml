# include node.yaml
# include node-options.yaml
postKubeadmCommands:
# include hardening/node-commands.yaml
joinConfiguration:
  # include kubelet.yaml
