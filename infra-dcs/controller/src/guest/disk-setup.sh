#!/bin/bash
# Formats and mounts the disks of this machine. It can be repeated, also after an interruption, and writes to no disk
# before it has identified all of them.
#
# With --no-block, it does not wait for the services that it starts again: they are ordered after its own unit.
set -Eeuo pipefail
shopt -s inherit_errexit nullglob
export LC_ALL=C

# For a sequence number N, the file N.new exists from the creation of a file system on, and N.done has its UUID as soon
# as it can be used.
STATE=/etc/disk-setup.d/@INSTANCE@
# Services that were stopped and have yet to be started again.
STOPPED=/run/disk-setup.stopped
STAGING=/run/disk-setup.mount
RESIZE_RULE=/etc/udev/rules.d/90-disk-setup.rules
SYSFS=/sys/dev/block
# Start of the labels of persistent file systems.
PERSISTENT=@LABEL@
WAIT_SECONDS=120
GIB=$((1024 * 1024 * 1024))
SLACK=$((64 * 1024 * 1024))
START_OPTIONS=("$@")

# Properties of the disks, by sequence number.
SIZE=() SERIAL=() ROLE=() LABEL=() TARGET=() FORMAT=() DEVICE=()

log() { echo "disk-setup: $*"; }
fail() {
  echo "disk-setup: error: $*" >&2
  exit 1
}
trap '[ "$BASH_SUBSHELL" -gt 0 ] || fail "${BASH_COMMAND%% *} failed in line $LINENO; correct the cause above"' ERR

# Calls the function $1 for each disk with: sequence number, GiB, start of the serial number, role, label, mount point,
# file system, mount options and the arguments for mkfs. The roles are:
#   own      deleted with the VM                 wipe   the same, and wiped at the first boot
#   new      persistent, and may be empty        used   persistent, and must have a file system
#   foreign  persistent or not declared, and never written to
each_disk() {
@DISKS@
}

declare_disk() { SIZE[$1]=$2 SERIAL[$1]=$3 ROLE[$1]=$4 LABEL[$1]=$5 TARGET[$1]=$6 FORMAT[$1]=$7; }

# $1 device. Prints its major and minor number.
numbers_of() { printf '%d:%d' "0x$(stat -L -c %t "$1")" "0x$(stat -L -c %T "$1")"; }

# $1 device. Prints its size in GiB.
size_of() { echo $((($(blockdev --getsize64 "$1" 2> /dev/null || echo 0) + SLACK) / GIB)); }

# $1 device, $2 tag of blkid. Prints its value, if it has one.
tag_of() { blkid -p -o value -s "$2" "$1" 2> /dev/null || true; }

# $1 device. Checks whether anything on it is mounted or used for swap, as on the system disk.
is_in_use() { [ -n "$(lsblk -n -r -o MOUNTPOINT "$1" | tr -d '\n')" ]; }

# $1 device, $2 mount point
is_mounted_at() {
  local source
  source=$(findmnt -n -o SOURCE --mountpoint "$2" | tail -n 1) || return 1
  [ -b "$source" ] && [ "$(numbers_of "$source")" = "$(numbers_of "$1")" ]
}

# Prints the disks of all buses. SCSI and IDE disks are in the order of their addresses, because their letters can
# change between boots.
all_devices() {
  local device address
  for device in /dev/{vd,xvd,sd}{[a-z],[a-z][a-z]} /dev/nvme*n[0-9]; do
    [ -b "$device" ] || continue
    address=$(readlink -e "$SYSFS/$(numbers_of "$device")/device") || address=$device
    echo "$address $device"
  done | sort -V | cut -d ' ' -f 2
}

# $1 device. Prints all that the kernel and udev know of its serial number, in lower case and without hyphens.
serials_of() {
  local path
  {
    for path in "$SYSFS/$(numbers_of "$1")"/{serial,device/{serial,vpd_pg80,vpd_pg83}}; do
      cat "$path" 2> /dev/null || true
    done
    for path in /dev/disk/by-id/*; do
      if [ "$path" -ef "$1" ]; then echo "${path##*/}"; fi
    done
  } | tr -cd '[:alnum:]' | tr '[:upper:]' '[:lower:]'
}

# The following checks take a sequence number and a device.
was_set_up() { [ -s "$STATE/$1.done" ] && [ "$(tag_of "$2" UUID)" = "$(cat "$STATE/$1.done")" ]; }
is_mounted() { [ -n "${TARGET[$1]}" ] && is_mounted_at "$2" "${TARGET[$1]}"; }
has_serial() { [ -n "${SERIAL[$1]}" ] && [[ "$(serials_of "$2")" == *"${SERIAL[$1]}"* ]]; }
has_label() { [ -n "${LABEL[$1]}" ] && [ "$(tag_of "$2" LABEL)" = "${LABEL[$1]}" ]; }

