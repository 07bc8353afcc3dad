# One case or more for each entry of the column "Guessed" in docs/real-sites.md. `guesses.rs` imports the node image and
# tries a VM, as the installer does.
#
#   guess           the entry
#   reason          why the simulator cannot contradict it
#   faults, policy  how the site contradicts it
#   noDrive         the imported VM template gets no CD-ROM drive
#   silentGuest     the guest never takes its address
#   sources         where boot media can come from, if not from NFS and then by upload
#   ends            how the trial ends: `passes` through a source, `stops` in a step, or the `import` fails with a text
#   warns           a step that has a warning

- guess: that a site reads Basalt's descriptor
  faults: [{path: "*/parsedescriptor", fault: &refuse {refuse: {status: 400, code: 19999999}}}]
  ends: {passes: nfs}
- guess: that it accepts the VHD
  faults: [{path: "*/action/import", fault: {task: {fail: {at: 50, code: 10300232}}}}]
  ends: {import: raw disk}
- guess: that it accepts the checksums
  faults: [{path: "*/action/import", fault: {task: {fail: {at: 50, code: 10300815}}}}]
  ends: {import: raw disk}
- guess: that it adds a CD-ROM drive
  noDrive: true
  ends: {import: has no CD-ROM drive}
- guess: &tools that a current release accepts the field against upgrades of the guest tools
  faults: [{contains: isAutoUpgrade, fault: *refuse}]
  ends: {passes: nfs}
- guess: *tools
  faults: [{contains: isAutoUpgrade, fault: {refuse: {status: 400, code: 10000001}}}]
  ends: {passes: nfs}

- guess: that their characters are allowed
  faults: [{path: "*/clone", contains: basalt-check/, fault: *refuse}]
  ends: {stops: clone VM}
- guess: that a site which reports custom properties also stores them
  faults: [{path: "*/volumes", fault: {ignoreFields: [/customProperties]}}]
  ends: {passes: nfs}

- guess: &ticket request for the ticket
  faults: &no-ticket [{path: "*/applyUpload", fault: *refuse}]
  ends: {passes: nfs}
- {guess: *ticket, faults: *no-ticket, sources: [upload], ends: {stops: store medium}}
- guess: &transfer transfer to the host
  faults: &no-transfer [{listener: host, method: POST, fault: *refuse}, {listener: host, method: PUT, fault: *refuse}]
  ends: {passes: nfs}
- {guess: *transfer, faults: *no-transfer, sources: [upload], ends: {stops: store medium}}
- guess: &list list of files
  faults: [{path: "*/file", fault: *refuse}]
  ends: {passes: nfs}
- {guess: *list, faults: [{path: "*/file", fault: ignore}], sources: [upload], ends: {passes: upload}, warns: delete medium}

- guess: &nfs NFS paths
  faults: &no-nfs [{path: "*/attachCdrom", contains: nfs, fault: *refuse}]
  ends: {passes: upload}
- {guess: *nfs, faults: *no-nfs, sources: [cifs, nfs, upload], ends: {passes: cifs}}
- {guess: *nfs, faults: *no-nfs, sources: [nfs], ends: {stops: attach medium}}
- guess: *nfs
  faults: [{path: "*/attachCdrom", contains: nfs, fault: {task: {noEffect: true}}}]
  ends: {passes: upload}
- guess: a share on a stopped VM
  faults: [{path: "*/attachCdrom", contains: attachAtPowerOn, fault: *refuse}]
  ends: {passes: nfs}
- guess: the [file mode](hardening.md#protect-credentials-and-data) that hosts need
  faults: [{path: "*/attachCdrom", contains: /images/, fault: {task: {fail: {at: 50, code: 10800109}}}}]
  sources: [cifs, nfs, upload]
  ends: {passes: upload}
# Release 6 ejects the medium at each power-off. It knows no NFS paths either.
- guess: that a restart keeps the ISO
  policy: {release: r6}
  sources: [cifs, nfs, upload]
  ends: {passes: cifs}

- guess: that [the node image](node-image.md) boots as in QEMU
  silentGuest: true
  ends: {stops: boot guest}
- guess: that Huawei's guest tools install on Debian 13, and shut down through systemd-logind
  reason: The tools are not public, and the first bundle does not have them.
- guess: that the site accepts the image's own guest agent
  policy: {toolsWithoutGuest: false}
  ends: {passes: nfs}
- guess: that bus addresses follow the order of disks
  reason: Only a guest sees bus addresses, and the guest of the trial has no program that reports them.
- guess: that a guest notices a new size
  policy: {diskHotExpand: false}
  ends: {passes: nfs}
  warns: expand volume

- guess: that they work without this binding
  reason: The simulated port groups filter no packets, and a trial has no virtual address.
- guess: that VXLAN on UDP 8472 passes between hosts, with the NICs' MTU and their checksum offload
  reason: >-
    A trial has one VM, and no pods. The scenario "installer: a site refuses every guess that has another way" drops these
    packets between real nodes.
- guess: which storage can be wiped
  faults: [{method: DELETE, contains: isFormat=1, fault: *refuse}]
  ends: {passes: nfs}
