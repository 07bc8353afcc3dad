preKubeadmCommands:
- sh /etc/containerd/registry-setup.sh || exit 1
