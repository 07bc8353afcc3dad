- name: registry
  required: false
  schema:
    openAPIV3Schema:
      type: object
      description: Registry that nodes ask for every image.
      required: [name]
      properties:
        name:
          type: string
          pattern: '^(https://)?[][A-Za-z0-9.:-]+(/[a-z0-9._-]+)*/?$'
          description: Host and path, such as registry.example.com/kubernetes.
        ca: {type: string, description: Authorities of the registry's certificate in base64.}
        loginSecret: {type: string, description: "Name of a Secret whose key `auth` has USER:PASSWORD in base64."}
- name: proxy
  required: false
  schema:
    openAPIV3Schema:
      type: object
      description: HTTP proxy through which nodes pull images.
      required: [url]
      properties:
        url: {type: string, pattern: "^.+$", description: URL of the proxy.}
        except:
          type: string
          pattern: "^.*$"
          default: localhost
          description: Hosts, domains and ranges that nodes reach directly, separated by commas.
- name: coreDNSVersion
  required: false
  schema:
    openAPIV3Schema:
      type: string
      description: Tag of the image of CoreDNS, such as v1.14.2. Without it, CoreDNS keeps the version that kubeadm installed.