# Prints the disks that have no device yet. Those that are never written to only matter at the first run.
open_disks() {
  local disk
  for disk in "${!SIZE[@]}"; do
    if [ -z "${DEVICE[disk]:-}" ] && { [ -n "${FORMAT[disk]}" ] || [ ! -e "$STATE/complete" ]; }; then echo "$disk"; fi
  done
}

# Prints the devices that belong to no disk yet.
open_devices() {
  local device
  for device in $DEVICES; do
    if [[ " ${DEVICE[*]} " != *" $device "* ]]; then echo "$device"; fi
  done
}

# Assigns to each disk the device that passes the check $1, if exactly one does.
identify_by() {
  local disk device found
  for disk in $(open_disks); do
    found=()
    for device in $(open_devices); do
      if "$1" "$disk" "$device"; then found+=("$device"); fi
    done
    if [ "${#found[@]}" -eq 1 ]; then DEVICE[disk]=${found[0]}; fi
  done
}

# $1 disks, $2 as many devices. Assigns them in their order, which says nothing across buses if they have content.
assign_in_order() {
  local disk device devices index=0
  read -r -a devices <<< "$2"
  for device in "${devices[@]}"; do
    if [ "${device:5:2}" != "${devices[0]:5:2}" ] && [ -n "$(tag_of "$device" TYPE)$(tag_of "${devices[0]}" TYPE)" ]; then
      return 1
    fi
  done
  for disk in $1; do
    DEVICE[disk]=${devices[index]}
    index=$((index + 1))
  done
}

# Identifies the remaining disks of $1 GiB, unless a persistent disk could be taken for one with another purpose. Sets
# PROBLEM if it fails.
identify_by_size() {
  local disk device own=() persistent=() foreign=() empty=() filled=() devices=() disks=()
  for disk in $(open_disks); do
    [ "${SIZE[disk]}" -eq "$1" ] || continue
    if [ -e "$STATE/$disk.done" ]; then
      PROBLEM="the file system of disk $disk was not found; attach its volume to the VM again"
      return 1
    fi
    disks+=("$disk")
    case ${ROLE[disk]} in
      own | wipe) own+=("$disk") ;;
      new | used) persistent+=("$disk") ;;
      foreign) foreign+=("$disk") ;;
    esac
  done
  [ "${#disks[@]}" -gt 0 ] || return 0
  for device in $(open_devices); do
    if [ "$(size_of "$device")" -ne "$1" ] || is_in_use "$device"; then continue; fi
    devices+=("$device")
    if [ -n "$(tag_of "$device" TYPE)" ]; then filled+=("$device"); else empty+=("$device"); fi
  done
  if [ "${#devices[@]}" -lt "${#disks[@]}" ]; then
    PROBLEM="a disk of $1 GiB (sequence number ${disks[*]}) did not appear within $WAIT_SECONDS s; check in DCS that"
    PROBLEM+=" it is attached, and that the image has a driver for its bus"
    return 1
  fi
  PROBLEM="the devices ${devices[*]} of $1 GiB do not show the serial numbers of the disks ${disks[*]}, and could be"
  PROBLEM+=" confused; give persistent disks a size that no other disk has"
  [ "${#devices[@]}" -eq "${#disks[@]}" ] || return 1
  case ${#disks[@]} in
    "${#own[@]}" | "${#persistent[@]}" | "${#foreign[@]}") assign_in_order "${disks[*]}" "${devices[*]}" ;;
    *)
      # The disks of a new VM are empty, so file systems are those of the persistent disks.
      [ "${#foreign[@]}" -eq 0 ] && [ "${#filled[@]}" -eq "${#persistent[@]}" ] &&
        assign_in_order "${persistent[*]}" "${filled[*]}" && assign_in_order "${own[*]}" "${empty[*]}"
      ;;
  esac
}

identify() {
  local check size
  DEVICE=()
  DEVICES=$(all_devices)
  for check in is_mounted was_set_up has_serial has_label; do identify_by "$check"; done
  [ -n "$(open_disks)" ] || return 0
  for size in "${SIZE[@]}"; do identify_by_size "$size" || return 1; done
}

