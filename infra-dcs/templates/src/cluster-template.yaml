# include introduction.yaml
# Pools need one free entry more than machines, for updates.
# include infrastructure.yaml
---
# include control-plane.yaml
---
# include workers.yaml
  # include storage-rollout.yaml
---
# include machines.yaml
---
# include network-plugin.yaml
---
# include add-ons.yaml
