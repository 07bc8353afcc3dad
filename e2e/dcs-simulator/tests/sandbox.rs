//! Tests of sandboxes. They require root, a suitable kernel (`basalt-dcs-simulator probe`), and a
//! guest image in the directory `BASALT_IMAGE_DIR`. The tier `node` runs them.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

mod medium;

use std::{
    collections::BTreeSet,
    fs::File,
    net::IpAddr,
    path::{Path, PathBuf},
    process::Command,
    time::{Duration, Instant},
};

use dcs_simulator::guest::{
    image::ImageDir,
    sandbox::{SandboxConfig, SandboxGuests, clean},
};
use guest_platform::{
    GuestDisk, GuestEvent, GuestNic, GuestPlatform, GuestSpec, PowerOff, StopReason,
};
use serde_json::json;
use tokio::sync::mpsc;

const INSIDE: &str = "BASALT_SANDBOX_TEST_INSIDE";
const MAC: &str = "28:6e:d4:00:00:01";
/// Long enough for an emulated host.
const TIMEOUT: Duration = Duration::from_secs(240);

/// Formats the data disk at the first boot, and counts the boots on both disks.
const BOOT_SCRIPT: &str = "#!/bin/sh
set -e
blkid /dev/vdb || mkfs.xfs -q /dev/vdb
grep -q /data /etc/fstab || echo '/dev/vdb /data xfs defaults 0 0' >>/etc/fstab
mkdir -p /data
mountpoint -q /data || mount /data
echo boot >>/data/boots
echo boot >>/root/boots
echo \"boots: $(wc -l </data/boots) on the data disk, $(wc -l </root/boots) on the system disk, \
vdc has $(blockdev --getsize64 /dev/vdc) bytes\"
";

fn ignition(script: &str) -> serde_json::Value {
    let unit = "[Unit]\nAfter=local-fs.target\n\
                [Service]\nType=oneshot\nStandardOutput=journal+console\nExecStart=/etc/boot.sh\n\
                [Install]\nWantedBy=multi-user.target\n";
    medium::ignition(
        "node-1",
        "10.77.1.1/16",
        &[("/etc/boot.sh", 0o755, script)],
        ("boot.service", unit),
    )
}

struct Site {
    data: PathBuf,
    guests: SandboxGuests,
    events: mpsc::Receiver<GuestEvent>,
}

impl Site {
    async fn start(data: &Path, image: &Path) -> Self {
        let (sender, events) = mpsc::channel(4096);
        let config = SandboxConfig {
            shares: Default::default(),
            data_dir: data.to_owned(),
            image: ImageDir::open(image).unwrap(),
            bridge: "br0".into(),
            launcher: env!("CARGO_BIN_EXE_basalt-dcs-simulator").into(),
        };
        let guests = SandboxGuests::start(config, sender).await.unwrap();
        Self {
            data: data.to_owned(),
            guests,
            events,
        }
    }

    fn vm(&self, document: &serde_json::Value) -> GuestSpec {
        let disk = |sequence: u32, megabytes: u64| {
            let path = self.data.join(format!("volume-{sequence}"));
            File::create(&path)
                .unwrap()
                .set_len(megabytes << 20)
                .unwrap();
            GuestDisk {
                sequence,
                path,
                size_bytes: megabytes << 20,
                volume_id: sequence.to_string(),
                system: sequence == 1,
                ..GuestDisk::default()
            }
        };
        let cdrom = self.data.join("medium.iso");
        medium::write(&cdrom, document);
        GuestSpec {
            id: "i-00000001".into(),
            name: "vm-1".into(),
            image: "template".into(),
            boot_disk: None,
            cpus: 1,
            memory_mb: 1024,
            disks: vec![disk(1, 1024), disk(5, 512), disk(9, 64)],
            nics: vec![GuestNic {
                index: 0,
                mac: MAC.into(),
                port_group: "any".into(),
            }],
            cdrom: Some(cdrom),
        }
    }

    /// Waits for an event for which `find` returns a value, and ignores others.
    async fn event<T>(&mut self, find: impl Fn(GuestEvent) -> Option<T>) -> T {
        let found = async {
            loop {
                if let Some(found) =
                    find(self.events.recv().await.expect("the platform is running"))
                {
                    return found;
                }
            }
        };
        tokio::time::timeout(TIMEOUT, found)
            .await
            .expect("the event")
    }

    async fn stopped(&mut self) -> StopReason {
        self.event(|event| {
            if let GuestEvent::Stopped { reason, .. } = event {
                Some(reason)
            } else {
                None
            }
        })
        .await
    }

