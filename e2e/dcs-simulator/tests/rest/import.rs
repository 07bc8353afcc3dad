//! The adapter's `import` at a site, and the calls that it uses.

use std::fs;

use aws_lc_rs::digest;
use clap::Parser;
use dcs_adapter::{
    check::{self, Severity},
    import::{self, Template},
    secret::Secret,
};
use dcs_simulator::site::inventory::SiteFile;
use reqwest::Method;
use serde_json::{Value, json};

use crate::{
    check::sessions,
    client::{Client, DATASTORE},
};

pub const NFS: &str = "nas:/images/node.ovf";
pub const CIFS: &str = "//nas/images/node.ovf";
pub const PASSWORD: &str = "canary-password";

#[derive(Parser)]
struct Arguments {
    #[command(flatten)]
    options: import::Options,
}

/// Returns the descriptor of the node image.
pub fn descriptor() -> String {
    let template = include_str!("../../../../infra-dcs/image/template.ovf");
    let values = [
        ("@NAME@", "node"),
        ("@FILE@", "node-vda.vhd"),
        ("@FILE_BYTES@", "1024"),
        ("@DISK_GIB@", "8"),
    ];
    values
        .iter()
        .fold(template.to_owned(), |text, (name, value)| {
            text.replace(name, value)
        })
}

/// Returns a dynamic VHD, which begins and ends with its footer.
pub fn vhd(capacity: u64) -> Vec<u8> {
    let mut footer = [0; 512];
    footer[..8].copy_from_slice(b"conectix");
    footer[48..56].copy_from_slice(&capacity.to_be_bytes());
    footer[63] = 3;
    footer.repeat(2)
}

/// A site with a directory that is both an NFS and a CIFS share.
pub struct Site {
    pub client: Client,
    pub share: tempfile::TempDir,
}

impl Site {
    pub async fn new() -> Self {
        let share = tempfile::tempdir().unwrap();
        let mut file = SiteFile::built_in().unwrap();
        file.shares = serde_json::from_value(json!([
            {"address": "nas:/images", "directory": share.path()},
            {
                "address": "//nas/images",
                "directory": share.path(),
                "user": "hosts",
                "password": PASSWORD,
            },
        ]))
        .unwrap();
        // A check connects to each host before it uploads.
        for host in &mut file.clusters[0].hosts {
            host.ip = "127.0.0.1".into();
        }
        let site = Self {
            client: Client::on(file).await,
            share,
        };
        site.publish(&descriptor(), &vhd(8 << 30));
        site
    }

    /// Writes a package with correct checksums.
    pub fn publish(&self, descriptor: &str, disk: &[u8]) {
        let lines =
            [("node.ovf", descriptor.as_bytes()), ("node-vda.vhd", disk)].map(|(name, content)| {
                self.write(name, content);
                format!(
                    "SHA256({name})= {}\n",
                    hex::encode(digest::digest(&digest::SHA256, content))
                )
            });
        self.write("node.mf", lines.concat().as_bytes());
    }

    fn write(&self, name: &str, content: &[u8]) {
        fs::write(self.share.path().join(name), content).unwrap();
    }

    pub fn secret(&self, password: &str) -> Secret {
        let simulator = self.client.simulator();
        let values = json!({
            "endpoint": format!("https://{}", simulator.address), "authUser": "basalt", "authKey": "Basalt@12345",
            "caBundle": fs::read_to_string(simulator.ca.as_ref().unwrap()).unwrap(),
            "imageShareUser": "hosts", "imageShareKey": password,
            // With a share for boot media, `check` connects to no hosts.
            "mediaShare": "nas:/media",
        });
        Secret::parse(&json!({"kind": "Secret", "stringData": values}).to_string()).unwrap()
    }

    async fn import_as(&self, password: &str, arguments: &[&str]) -> Result<Template, String> {
        let place = [
            "import",
            "--datastore=ds-san-1",
            "--port-group=dvs-kubernetes/pg-storage",
        ];
        let Arguments { options } = Arguments::parse_from(place.iter().chain(arguments));
        import::import(&options, &self.secret(password), &sessions(), |_| {}).await
    }

    pub async fn import(&self, arguments: &[&str]) -> Result<Template, String> {
        self.import_as(PASSWORD, arguments).await
    }

    /// Checks that an import fails with a cause and a cure, and leaves nothing.
    async fn refuses(&self, url: &str, code: &str, cure: &str) {
        let error = self.import(&[url]).await.unwrap_err();
        assert!(
            error.contains(url) && error.contains(code) && error.contains(cure),
            "{error}"
        );
        assert_eq!(self.names().await, ["basalt-node"], "{error}");
    }

