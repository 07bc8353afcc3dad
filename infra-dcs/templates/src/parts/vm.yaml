bootMediaLayout: ${DCS_BOOT_MEDIA_LAYOUT:=Ignition}
location:
  type: folder
  name: ${DCS_FOLDER}
vmConfig:
  dvSwitchName: ${DCS_SWITCH}
  portGroupName: ${DCS_PORT_GROUP}
  dns: ${DCS_DNS_SERVERS:=""}
  dcsMachineDiskSpec: # GB; 0 is the size in the VM template
  - quantity: 0
    systemVolume: true
    # include datastore.yaml
  - quantity: 100
    path: /var/lib/containerd
    format: xfs
    # include datastore.yaml
  - quantity: 100
    path: /var/lib/kubelet
    format: xfs
    # include datastore.yaml
