path: /etc/kubernetes/pki/oidc-ca.crt
permissions: "0644"
encoding: base64
