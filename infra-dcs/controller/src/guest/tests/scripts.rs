//! Runs the boot scripts with real file systems and NICs. The tier `node` runs these tests, which
//! need root.

use std::process::Command;

use rstest::rstest;

use super::*;

const MACHINE: &str = include_str!("machine.sh");

/// Runs steps in which the functions of `machine.sh` are available.
fn check(script: &str, steps: &str) {
    let mut unshare = Command::new("unshare");
    unshare.args([
        "--mount",
        "--net",
        "--propagation",
        "private",
        "bash",
        "-c",
        MACHINE,
        "machine",
        script,
        steps,
    ]);
    let run = unshare.output().unwrap();
    assert!(
        run.status.success(),
        "{}",
        String::from_utf8_lossy(&[run.stdout, run.stderr].concat())
    );
}

fn serial(sequence: u32) -> String {
    format!("{sequence}aaaaaaa-bbbb-4ccc-9ddd-eeeeeeeeeeee")
}

fn own(sequence: u32, path: &str) -> Disk {
    let path = Some(path.to_owned());
    let serial = serial(sequence);
    Disk {
        sequence,
        size_gib: 1,
        path,
        role: Role::Own { wipe: false },
        serial,
        ..Disk::default()
    }
}

fn wiped(sequence: u32) -> Disk {
    Disk {
        role: Role::Own { wipe: true },
        ..own(sequence, "/var/lib/etcd")
    }
}

/// Returns a persistent disk whose slot is its sequence number.
fn persistent(sequence: u32, path: &str, used: bool) -> Disk {
    Disk {
        role: Role::Persistent {
            slot: sequence.into(),
            used,
        },
        ..own(sequence, path)
    }
}

fn raw(sequence: u32) -> Disk {
    Disk {
        path: None,
        ..persistent(sequence, "", true)
    }
}

#[rstest]
#[case::serial_numbers_on_all_buses(
    vec![own(2, "/var/a"), own(3, "/var/b"), persistent(4, "/var/c", false), raw(5)],
    r"disk sda 1; disk sdb 1; disk sdc 1; disk vdb 1
      ln -s ../../sda /dev/disk/by-id/ata-QEMU_HARDDISK_5aaaaaaa-bbbb-4ccc-9
      sysfs sdb device/vpd_pg80 '\0\200\0\044%s3AAAAAAA-BBBB-4CCC-9DDD-EEEEEEEEEEEE'
      ln -s ../../sdc /dev/disk/by-id/scsi-0QEMU_QEMU_HARDDISK_2aaaaaaabbbb4ccc9dddeeeeeeeeeeee
      sysfs vdb serial 4aaaaaaa-bbbb-4ccc-9
      run; mounted sdc /var/a; mounted sdb /var/b; mounted vdb /var/c
      [ $(label vdb) = persist-4 ]; [ -z $(blkid -p /dev/sda) ]"
)]
#[case::sizes_on_two_buses(
    vec![own(2, "/var/a"), own(3, "/var/b"), Disk { size_gib: 2, ..persistent(4, "/var/c", false) }],
    "disk sda 2; disk vdb 1; disk vdc 1; run; mounted vdb /var/a; mounted vdc /var/b; mounted sda /var/c"
)]
#[case::labels_after_letters_changed(
    vec![wiped(2), persistent(3, "/var/a", true), persistent(4, "/var/b", true)],
    "disk sdb 1; disk sdc 1; disk sdd 1; filled sdb b -L persist-4; filled sdc a -L persist-3
     run; grep a /var/a/data; grep b /var/b/data; mounted sdd /var/lib/etcd"
)]
#[case::unlabelled_disk_of_existing_cluster(
    vec![wiped(2), persistent(3, "/var/a", true)],
    "disk sdb 1; disk sdc 1; filled sdb kept; mkdir /var/a; echo image > /var/a/data
     run; grep kept /var/a/data; mounted sdc /var/lib/etcd; [ $(label sdb) = persist-3 ]"
)]
#[case::unlabelled_disks_in_order_of_addresses(
    vec![persistent(2, "/var/a", true), persistent(3, "/var/b", true)],
    "disk sdb 1; disk sdc 1; filled sdb b; filled sdc a; mkdir /run/0:0:0:{9,10}
     link() { sysfs $1 dev ''; ln -s /run/$2 /run/sysfs/7:$((0x$(stat -c %T /dev/$1)))/device; }
     link sdb 0:0:0:10; link sdc 0:0:0:9; run; grep a /var/a/data; grep b /var/b/data"
)]
#[case::system_disk_of_same_size(
    vec![wiped(2)],
    "disk sda 1; disk sdb 1; filled sdb system; mkdir /var/root; mount /dev/sdb /var/root
     run; mounted sda /var/lib/etcd"
)]
#[case::disk_for_pod_logs(
    vec![own(2, "/var/lib/containerd"), own(3, "/var/log/pods")],
    "disk vdb 1; disk vdc 1; run; run; mounted vdc /var/log/pods; [ $(grep -c bind /etc/fstab) = 0 ]"
)]
#[case::nested_mount_points(
    vec![own(2, "/var/a/b"), own(3, "/var/a")],
    "disk vdb 1; disk vdc 1; run; [ $(stat -c %d /var/a) != $(stat -c %d /var/a/b) ]"
)]
#[ignore = "needs root; the node tier runs it"]
fn identifies_disks(#[case] disks: Vec<Disk>, #[case] steps: &str) {
    check(&disks::script("i", &disks).unwrap(), steps);
}

