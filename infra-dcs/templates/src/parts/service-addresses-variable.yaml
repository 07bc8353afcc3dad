- name: serviceAddresses
  required: false
  schema:
    openAPIV3Schema:
      type: array
      description: Addresses, ranges or subnets for Services of type LoadBalancer.
      items:
        type: string
