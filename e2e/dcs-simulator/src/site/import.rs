//! Import of VMs and VM templates from OVF packages on shares.

use std::path::{self, PathBuf};

use serde::Deserialize;

use super::{
    Entity, Hardware, Result, Site, Vm,
    clone::{ConfigRequest, check_sizes, check_texts},
    codes,
    ovf::Descriptor,
    shares,
    tasks::{Accepted, Work},
};

/// Operating systems of guests: list in the response, ID and name.
pub const OS_VERSIONS: [(&str, u64, &str); 4] = [
    ("linux", 301, "Other Linux(32 bit)"),
    ("linux", 302, "Other Linux(64 bit)"),
    ("linux", 1202, "CentOS 7.6 64bit"),
    ("windows", 202, "Other Windows(64 bit)"),
];

/// ID of the operating system with which this site neither attaches nor detaches the disks of
/// running VMs.
const WITHOUT_HOT_PLUG: u64 = 301;

/// Location of a descriptor, in the bodies of both calls.
#[derive(Clone, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Source {
    protocol: Option<String>,
    url: String,
    username: Option<String>,
    password: Option<String>,
}

/// Body of the import call.
#[derive(Clone, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ImportRequest {
    #[serde(flatten)]
    source: Source,
    name: Option<String>,
    description: Option<String>,
    location: String,
    is_template: Option<bool>,
    auto_boot: Option<bool>,
    vm_config: ConfigRequest,
    os_options: OsOptions,
}

#[derive(Clone, Deserialize)]
#[serde(rename_all = "camelCase")]
struct OsOptions {
    os_type: String,
    os_version: u64,
}

impl Site {
    /// Returns whether disks can be attached to and detached from running VMs with an operating
    /// system.
    pub fn hot_plug(&self, os_version: Option<u64>) -> (bool, bool) {
        let is_able = os_version != Some(WITHOUT_HOT_PLUG);
        (
            is_able && self.policy.disk_hot_plug,
            is_able && self.policy.disk_hot_unplug,
        )
    }

    /// Returns the file of a descriptor on a share.
    pub fn descriptor_file(&self, source: &Source) -> Result<PathBuf> {
        let Source {
            protocol,
            url,
            username,
            password,
        } = source.clone();
        let (is_cifs, path) = match protocol
            .as_deref()
            .unwrap_or("cifs")
            .to_ascii_lowercase()
            .as_str()
        {
            "cifs" => (true, url.strip_prefix("//")),
            "nfs" => (false, url.split_once(":/").map(|(_, path)| path)),
            _ => {
                return Err(
                    codes::BAD_PARAMETER.because("protocol: the simulator supports cifs and nfs")
                );
            }
        };
        if url.len() > 256 || !path.is_some_and(shares::is_plain) {
            return Err(codes::BAD_PARAMETER.because(format!("url {url:?}")));
        }
        let has_length = |text: &Option<String>, min| {
            text.as_ref()
                .is_none_or(|text| (min..=128).contains(&text.len()))
        };
        if !has_length(&username, 1) || !has_length(&password, 0) {
            return Err(codes::BAD_PARAMETER
                .because("username must have 1…128 characters, password at most 128"));
        }
        match self.file_on_share(
            &url,
            is_cifs,
            &(username.unwrap_or_default(), password.unwrap_or_default()),
        ) {
            Err(error) if error.code == codes::CD_SHARE_UNREACHABLE => {
                codes::SHARE_UNREACHABLE.refuse()
            }
            found => path::absolute(found?).map_err(|error| codes::NO_TEMPLATE_FILE.because(error)),
        }
    }

    /// Creates a VM or VM template from a descriptor. It exists immediately, in state `creating`.
    /// Its task reads the disks.
    pub fn import(&mut self, now: u64, user: &str, request: ImportRequest) -> Result<Accepted> {
        let ImportRequest {
            source,
            name,
            description,
            location,
            vm_config: config,
            os_options,
            ..
        } = request;
        let file = self.descriptor_file(&source)?;
        let descriptor = Descriptor::read(&file)?;
        let name = name.unwrap_or_default();
        check_texts(Some(&name), description.as_deref(), None)?;
        let is_known = |(list, id, _): &(&str, u64, &str)| {
            os_options.os_type.eq_ignore_ascii_case(list) && os_options.os_version == *id
        };
        if !OS_VERSIONS.iter().any(is_known) {
            return Err(codes::BAD_PARAMETER
                .because("osOptions: the site does not have this operating system"));
        }
        let blank = Vm::default();
        let (cluster, _) = self.clone_location(Some(&location), &blank, false)?;
        let cpus = config.cpu.map_or(0, |cpu| cpu.quantity);
        let memory_mb = config.memory.map_or(0, |memory| memory.quantity_mb);
        check_sizes(cpus, memory_mb)?;
        let disks = self.plan_disks(&blank, Some(&config.disks.unwrap_or_default()))?;
        if disks.len() != descriptor.disks.len() {
            return Err(codes::IMAGE_DIFFERS.because(format!(
                "the descriptor has {} disks",
                descriptor.disks.len()
            )));
        }
        if disks
            .iter()
            .zip(&descriptor.disks)
            .any(|((volume, _), disk)| volume.size_gb < disk.capacity_gb)
        {
            return codes::DISK_SIZE.refuse();
        }
        self.check_space(cluster, &disks)?;
        let nics = self.plan_nics(&blank, config.nics.as_deref())?;

        let is_template = request.is_template == Some(true);
        let vm = Vm {
            uuid: self.new_uuid(),
            name: name.clone(),
            description: description.unwrap_or_default(),
            is_template,
            image: name.clone(),
            hardware: Hardware {
                disk_image: descriptor
                    .disks
                    .first()
                    .map(|disk| file.with_file_name(&disk.file)),
                firmware: config.properties.boot_firmware.unwrap_or_default(),
                cdrom: descriptor.cdrom,
                os_version: Some(os_options.os_version),
            },
            keeps_tools: config.properties.is_auto_upgrade == Some(false),
            cluster,
            cpus,
            memory_mb,
            nics,
            created: now,
            ..blank
        };
        let vm = self.add_with_devices(vm, disks);
        let boot = request.auto_boot.unwrap_or(true) && !is_template;
        Ok(self.accept(
            now,
            user,
            Work::Import {
                vm,
                descriptor: file,
                boot,
                is_template,
            },
            Entity::Vm(vm),
            name,
        ))
    }

    /// Handles the result of [`super::Effect::VerifyPackage`]. A failed import leaves a VM without
    /// disks.
    pub fn package_verified(&mut self, now: u64, task: u64, result: Result<()>) {
        let work = self
            .tasks
            .get(&task)
            .filter(|task| !task.status.is_final())
            .map(|task| task.work.clone());
        let Some(Work::Import { vm, boot, .. }) = work else {
            return;
        };
        match result {
            Ok(()) => self.deployed(now, task, vm, boot),
            Err(error) => self.fail_task(now, task, error.code, false),
        }
    }
}