#[rstest]
#[case::missing_disk(
    vec![wiped(2), persistent(3, "/var/a", true)],
    "disk vdb 1; filled vdb data",
    "did not appear"
)]
#[case::missing_disk_of_other_size(
    vec![own(2, "/var/a"), Disk { size_gib: 2, ..own(3, "/var/b") }], "disk vdb 1", "did not appear"
)]
#[case::only_system_disk(
    vec![wiped(2)],
    "disk vda 1; filled vda system; mkdir /var/root; mount -r /dev/vda /var/root",
    "did not appear"
)]
#[case::new_persistent_disk_like_another(
    vec![own(2, "/var/a"), persistent(3, "/var/b", false)],
    "disk sdb 1; disk sdc 1",
    "could be confused"
)]
#[case::raw_disk_like_another(
    vec![own(2, "/var/a"), raw(3)],
    "disk sdb 1; disk sdc 1",
    "could be confused"
)]
#[case::unknown_disk(vec![wiped(2)], "disk sdb 1; disk sdc 1", "could be confused")]
#[case::data_on_two_buses(
    vec![persistent(2, "/var/a", true), persistent(3, "/var/b", true)],
    "disk vdb 1; disk sda 1; filled vdb a; filled sda b", "could be confused"
)]
#[case::wipe_of_persistent_disk(
    vec![wiped(2)],
    "disk vdb 1; filled vdb data -L persist-0",
    "label persist-0"
)]
#[case::lost_data(
    vec![Disk { size_gib: 2, ..own(2, "/var/a") }, persistent(3, "/var/b", true)],
    "disk vdb 2; disk vdc 1",
    "may be lost"
)]
#[case::partitions(
    vec![own(2, "/var/a")],
    r"disk vdb 1; printf '\125\252' | dd of=/dev/vdb bs=1 seek=510 conv=fsync", "partition table"
)]
#[case::unknown_content(
    vec![own(2, "/var/a")],
    "disk vdb 1; stub blkid 'exit 8'",
    "cannot determine"
)]
#[case::missing_mkfs(
    vec![Disk { format: Some("none".into()), ..own(2, "/var/a") }],
    "disk vdb 1",
    "no mkfs.none"
)]
#[ignore = "needs root; the node tier runs it"]
fn refuses_without_writing(#[case] disks: Vec<Disk>, #[case] machine: &str, #[case] message: &str) {
    check(
        &disks::script("i", &disks).unwrap(),
        &format!("{machine}; refuses '{message}'"),
    );
}