    /// Waits until the console contains a text.
    async fn prints(&self, text: &str) {
        let start = Instant::now();
        while !self
            .guests
            .console("i-00000001", 500)
            .join("\n")
            .contains(text)
        {
            assert!(
                start.elapsed() < TIMEOUT,
                "{:#?} do not contain {text}",
                self.guests.console("i-00000001", 50)
            );
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    }
}

async fn boots_vm_and_keeps_its_disks(data: &Path, image: &Path) {
    let mut site = Site::start(data, image).await;
    let spec = site.vm(&ignition(BOOT_SCRIPT));
    site.guests.power_on(spec.clone()).await.unwrap();
    assert!(
        site.guests.power_on(spec.clone()).await.is_err(),
        "refuses a second start"
    );
    let (addresses, hostname) = site
        .event(|event| match event {
            GuestEvent::ToolsRunning {
                addresses,
                hostname,
                ..
            } => Some((addresses, hostname)),
            _ => None,
        })
        .await;
    let address: IpAddr = "10.77.1.1".parse().unwrap();
    assert_eq!(
        (addresses, hostname.as_str()),
        (vec![(MAC.to_owned(), address)], "node-1")
    );
    site.prints("boots: 1 on the data disk, 1 on the system disk, vdc has 67108864 bytes")
        .await;

    // Trying to set the clock would change that of the host if the test fails.
    let capabilities = |status: &str| {
        let set = status
            .lines()
            .find_map(|line| line.strip_prefix("CapBnd:"))
            .expect("capabilities")
            .trim()
            .to_owned();
        u64::from_str_radix(&set, 16).unwrap()
    };
    let entered = Command::new(env!("CARGO_BIN_EXE_basalt-dcs-simulator"))
        .arg("exec")
        .arg("--data-dir")
        .arg(data)
        .args([
            spec.id.as_str(),
            "cat",
            "/proc/1/status",
            "/proc/self/status",
        ])
        .output()
        .unwrap();
    let statuses = String::from_utf8(entered.stdout).unwrap();
    let (init, own) = statuses.split_once("Name:\tcat").expect("two processes");
    for (process, set) in [("systemd", capabilities(init)), ("exec", capabilities(own))] {
        // SYS_MODULE, SYS_RAWIO, SYS_BOOT, SYS_TIME, AUDIT_CONTROL, MAC_OVERRIDE, MAC_ADMIN.
        for capability in [16, 17, 22, 25, 30, 32, 33] {
            assert_eq!(
                set >> capability & 1,
                0,
                "{process} has capability {capability}"
            );
        }
    }

    site.guests
        .power_off(&spec.id, PowerOff::Safe)
        .await
        .unwrap();
    assert_eq!(site.stopped().await, StopReason::PoweredOffInside);

    // The configuration of the first boot remains without the medium.
    site.guests
        .power_on(GuestSpec {
            cdrom: None,
            ..spec.clone()
        })
        .await
        .unwrap();
    site.prints("boots: 2 on the data disk, 2 on the system disk")
        .await;
    site.guests
        .power_off(&spec.id, PowerOff::Force)
        .await
        .unwrap();
    assert_eq!(site.stopped().await, StopReason::Killed);
    site.guests
        .power_off(&spec.id, PowerOff::Force)
        .await
        .expect("the VM is off already");

    site.guests.destroy(&spec.id).await.unwrap();
    assert!(!data.join("guests").join(&spec.id).exists());
    let error = site
        .guests
        .power_on(spec)
        .await
        .expect_err("the content of its system disk was deleted");
    assert!(error.to_string().contains("system disk"), "{error}");
    site.guests.shutdown().await;
    assert_eq!(clean::clean(data).await.unwrap(), Vec::<String>::new());
}

async fn reports_error_of_ignition(data: &Path, image: &Path) {
    let mut site = Site::start(data, image).await;
    let spec = site.vm(&json!({"ignition": {"version": "2.3.0"}}));
    site.guests.power_on(spec.clone()).await.unwrap();
    match site.stopped().await {
        StopReason::BootFailed(reason) => {
            assert!(reason.contains("ignition, stage fetch"), "{reason}");
        }
        other => panic!("{other:?}"),
    }
    assert_eq!(clean::clean(data).await.unwrap(), Vec::<String>::new());
}

async fn clean_removes_running_vm(data: &Path, image: &Path) {
    let mut site = Site::start(data, image).await;
    let spec = site.vm(&ignition(BOOT_SCRIPT));
    site.guests.power_on(spec.clone()).await.unwrap();
    site.prints("boots:").await;
    let removed = clean::clean(data).await.unwrap();
    assert!(
        removed
            .iter()
            .any(|line| line.starts_with(&format!("VM {}", spec.id))),
        "{removed:?}"
    );
    assert_eq!(site.stopped().await, StopReason::Killed);
    assert_eq!(clean::clean(data).await.unwrap(), Vec::<String>::new());

    // A new site deletes the disks of unknown VMs.
    drop(site);
    let site = Site::start(data, image).await;
    site.guests.keep_only(&BTreeSet::new()).await.unwrap();
    assert!(!data.join("guests").join(&spec.id).exists());
}

/// Runs all tests in one network namespace, in which this program starts itself again.
#[test]
#[ignore = "needs root and a guest image; the node tier runs it"]
fn sandbox_guests() {
    let image = PathBuf::from(std::env::var_os("BASALT_IMAGE_DIR").expect("BASALT_IMAGE_DIR"));
    if std::env::var_os(INSIDE).is_none() {
        let status = Command::new("unshare")
            .args([
                "--net",
                "--mount",
                "--propagation",
                "private",
                "--pid",
                "--fork",
                "--kill-child",
                "--mount-proc",
            ])
            .arg(std::env::current_exe().unwrap())
            .args(["--ignored", "--exact", "sandbox_guests", "--nocapture"])
            .env(INSIDE, "1")
            .status()
            .unwrap();
        assert!(status.success(), "{status}");
        return;
    }
    for arguments in [
        "link set lo up",
        "link add br0 type bridge",
        "address add 10.77.0.1/16 dev br0",
        "link set br0 up",
    ] {
        assert!(
            Command::new("ip")
                .args(arguments.split(' '))
                .status()
                .unwrap()
                .success()
        );
    }
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .build()
        .unwrap();
    runtime.block_on(async {
        let data = tempfile::tempdir().unwrap();
        boots_vm_and_keeps_its_disks(data.path(), &image).await;
        let data = tempfile::tempdir().unwrap();
        reports_error_of_ignition(data.path(), &image).await;
        let data = tempfile::tempdir().unwrap();
        clean_removes_running_vm(data.path(), &image).await;
    });
}
