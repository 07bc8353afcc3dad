# What a namespace for a team needs, in addition to another overlay.
resources:
- identity-required.yaml
- role.yaml
