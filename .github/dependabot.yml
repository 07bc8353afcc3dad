version: 2
updates:
- package-ecosystem: cargo
  directory: /
  schedule: {interval: monthly}
  cooldown: {default-days: 7}
  # The crates of a group share types, so each builds only with matching versions of the others.
  groups:
    kubernetes:
      patterns: ["kube*", k8s-openapi, schemars, json-patch]
    grpc:
      patterns: ["tonic*", "prost*", protox, "opentelemetry*", tracing-opentelemetry]
    compatible:
      update-types: [minor, patch]
- package-ecosystem: github-actions
  directory: /
  schedule: {interval: monthly}
