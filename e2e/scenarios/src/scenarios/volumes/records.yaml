apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata: {name: ext4}
provisioner: dcs.infrastructure.cluster.x-k8s.io
parameters: {csi.storage.k8s.io/fstype: ext4, provisioning: Thin}
mountOptions: [noatime]
allowVolumeExpansion: true
---
# It prints each record when all three volumes have it.
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: records}
spec:
  selector: {matchLabels: {app: records}}
  template:
    metadata: {labels: {app: records}}
    spec:
      containers:
      - name: writer
        image: registry.k8s.io/records:1
        command:
        - /bin/sh
        - -ec
        - |
          trap exit TERM
          : >> /xfs/records
          number=`wc -l < /xfs/records`
          while sleep 1; do
            record="$((number += 1)) `cat /proc/sys/kernel/random/uuid`"
            echo "$record" >> /xfs/records
            echo "$record" >> /ext4/records
            echo "$record" | dd of=/dev/raw bs=64 seek=$number conv=fsync status=none
            sync /xfs/records /ext4/records
            echo "$record"
          done
        volumeMounts: [{name: xfs, mountPath: /xfs}, {name: ext4, mountPath: /ext4}]
        volumeDevices: [{name: raw, devicePath: /dev/raw}]
  volumeClaimTemplates:
  - metadata: {name: xfs}
    spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
  - metadata: {name: ext4}
    spec: {accessModes: [ReadWriteOncePod], resources: {requests: {storage: 500M}}, storageClassName: ext4}
  - metadata: {name: raw}
    spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}, volumeMode: Block}
