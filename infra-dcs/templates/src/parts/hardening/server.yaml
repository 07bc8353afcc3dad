- {name: profiling, value: "false"}
- {name: tls-min-version, value: VersionTLS12}
- name: tls-cipher-suites
  value:
    # include hardening/ciphers.txt
