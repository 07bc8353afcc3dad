# include hardening/node-commands.yaml
- install -d -m 700 /var/lib/etcd # The root of a new file system is open to all users.
