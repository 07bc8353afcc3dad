- name: podSecurity
  required: false
  schema:
    openAPIV3Schema:
      type: string
      enum: [privileged, baseline, restricted]
      description: Pod Security Standard that namespaces without a label enforce. It also selects the hardening.
- name: oidc
  required: false
  schema:
    openAPIV3Schema:
      type: object
      description: OpenID Connect provider whose tokens the API servers accept. Its users and groups get the prefix `oidc:`.
      required: [issuer]
      properties:
        issuer: {type: string, pattern: "^https://", description: URL of the provider.}
        clientID: {type: string, default: kubernetes, description: Audience of the tokens.}
        usernameClaim: {type: string, default: email, description: Claim with the name of the user.}
        groupsClaim: {type: string, default: groups, description: Claim with the groups of the user.}
        ca: {type: string, description: Authorities of the provider's certificate in base64.}