wait_for_disks() {
  local device seen="" deadline=$((SECONDS + WAIT_SECONDS))
  until identify; do
    if [ "$SECONDS" -ge "$deadline" ]; then
      for device in $DEVICES; do seen+=" $device ($(size_of "$device") GiB)"; done
      log "no disk was changed; the VM has:$seen"
      fail "$PROBLEM"
    fi
    sleep 2
  done
}

# $1 disk. Checks whether it is to be wiped now.
needs_wipe() { [ "${ROLE[$1]}" = wipe ] && [ ! -e "$STATE/$1.new" ] && [ ! -e "$STATE/$1.done" ]; }

# Fails if setting up a disk could destroy data, or hide that data was lost.
check_disk() {
  local disk=$1 device=${DEVICE[$1]:-} type label status=0
  if [ -z "${FORMAT[disk]}" ] || is_mounted "$disk" "$device" || was_set_up "$disk" "$device"; then return; fi
  local it="disk $disk ($device)"
  if is_in_use "$device"; then fail "$it is in use; remove it from mounts and diskSetup of the KubeadmConfig"; fi
  if [ -e "$STATE/$disk.done" ]; then fail "$it has lost its file system; restore the volume, or delete the Machine"; fi
  label=$(tag_of "$device" LABEL)
  if [[ "$label" == "$PERSISTENT"* ]] && [ "$label" != "${LABEL[disk]}" ]; then
    fail "$it has the label $label of another persistent disk; check in DCS which volumes are attached"
  fi
  type=$(blkid -p -o value -s TYPE "$device") || status=$?
  if ! needs_wipe "$disk"; then
    if [ "$status" -ne 0 ] && [ "$status" -ne 2 ]; then
      fail "blkid cannot determine the content of $it (status $status); repair or erase the volume"
    fi
    if [ -n "$type" ]; then return; fi
    if [ -n "$(tag_of "$device" PTTYPE)" ]; then
      fail "$it has a partition table; erase the volume, or remove path and format of the disk"
    fi
    if [ "${ROLE[disk]}" = used ]; then
      fail "$it was used before but has no file system, so its data may be lost; restore the volume"
    fi
  fi
  command -v "mkfs.${FORMAT[disk]}" > /dev/null || fail "the image has no mkfs.${FORMAT[disk]} for $it; add it, or change format"
}

# Stops the services that would keep using files below a new mount.
stop_services() {
  local service
  for service in kubelet.service containerd.service; do
    case $(systemctl is-active "$service" || true) in
      active | activating | reloading)
        log "stopping $service"
        echo "$service" >> "$STOPPED"
        systemctl stop "$service"
        ;;
    esac
  done
}

start_services() {
  [ -e "$STOPPED" ] || return 0
  if grep -q containerd "$STOPPED"; then
    systemctl start "${START_OPTIONS[@]}" containerd.service || fail "containerd does not start; see its journal"
  fi
  if grep -q kubelet "$STOPPED"; then systemctl start --no-block kubelet.service; fi
  rm "$STOPPED"
}

# $1 file, $2 content. Writes the file completely or not at all.
record() {
  echo "$2" > "$1.tmp"
  sync "$1.tmp"
  mv "$1.tmp" "$1"
  sync "${1%/*}"
}

# $1 device, $2 directory. Copies what the image has in the directory, such as container images, to the device.
copy_content() {
  [ -d "$2" ] && [ -n "$(ls -A "$2")" ] || return 0
  log "copying the content of $2 to $1"
  mkdir -p "$STAGING"
  mount "$1" "$STAGING"
  cp -a --one-file-system --remove-destination "$2/." "$STAGING" || fail "cannot copy $2 to $1; increase the size of the disk"
  umount "$STAGING"
}

# $1 disk, and the arguments for mkfs
prepare() {
  local disk=$1 device=${DEVICE[$1]} uuid
  shift
  if needs_wipe "$disk"; then
    log "wiping disk $disk ($device)"
    wipefs -a -q "$device"
  fi
  if [ -z "$(tag_of "$device" TYPE)" ]; then
    log "formatting disk $disk ($device) with ${FORMAT[disk]}"
    record "$STATE/$disk.new" ""
    "mkfs.${FORMAT[disk]}" "$@" "$device" < /dev/null || fail "cannot format disk $disk ($device); correct its options"
  fi
  if [ -e "$STATE/$disk.new" ]; then
    copy_content "$device" "${TARGET[disk]}"
  else
    log "keeping the file system on disk $disk ($device)"
  fi
  uuid=$(tag_of "$device" UUID)
  [ -n "$uuid" ] || fail "the file system on disk $disk ($device) has no UUID; use another format"
  record "$STATE/$disk.done" "$uuid"
}

