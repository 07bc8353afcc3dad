resources:
- manager.yaml
- release.yaml
configurations:
- kustomizeconfig.yaml
