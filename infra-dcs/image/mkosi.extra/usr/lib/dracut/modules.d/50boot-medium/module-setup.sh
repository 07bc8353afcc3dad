#!/bin/bash
# A module of dracut that applies the Ignition document of the CD at the first boot. Ignition's own module is not used:
# it would ask metadata services, and needs a boot loader that remembers the first boot.
# shellcheck disable=SC2154 # dracut sets moddir, initdir and systemdsystemunitdir.

depends() { echo bash systemd; }

install() {
  inst_simple /usr/lib/dracut/modules.d/30ignition/ignition /usr/bin/ignition
  inst_multiple blkid cp grep groupadd groupdel mkfs.ext4 mkfs.xfs mkswap sgdisk sync touch useradd userdel usermod wipefs
  # Ignition labels files for SELinux, which the image does not use.
  inst_script "$moddir/setfiles" /usr/sbin/setfiles
  inst_script "$moddir/apply-boot-medium" /usr/bin/apply-boot-medium
  inst_simple "$moddir/boot-medium.service" "$systemdsystemunitdir/boot-medium.service"
  systemctl --quiet --root "$initdir" add-requires initrd.target boot-medium.service
}