# $1 disk, $2 its file system. Labels a persistent file system that has no label. It must be mounted.
add_label() {
  if [ -z "${LABEL[$1]}" ] || [ -n "$(tag_of "${DEVICE[$1]}" LABEL)" ]; then return; fi
  case $2 in
    ext?) e2label "${DEVICE[$1]}" "${LABEL[$1]}" ;;
    xfs) xfs_io -c "label -s ${LABEL[$1]}" "${TARGET[$1]}" ;;
  esac || log "cannot label disk $1"
}

# $1 disk, $2 mount options
mount_disk() {
  local device=${DEVICE[$1]} path=${TARGET[$1]} type
  type=$(tag_of "$device" TYPE)
  mkdir -p "$path"
  mount -t "$type" -o "$2" "$device" "$path" || fail "cannot mount disk $1 ($device) at $path; check its mountOptions"
  # kubeadm refuses a data directory of etcd that is not empty.
  rmdir "$path/lost+found" 2> /dev/null || true
  add_label "$1" "$type"
  if command -v restorecon > /dev/null; then restorecon -R "$path" || log "restorecon $path failed"; fi
}

# $1 disk, $2 mount options. The entry mounts the disk at later boots, before any service starts.
add_to_fstab() {
  local uuid
  uuid=$(cat "$STATE/$1.done")
  if grep -qs "^UUID=$uuid " /etc/fstab; then return; fi
  printf '\nUUID=%s %s %s %s 0 2\n' "$uuid" "${TARGET[$1]}" "$(tag_of "${DEVICE[$1]}" TYPE)" "${2//[[:space:]]/\\040}" >> /etc/fstab
  sync /etc/fstab
}

# $1 disk. Grows a persistent file system to the size of its volume, now and whenever the kernel reports a new size.
grow() {
  [ "${ROLE[$1]}" = new ] || [ "${ROLE[$1]}" = used ] || return 0
  case $(tag_of "${DEVICE[$1]}" TYPE) in
    ext?) resize2fs "${DEVICE[$1]}" ;;
    xfs) xfs_growfs "${TARGET[$1]}" ;;
    btrfs) btrfs filesystem resize max "${TARGET[$1]}" ;;
  esac > /dev/null 2>&1 || log "cannot grow the file system on disk $1 (${DEVICE[$1]})"
  mkdir -p "${RESIZE_RULE%/*}"
  echo 'SUBSYSTEM=="block", ENV{RESIZE}=="1", RUN+="/usr/bin/systemd-run --no-block /etc/disk-setup.sh"' > "$RESIZE_RULE"
}

set_up_disk() {
  local disk=$1 path=$6 options=$8
  shift 8
  [ -n "${FORMAT[disk]}" ] || return 0
  if ! is_mounted "$disk" "${DEVICE[disk]}"; then
    if [ -n "$path" ]; then stop_services; fi
    if [ ! -e "$STATE/$disk.done" ]; then prepare "$disk" "$@"; fi
    [ -n "$path" ] || return 0
    mount_disk "$disk" "$options"
  fi
  # A disk without this file was mounted by the user, who then also mounts it at later boots.
  if [ -e "$STATE/$disk.done" ]; then add_to_fstab "$disk" "$options"; fi
  grow "$disk"
  log "disk $disk (${DEVICE[disk]}) is mounted at $path"
}

# Stores pod logs on the disk of containerd, so that they cannot fill the system disk. A link would dangle in a pod that
# mounts only /var/log. The logs stay where they are if they have a disk or a link of their own.
mount_pod_logs() {
  if [ -L /var/log/pods ] || mountpoint -q /var/log/pods; then return; fi
  mkdir -p /var/lib/containerd/pods /var/log/pods
  cp -a /var/log/pods/. /var/lib/containerd/pods/
  find /var/log/pods -mindepth 1 -delete
  if ! grep -qs '^/var/lib/containerd/pods ' /etc/fstab; then
    printf '\n/var/lib/containerd/pods /var/log/pods none bind 0 0\n' >> /etc/fstab
    sync /etc/fstab
  fi
  mount --bind /var/lib/containerd/pods /var/log/pods
}

for program in blkid blockdev findmnt lsblk wipefs; do
  command -v "$program" > /dev/null || fail "the image has no $program; add util-linux to it"
done
mkdir -p "$STATE"
if mountpoint -q "$STAGING"; then umount "$STAGING"; fi
each_disk declare_disk
wait_for_disks
each_disk check_disk
each_disk set_up_disk
if [[ " ${TARGET[*]} " == *" /var/lib/containerd "* ]]; then mount_pod_logs; fi
record "$STATE/complete" ""
start_services
