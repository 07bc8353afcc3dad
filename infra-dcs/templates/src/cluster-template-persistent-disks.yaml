# include introduction.yaml
# The entries of the pools declare persistent disks. Updates delete a machine before its replacement is created, which
# needs at least three control plane machines.
# include infrastructure.yaml
---
# include control-plane.yaml
    strategy:
      type: RollingUpdate
      rollingUpdate:
        maxSurge: 0 # Each machine takes over the address and the disks of the one it replaces.
---
# include workers.yaml
  rollout:
    strategy:
      type: RollingUpdate
      rollingUpdate:
        maxSurge: 0
        maxUnavailable: 1
---
# include machines.yaml
---
# include network-plugin.yaml
---
# include add-ons.yaml