#[rstest]
#[case::repeated(
    "run; mounted vdb /var/lib/containerd; grep image /var/lib/containerd/meta.db; [ -z $(ls -A /var/lib/etcd) ]
     printf '%s containerd.service\\n' stop start | cmp - /run/systemctl
     run; [ $(wc -l < /run/systemctl) = 2 ]; [ $(grep -c ^UUID /etc/fstab) = 2 ]
     [ $(grep -c ' /var/log/pods none bind' /etc/fstab) = 1 ]; [ ! -L /var/log/pods ]
     echo line > /var/log/pods/a.log; grep line /var/lib/containerd/pods/a.log"
)]
#[case::rebooted(
    "run --no-block; grep 'start --no-block' /run/systemctl; echo new | tee /var/lib/{etcd,containerd}/meta.db
     unmount; mv /dev/vdb /dev/vdz; disk vda 1; run
     grep new /var/lib/etcd/meta.db; grep new /var/lib/containerd/meta.db; [ -z $(blkid -p /dev/vda) ]
     unmount; wipefs -a /dev/vdc; refuses 'was not found'"
)]
#[case::killed_while_copying(
    "stub cp 'kill -9 $PPID'; run || true; rm /run/bin/cp; [ ! -e /run/active/containerd.service ]
     run; grep image /var/lib/containerd/meta.db; [ -e /run/active/containerd.service ]"
)]
#[case::killed_after_mounting(
    "stub rmdir 'kill -9 $PPID'; run || true; rm /run/bin/rmdir; run; [ $(grep -c ^UUID \
     /etc/fstab) = 2 ]"
)]
#[ignore = "needs root; the node tier runs it"]
fn moves_containerd_to_its_disk(#[case] steps: &str) {
    let script = disks::script("i", &[own(2, "/var/lib/containerd"), wiped(3)]).unwrap();
    let machine = "disk vdb 1; disk vdc 1; filled vdc stale; touch /run/active/containerd.service
                   mkdir -p /var/lib/containerd; echo image > /var/lib/containerd/meta.db";
    check(&script, &format!("{machine}\n{steps}"));
}

#[test]
#[ignore = "needs root; the node tier runs it"]
fn waits_for_address_and_names_its_nic() {
    let script =
        network::script("node-1", &network::nics(&network(), &attached()).unwrap()).unwrap();
    let steps = "ip link add ens3 type veth peer name other; ip link set ens3 up; ip link set other up
        refuses 'NIC 28:6e:d4:00:00:0a did not get the address 10.77.1.1'
        ip address add 10.77.1.1/16 dev ens3; refuses 'default route'; ip route add default via 10.77.0.1
        mkdir -p /etc/keepalived; echo 'interface @INTERFACE@' > /etc/keepalived/keepalived.conf
        rm /etc/hosts; printf '127.0.0.1 localhost' > /etc/hosts; run; run
        grep -x 'interface ens3' /etc/keepalived/keepalived.conf; [ $(grep -cx '10.77.1.1 node-1' /etc/hosts) = 1 ]";
    check(&script, steps);
}

#[test]
#[ignore = "needs shellcheck; the node tier runs it"]
fn generates_scripts_that_shellcheck_accepts() {
    let address = network::script("node-1", &network::nics(&network(), &[]).unwrap()).unwrap();
    for script in [
        disks::script("i", &template_disks()).unwrap(),
        address,
        MACHINE.to_owned(),
    ] {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, script).unwrap();
        let checked = Command::new("shellcheck")
            .arg(file.path())
            .output()
            .unwrap();
        assert_eq!(String::from_utf8_lossy(&checked.stdout), "");
    }
}
