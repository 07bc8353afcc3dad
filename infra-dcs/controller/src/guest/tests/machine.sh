#!/bin/bash
# A machine for tests of the boot scripts. It runs in mount and network namespaces of its own, replaces the directories
# that the scripts write to, and has loop devices as disks. $1 is the script under test, and $2 the steps of the test.
set -euo pipefail

mount -t tmpfs none /run
mkdir /run/{bin,upper,work,volumes,active,sysfs}
mount -t overlay -o lowerdir=/etc,upperdir=/run/upper,workdir=/run/work none /etc
mount -t tmpfs none /var
mount -t tmpfs none /dev
mknod -m 666 /dev/null c 1 3
mknod /dev/urandom c 1 9
mknod /dev/loop-control c 10 237
mkdir -p /dev/disk/by-id
rm -f /etc/fstab
PATH=/run/bin:$PATH:/usr/sbin:/sbin

sed -e 's/^WAIT_SECONDS=.*/WAIT_SECONDS=0/' -e 's|^SYSFS=.*|SYSFS=/run/sysfs|' <<< "$1" > /run/script

# $1 name, $2 script. Replaces a program.
stub() {
  printf '#!/bin/bash\n%s\n' "$2" > "/run/bin/$1"
  chmod +x "/run/bin/$1"
}

# shellcheck disable=SC2016
stub systemctl 'service=/run/active/${*: -1}
case $1 in
  is-active) if [ -e "$service" ]; then echo active; else echo inactive; exit 3; fi ;;
  stop) rm "$service" ;;
  start) touch "$service" ;;
esac
[ "$1" = is-active ] || echo "$*" >> /run/systemctl'

LOOPS=()
trap 'for loop in "${LOOPS[@]}"; do losetup --detach "$loop"; done' EXIT

# $1 name in /dev, $2 GiB. Attaches an empty disk.
disk() {
  local loop
  truncate -s "$2G" "/run/volumes/$1"
  # Another process can take the free device first.
  for _ in {1..20}; do
    loop=$(losetup --find | cut -d ' ' -f 1)
    [ -e "$loop" ] || mknod "$loop" b 7 "${loop#/dev/loop}"
    if losetup "$loop" "/run/volumes/$1"; then
      LOOPS+=("$loop")
      mknod "/dev/$1" b 7 "${loop#/dev/loop}"
      return
    fi
  done
  return 1
}

# $1 name in /dev, $2 file in its directory in sysfs, $3 content as a format of printf
sysfs() {
  local file
  file=/run/sysfs/7:$((0x$(stat -c %T "/dev/$1")))/$2
  mkdir -p "${file%/*}"
  # shellcheck disable=SC2059
  printf "$3" > "$file"
}

# $1 name in /dev, $2 content of the file `data`, and arguments for mkfs
filled() {
  mkdir -p /run/content
  echo "$2" > /run/content/data
  mkfs.ext4 -q -d /run/content "${@:3}" "/dev/$1"
}

# $1 name in /dev, $2 mount point
mounted() { [ "$(findmnt -n -o SOURCE --mountpoint "$2")" = "/dev/$1" ]; }
label() { blkid -p -o value -s LABEL "/dev/$1"; }
unmount() { findmnt -n -r -o TARGET | grep '^/var/' | sort -r | xargs -r umount; }
run() { bash /run/script "$@"; }
volumes() { find /run/volumes -type f -printf '%p %b %T@\n'; }

# $1 part of the message. Checks that the script fails without writing to a disk.
refuses() {
  local before
  before=$(volumes)
  if bash /run/script > /run/output 2>&1; then return 1; fi
  cat /run/output
  grep -q "error: .*$1" /run/output
  [ "$before" = "$(volumes)" ]
}

set -x
eval "$2"
