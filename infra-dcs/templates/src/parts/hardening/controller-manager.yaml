extraArgs:
# include hardening/server.yaml
- {name: terminated-pod-gc-threshold, value: "1000"}
