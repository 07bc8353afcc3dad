served: true
subresources: {status: {}}
schema: {openAPIV3Schema: {type: object, x-kubernetes-preserve-unknown-fields: true}}
