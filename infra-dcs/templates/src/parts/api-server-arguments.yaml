extraArgs:
- name: shutdown-delay-duration # The load balancer has this time to notice that a server is leaving.
  value: 15s
- name: encryption-provider-config
  value: /etc/kubernetes/encryption-provider.conf