    async fn names(&self) -> Vec<Value> {
        self.client.get("/vms").await["vms"]
            .as_array()
            .unwrap()
            .iter()
            .map(|vm| vm["name"].clone())
            .collect()
    }

    async fn vm(&self, urn: &str) -> Value {
        self.client
            .get(&format!("/vms/{}", urn.rsplit(':').next().unwrap()))
            .await
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn imports_template_with_hardware_of_descriptor() {
    let site = Site::new().await;
    let template = site.import(&[NFS, "--firmware=uefi"]).await.unwrap();
    assert_eq!(
        (
            template.name.as_str(),
            template.firmware.as_deref(),
            template.imported
        ),
        ("node", Some("UEFI"), true)
    );
    let vm = site.vm(&template.urn).await;
    for (pointer, expected) in [
        ("/isTemplate", json!(true)),
        ("/status", json!("stopped")),
        ("/vmConfig/properties/isAutoUpgrade", json!(false)),
        ("/vmConfig/cpu/quantity", json!(2)),
        ("/vmConfig/memory/quantityMB", json!(4096)),
        ("/vmConfig/disks/0/quantityGB", json!(8)),
        ("/vmConfig/disks/0/datastoreUrn", json!(DATASTORE)),
        ("/vmConfig/nics/0/portGroupName", json!("pg-storage")),
    ] {
        assert_eq!(vm.pointer(pointer), Some(&expected), "{pointer}");
    }
    let clone = format!("{}/action/clone", vm["uri"].as_str().unwrap());
    site.client
        .run(Method::POST, &clone, json!({"name": "clone"}))
        .await;
    site.client
        .control(Method::POST, "/state/save", json!({}))
        .await;
    let state: Value =
        serde_json::from_slice(&fs::read(site.client.data_dir().join("state.json")).unwrap())
            .unwrap();
    let clone = state["vms"]
        .as_object()
        .unwrap()
        .values()
        .find(|vm| vm["name"] == "clone")
        .unwrap();
    let disk = site.share.path().join("node-vda.vhd");
    assert_eq!(
        clone["hardware"],
        json!({"diskImage": disk, "firmware": "UEFI", "cdrom": true, "osVersion": 302})
    );

    site.client
        .control(Method::PATCH, "/policy", json!({"release": "r6"}))
        .await;
    let template = site.import(&[CIFS, "--name=other"]).await.unwrap();
    assert_eq!(
        (template.name.as_str(), template.firmware.as_deref()),
        ("other", Some("BIOS"))
    );
    site.client.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn warns_of_an_operating_system_without_hot_plug() {
    let site = Site::new().await;
    site.client
        .control(Method::PATCH, "/policy", json!({"reference810": true}))
        .await;
    assert_eq!(site.import(&[NFS]).await.unwrap().warning, None);
    for _ in 0..2 {
        let template = site
            .import(&[NFS, "--name=old", "--os-version=Other Linux(32 bit)"])
            .await
            .unwrap();
        assert!(
            template
                .warning
                .unwrap()
                .contains("does not attach or detach disks")
        );
    }
    site.client.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn repeated_import_creates_one_template() {
    let site = Site::new().await;
    let lost = json!({"path": "*/action/import", "times": 1, "fault": "dropAfter"});
    site.client.control(Method::POST, "/faults", lost).await;
    site.client
        .control(
            Method::POST,
            "/task-faults",
            json!({"task": "ImportTemplate", "stallAt": 50}),
        )
        .await;
    let error = site.import(&[NFS]).await.unwrap_err();
    assert!(error.contains("run this command again"), "{error}");

    let resume = async {
        // The command has found the task when it reads its progress.
        while !site
            .client
            .control(Method::GET, "/audit", Value::Null)
            .await
            .to_string()
            .contains("/tasks/77")
        {
            tokio::time::sleep(std::time::Duration::from_millis(20)).await;
        }
        site.client
            .control(Method::POST, "/tasks/resume", json!({}))
            .await;
    };
    let (first, ()) = tokio::join!(async { site.import(&[NFS]).await.unwrap() }, resume);
    let second = site.import(&[NFS]).await.unwrap();
    assert_eq!(
        (first.imported, second.imported, first.urn),
        (true, false, second.urn)
    );
    assert_eq!(site.names().await, ["basalt-node", "node"]);
    site.client.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn imports_through_the_other_protocol_once() {
    let site = Site::new().await;
    let arguments = ["other:/images/node.ovf", "--other-url", CIFS];
    for is_new in [true, false] {
        assert_eq!(site.import(&arguments).await.unwrap().imported, is_new);
    }
    assert_eq!(site.names().await, ["basalt-node", "node"]);
    site.client.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn replaces_what_a_failed_import_has_left() {
    let site = Site::new().await;
    let fault =
        json!({"task": "ImportTemplate", "times": 1, "fail": {"at": 50, "code": 10_300_148}});
    site.client
        .control(Method::POST, "/task-faults", fault)
        .await;
    let refusal = json!({
        "method": "DELETE",
        "times": 1,
        "fault": {"refuse": {"status": 400, "code": 10_300_101}},
    });
    site.client.control(Method::POST, "/faults", refusal).await;
    let error = site.import(&[NFS]).await.unwrap_err();
    assert!(
        error.contains("10300148") && error.contains("delete what remains"),
        "{error}"
    );
    assert!(site.import(&[NFS]).await.unwrap().imported);
    assert_eq!(site.names().await, ["basalt-node", "node"]);
    site.client.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn refuses_name_of_another_template() {
    let site = Site::new().await;
    site.import(&[NFS]).await.unwrap();
    for (arguments, expected) in [
        (
            [NFS, "--name=basalt-node"],
            "exists, and was not imported from nas:/images/node.ovf; set another --name",
        ),
        (
            [NFS, "--firmware=uefi"],
            "exists, and has the firmware BIOS; set another --name",
        ),
        (
            ["nas:/images/new/node.ovf", "--name=node"],
            "was not imported from",
        ),
    ] {
        let error = site.import(&arguments).await.unwrap_err();
        assert!(error.contains(expected), "{error}");
    }
    let error = site
        .import(&[NFS, "--name=new", "--os-version=Debian"])
        .await
        .unwrap_err();
    assert!(
        error.starts_with("--os-version: Debian does not exist; use one of: Other Linux"),
        "{error}"
    );
    assert_eq!(site.names().await, ["basalt-node", "node"]);
    site.client.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn names_cause_and_cure_of_bad_packages() {
    let site = Site::new().await;
    site.refuses("other:/images/node.ovf", "10300143", "Check the address")
        .await;
    site.refuses("nas:/images/missing.ovf", "10300924", "Check the path")
        .await;
    let error = site.import_as("canary-wrong", &[CIFS]).await.unwrap_err();
    assert!(
        error.contains("10800109") && error.contains("imageShareKey") && !error.contains("canary"),
        "{error}"
    );

    let disk = vhd(8 << 30);
    let qcow2 = [b"QFI\xfb".as_slice(), &[0; 1020]].concat();
    for (text, disk, code, cure) in [
        ("<Envelope".to_owned(), &disk, "10300233", "copy it again"),
        (
            descriptor().replace("ovf:fileRef=\"file1", "ovf:fileRef=\"file2"),
            &disk,
            "10300233",
            "File file2",
        ),
        (
            descriptor().replace("node-vda.vhd", "missing.vhd"),
            &disk,
            "10300924",
            "beside the descriptor",
        ),
        (descriptor(), &qcow2, "10300232", "VHD files"),
        (
            descriptor(),
            &disk[..512].to_vec(),
            "10300145",
            "of the same build",
        ),
        (descriptor(), &vhd(9 << 30), "10300145", "of the same build"),
    ] {
        site.publish(&text, disk);
        site.refuses(NFS, code, cure).await;
    }
    site.publish(&descriptor(), &disk);
    site.write("node-vda.vhd", &vhd(7 << 30));
    site.refuses(NFS, "10300815", "`.mf` file").await;
    site.client.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn reports_template_without_drive() {
    const PROBLEM: &str = "VM template node has no CD-ROM drive";
    let site = Site::new().await;
    site.publish(&descriptor().replace(">15<", ">5<"), &vhd(8 << 30));
    for _ in 0..2 {
        assert!(site.import(&[NFS]).await.unwrap_err().starts_with(PROBLEM));
    }
    let request = site.secret("").session;
    let found = check::findings(&sessions(), request.clone(), 0).await;
    let found: Vec<_> = found
        .iter()
        .filter(|finding| finding.subject == "VM templates")
        .collect();
    assert_eq!(
        (found[0].message.as_str(), found[1].severity),
        ("basalt-node", Severity::Warning)
    );
    assert!(found[1].message.starts_with(PROBLEM));

    let options = check::TrialOptions {
        template: Some("node".into()),
        ..Default::default()
    };
    let mut found = Vec::new();
    check::create::run(
        &dcs_adapter::service::Service::new(sessions()),
        request,
        &options,
        |one| found.push(one),
    )
    .await;
    assert!(
        found.len() == 1 && found[0].message.starts_with(PROBLEM),
        "{found:?}"
    );

    let template = site.client.get("/vms?name=node").await["vms"][1]["uri"]
        .as_str()
        .unwrap()
        .to_owned();
    let vm = site
        .client
        .run(
            Method::POST,
            &format!("{template}/action/clone"),
            json!({"name": "a"}),
        )
        .await;
    let attach = format!("{}/action/attachCdrom", vm["uri"].as_str().unwrap());
    assert_eq!(
        site.client
            .send(Method::POST, &attach, json!({"devicePath": CIFS}))
            .await["errorCode"],
        "10300437"
    );
    site.client.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn site_refuses_invalid_import_calls() {
    let site = Site::new().await;
    let valid = json!({
        "name": "a", "protocol": "nfs", "url": NFS, "location": "urn:sites:5A1C0D3E:clusters:17",
        "osOptions": {"osType": "Linux", "osVersion": 302},
        "vmConfig": {
            "cpu": {"quantity": 1}, "memory": {"quantityMB": 1024},
            "disks": [{"sequenceNum": 1, "quantityGB": 8, "datastoreUrn": DATASTORE}],
        },
    });
    for (pointer, value, code) in [
        ("/url", json!("nas:/images/a+b.ovf"), "10000001"),
        ("/url", json!("nas:/images/../node.ovf"), "10800109"),
        ("/url", json!("nas:/images/node-vda.vhd"), "10300232"),
        ("/protocol", Value::Null, "10000001"),
        ("/osOptions", Value::Null, "10000001"),
        ("/osOptions/osVersion", json!(202), "10000001"),
        ("/vmConfig", Value::Null, "10000001"),
        ("/vmConfig/disks/0/quantityGB", json!(7), "10300146"),
        ("/vmConfig/disks/0/datastoreUrn", Value::Null, "10300010"),
    ] {
        let mut body = valid.clone();
        *body.pointer_mut(pointer).unwrap() = value;
        assert_eq!(
            site.client
                .send(Method::POST, "/vms/action/import", body)
                .await["errorCode"],
            code,
            "{pointer}"
        );
    }
    let parsed = json!({"ovfDescriptor": descriptor()});
    let parsed = site
        .client
        .send(Method::POST, "/vms/action/parsedescriptor", parsed)
        .await;
    assert_eq!(
        parsed["fileItems"],
        json!([{"deviceId": "ovf:/disk/1", "path": "node-vda.vhd", "size": 1024}])
    );

    let vm = site
        .client
        .run(Method::POST, "/vms/action/import", valid)
        .await;
    let vm = site.vm(vm["urn"].as_str().unwrap()).await;
    assert_eq!(
        (&vm["isTemplate"], &vm["status"]),
        (&json!(false), &json!("running")),
        "the defaults start a VM"
    );
    site.client.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn imports_without_the_sites_reading_of_the_descriptor() {
    let site = Site::new().await;
    let hardware = async |arguments: &[&str]| {
        let template = site.import(arguments).await.unwrap();
        let vm = site.vm(&template.urn).await;
        [
            "/cpu",
            "/memory",
            "/disks/0/quantityGB",
            "/nics/0/portGroupName",
        ]
        .map(|pointer| vm["vmConfig"].pointer(pointer).unwrap().clone())
    };
    let expected = hardware(&[NFS]).await;
    for (name, fault) in [
        (
            "refused",
            json!({"refuse": {"status": 400, "code": 19_999_999}}),
        ),
        ("ignored", json!("ignore")),
    ] {
        let rule = json!({"path": "*/parsedescriptor", "times": 1, "fault": fault});
        site.client.control(Method::POST, "/faults", rule).await;
        assert_eq!(
            hardware(&[NFS, "--disk-size=8", "--name", name]).await,
            expected
        );
    }
    site.client.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn names_the_raw_disk_if_the_site_does_not_take_the_package() {
    let site = Site::new().await;
    for (fault, cause) in [
        (
            json!({"refuse": {"status": 400, "code": 19_999_999}}),
            "19999999",
        ),
        (
            json!({"task": {"fail": {"at": 50, "code": 19_999_999}}}),
            "19999999",
        ),
        (json!("ignore"), "shows no VM template"),
        (json!({"task": {"noEffect": true}}), "has no disk"),
    ] {
        let rule = json!({"path": "*/import", "fault": fault});
        site.client.control(Method::POST, "/faults", rule).await;
        site.refuses(NFS, cause, "raw disk").await;
        site.client
            .control(Method::DELETE, "/faults", Value::Null)
            .await;
    }
    site.client.end().await;
}
