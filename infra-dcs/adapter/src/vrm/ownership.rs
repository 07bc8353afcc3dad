//! The check of the owner, which precedes every change at a site.
//!
//! A URN or path in a request is a claim: a user can write any into an object in Kubernetes. Only
//! the mark at the site is a proof. Requests that change the site can only be sent through a
//! [`Permit`], and only a [`Check`] returns one.
//!
//! The UID and the management cluster in a mark are not compared, because a move and a restore
//! change them. Every request without an owner is accepted. So are objects without a mark, except
//! for the volumes of pods.

use dcs_proto::{
    MachineError,
    error::{FOREIGN_MACHINE, FOREIGN_MEDIUM, FOREIGN_VOLUME, Reason},
    owner::OwnerKind,
    v1::Owner,
};
use reqwest::Method;
use serde::de::DeserializeOwned;
use serde_json::Value;

use super::{Vrm, marks, path_of, wire};
use crate::new_machines::NewMachines;

/// Proof that the caller may change an object.
pub struct Permit<'a, T> {
    vrm: &'a Vrm,
    object: T,
}

impl<T> Permit<'_, T> {
    /// Returns the object that was checked.
    pub fn object(&self) -> &T {
        &self.object
    }

    /// Sends a request that changes the object.
    pub async fn send<R: DeserializeOwned>(
        &self,
        method: Method,
        path: &str,
        query: &[(&str, &str)],
        body: Option<&Value>,
    ) -> Result<R, MachineError> {
        self.vrm.send(method, path, query, body).await
    }
}

/// A VM that was checked. It is only read if the check needs that.
pub struct Machine {
    /// Path of the VM.
    pub path: String,
}

impl Permit<'_, Machine> {
    /// Starts an action of the VM, such as `start`.
    pub async fn act(
        &self,
        action: &str,
        body: Option<&Value>,
    ) -> Result<wire::TaskResponse, MachineError> {
        self.send(
            Method::POST,
            &format!("{}/action/{action}", self.object.path),
            &[],
            body,
        )
        .await
    }
}

/// A boot medium that was checked.
pub struct Medium {
    /// Name of the file, without its datastore or share.
    pub name: String,
}

/// A VM in an exclusion rule.
pub struct RuleMember {
    /// URN of the VM.
    pub urn: String,
    /// Name of the VM.
    pub name: String,
}

/// An exclusion rule that was checked.
pub struct Rule {
    /// Path of its compute cluster.
    pub path: String,
    /// The VMs that it is to have.
    pub members: Vec<RuleMember>,
}

/// An object that does not exist yet.
pub struct New;

/// What a call does with a VM.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Access {
    Read,
    Change,
}

/// Checks objects for the owner of one request.
#[derive(Clone, Copy)]
pub struct Check<'a> {
    vrm: &'a Vrm,
    site_path: &'a str,
    new_machines: &'a NewMachines,
    owner: Option<&'a Owner>,
}

impl<'a> Check<'a> {
    /// Creates the check for an owner at a site.
    pub fn new(
        vrm: &'a Vrm,
        site_path: &'a str,
        new_machines: &'a NewMachines,
        owner: Option<&'a Owner>,
    ) -> Self {
        Self {
            vrm,
            site_path,
            new_machines,
            owner,
        }
    }

    fn permit<T>(self, object: T) -> Permit<'a, T> {
        Permit {
            vrm: self.vrm,
            object,
        }
    }

    /// Returns the path of an object. A URN of another kind is refused: the mark of a VM that is
    /// read as a volume would not be seen.
    fn path(self, kind: &str, urn: &str) -> Result<String, MachineError> {
        let is_id = |id: &str| {
            !id.is_empty()
                && id
                    .chars()
                    .all(|next| next.is_ascii_alphanumeric() || "-_".contains(next))
        };
        match urn.split(':').collect::<Vec<_>>()[..] {
            _ if self.owner.is_none() => path_of(urn),
            ["urn", "sites", site, found, id] if found == kind && is_id(site) && is_id(id) => {
                path_of(urn)
            }
            _ => Err(MachineError::new(
                Reason::Invalid,
                format!("{urn:?} is not a URN like urn:sites:<site>:{kind}:<ID>"),
            )),
        }
    }

    /// Permits the creation of an object from nothing.
    pub fn creation(self) -> Permit<'a, New> {
        self.permit(New)
    }

    /// Permits a clone. It copies the content of its source, which must therefore be a VM template.
    pub fn clone_of(self, source: &wire::Vm) -> Result<Permit<'a, New>, MachineError> {
        if self.owner.is_some() && source.is_template != Some(true) {
            let message = format!("{} is not a VM template, so it is not cloned", source.urn);
            return Err(MachineError::new(Reason::NotFound, message));
        }
        Ok(self.permit(New))
    }

    /// Checks that the caller may use a VM that was read, without changing it.
    pub fn readable(self, vm: &wire::Vm) -> Result<(), MachineError> {
        self.judge(vm, Access::Read)
    }

    /// Checks that the caller may read the content of a VM, and returns its path.
    pub async fn content_of_vm(self, urn: &str) -> Result<String, MachineError> {
        let path = self.path("vms", urn)?;
        if self.owner.is_some() {
            self.readable(&self.vrm.get(&path, &[]).await?)?;
        }
        Ok(path)
    }

    /// Permits changes of a VM.
    pub async fn vm(self, urn: &str) -> Result<Permit<'a, Machine>, MachineError> {
        if self.owner.is_none() {
            return Ok(self.permit(Machine {
                path: self.path("vms", urn)?,
            }));
        }
        let (permit, _) = self.read_vm(urn, &[]).await?;
        Ok(permit)
    }

    /// Like [`Check::vm`], for the calls that prepare a new VM. One that the session has just
    /// created is not read.
    pub async fn new_vm(self, urn: &str) -> Result<Permit<'a, Machine>, MachineError> {
        let path = self.path("vms", urn)?;
        match self.owner.zip(self.new_machines.owner(&path)) {
            Some((owner, mark)) if may_use_vm(owner, &mark) => Ok(self.permit(Machine { path })),
            _ => self.vm(urn).await,
        }
    }

    /// Like [`Check::vm`], and returns the VM.
    pub async fn read_vm(
        self,
        urn: &str,
        query: &[(&str, &str)],
    ) -> Result<(Permit<'a, Machine>, wire::Vm), MachineError> {
        let path = self.path("vms", urn)?;
        let vm = self.vrm.get(&path, query).await?;
        self.judge(&vm, Access::Change)?;
        Ok((self.permit(Machine { path }), vm))
    }

    /// Permits a new mark on a VM of the same resource or, with `take_over`, on one without a mark.
    /// Returns the VM.
    pub async fn vm_to_mark(
        self,
        urn: &str,
        take_over: bool,
    ) -> Result<(Permit<'a, Machine>, wire::Vm), MachineError> {
        let path = self.path("vms", urn)?;
        let vm: wire::Vm = self.vrm.get(&path, &[]).await?;
        let resource = self
            .owner
            .map(|owner| owner.resource.as_str())
            .unwrap_or_default();
        match marks::owner_of_vm(&vm) {
            Some(mark) if mark.resource == resource => {}
            Some(mark) => return Err(foreign_vm(&vm, &mark, resource)),
            None if take_over && !resource.is_empty() && vm.is_template != Some(true) => {}
            None => {
                return Err(MachineError::new(
                    Reason::Conflict,
                    format!("{} does not belong to {resource}", vm.name),
                ));
            }
        }
        Ok((self.permit(Machine { path }), vm))
    }

    fn judge(self, vm: &wire::Vm, access: Access) -> Result<(), MachineError> {
        let (Some(owner), Some(mark)) = (self.owner, marks::owner_of_vm(vm)) else {
            return self.unmarked(FOREIGN_MACHINE, &vm.name);
        };
        if !may_use_vm(owner, &mark) {
            return Err(foreign_vm(vm, &mark, &owner.resource));
        }
        if access == Access::Change {
            check_rival(vm, &mark)
        } else {
            Ok(())
        }
    }

    fn is_for_pods(self) -> bool {
        matches!(
            self.owner.map(Owner::kind),
            Some(OwnerKind::PodVolumes { .. })
        )
    }

    /// Judges an object without a mark. Requests for pods come from a workload cluster, so they
    /// take nothing over.
    fn unmarked(self, kind: &str, name: &str) -> Result<(), MachineError> {
        if self.is_for_pods() {
            let message = format!("{name} has no mark, which volumes for pods need");
            return Err(MachineError::new(Reason::Conflict, message).about(kind, name));
        }
        Ok(())
    }

    /// Checks that a volume that was read has no mark of another resource.
    pub fn usable(self, volume: &wire::Volume) -> Result<(), MachineError> {
        match self.owner.zip(marks::of_volume(volume)) {
            Some((owner, mark)) if mark.resource != owner.resource => {
                let message = format!(
                    "volume {} belongs to {}, not to {}",
                    volume.name, mark.resource, owner.resource
                );
                Err(MachineError::new(Reason::Conflict, message)
                    .about(FOREIGN_VOLUME, &volume.name))
            }
            Some(_) => Ok(()),
            None => self.unmarked(FOREIGN_VOLUME, &volume.name),
        }
    }

    /// Permits changes of a volume.
    pub async fn volume(self, urn: &str) -> Result<Permit<'a, wire::Volume>, MachineError> {
        let volume = self.vrm.get(&self.path("volumes", urn)?, &[]).await?;
        self.usable(&volume)?;
        Ok(self.permit(volume))
    }

    /// Permits the attachment of a volume to a VM.
    pub async fn attachment(
        self,
        vm: &str,
        volume: &str,
    ) -> Result<Permit<'a, Machine>, MachineError> {
        if !self.is_for_pods() {
            return self.vm_with_volume(vm, volume).await;
        }
        self.volume(volume).await?;
        let (permit, found) = self.read_vm(vm, &[]).await?;
        // The deletion of a stopped VM may have begun, and would take the volume with it.
        if found.status != "running" {
            let message = format!("VM {} is {}, not running", found.name, found.status);
            return Err(MachineError::new(Reason::Busy, message));
        }
        Ok(permit)
    }

    async fn vm_with_volume(
        self,
        vm: &str,
        volume: &str,
    ) -> Result<Permit<'a, Machine>, MachineError> {
        let permit = self.new_vm(vm).await?;
        if self.owner.is_some() {
            self.volume(volume).await?;
        }
        Ok(permit)
    }

    /// Permits the expansion of a disk of a VM. The site refuses a volume that the VM does not
    /// have, and a machine expands only the disks of its clone, so these are not read.
    pub async fn expansion(
        self,
        vm: &str,
        volume: &str,
    ) -> Result<Permit<'a, Machine>, MachineError> {
        let created_for = self.new_machines.owner(&self.path("vms", vm)?);
        if self.owner.is_some() && self.owner == created_for.as_ref() {
            return self.new_vm(vm).await;
        }
        self.vm_with_volume(vm, volume).await
    }

    /// Permits the detachment of a volume. A VM would otherwise be deleted with it, so its owner
    /// may detach any. For a disk of a pool, a VM without a mark proves nothing, and the volume
    /// decides.
    pub async fn detachment(
        self,
        vm: &str,
        volume: &str,
    ) -> Result<Permit<'a, Machine>, MachineError> {
        if !self.owner.is_some_and(is_disk) {
            return self.vm(vm).await;
        }
        let (permit, found) = self.read_vm(vm, &[]).await?;
        if self.is_for_pods() || marks::owner_of_vm(&found).is_none() {
            self.volume(volume).await?;
        }
        Ok(permit)
    }

    /// Permits changes of the file that the caller stores under a name. Each namespace has its own
    /// file names.
    pub fn own_medium(self, name: &str) -> Result<Permit<'a, Medium>, MachineError> {
        if !is_file_name(name) {
            return Err(MachineError::new(
                Reason::Invalid,
                format!("file_name: {name:?} is not a file name"),
            ));
        }
        let name = match self.owner.and_then(namespace) {
            Some(namespace) => marks::file_name(namespace, name),
            None => name.to_owned(),
        };
        Ok(self.permit(Medium { name }))
    }

    /// Permits the use of an existing boot medium.
    pub async fn medium(self, name: &str) -> Result<Permit<'a, Medium>, MachineError> {
        let resource = self.owner.and_then(|owner| owner.resource.split_once('/'));
        let is_own = match (resource, marks::of_file(name).namespace) {
            (None, _) => true,
            _ if !is_file_name(name) => false,
            (Some((namespace, _)), Some(marked)) => marked == namespace,
            (Some((_, machine)), None) => self.is_own_unmarked_medium(machine, name).await?,
        };
        if !is_own {
            let resource = self
                .owner
                .map(|owner| owner.resource.as_str())
                .unwrap_or_default();
            let message = format!("boot medium {name} does not belong to {resource}");
            return Err(MachineError::new(Reason::Conflict, message).about(FOREIGN_MEDIUM, name));
        }
        Ok(self.permit(Medium {
            name: name.to_owned(),
        }))
    }

    /// Judges a file of an earlier release. It has the name of its machine, and the VM of its
    /// attempt has the mark.
    async fn is_own_unmarked_medium(self, machine: &str, name: &str) -> Result<bool, MachineError> {
        let Some(marks::MediumName { attempt, .. }) =
            marks::of_medium(name).filter(|medium| medium.machine == machine)
        else {
            return Ok(false);
        };
        let path = format!("{}/vms", self.site_path);
        let vms: Vec<wire::Vm> = self
            .vrm
            .list(&path, &[("description", attempt)], "vms")
            .await?;
        let is_of_attempt =
            |vm: &&wire::Vm| marks::of_vm(vm).is_some_and(|mark| mark.attempt.starts_with(attempt));
        Ok(vms
            .iter()
            .filter(is_of_attempt)
            .all(|vm| self.readable(vm).is_ok()))
    }

    /// Checks that the caller may read a rule with these VMs.
    pub async fn content_of_rule(self, members: &[String]) -> Result<(), MachineError> {
        self.judge_rule(members, Access::Read).await
    }

    /// Permits a change of the rule that has the VMs `present`, so that it has those of `desired`.
    pub async fn rule(
        self,
        compute_cluster: &str,
        present: &[String],
        desired: &[String],
    ) -> Result<Permit<'a, Rule>, MachineError> {
        let path = self.path("clusters", compute_cluster)?;
        let mut members = Vec::new();
        let mut is_own = false;
        for urn in desired {
            let vm: wire::Vm = self.vrm.get(&self.path("vms", urn)?, &[]).await?;
            if let Some((owner, mark)) = self.owner.zip(marks::owner_of_vm(&vm)) {
                if namespace(&mark) != namespace(owner) {
                    return Err(foreign_vm(&vm, &mark, &owner.cluster));
                }
                check_rival(&vm, &mark)?;
                is_own |= present.contains(urn);
            }
            members.push(RuleMember {
                urn: urn.clone(),
                name: vm.name,
            });
        }
        if !is_own {
            self.judge_rule(present, Access::Change).await?;
        }
        Ok(self.permit(Rule { path, members }))
    }

    /// A rule has no mark. It is foreign if it has a VM of another namespace, and none of the
    /// caller's: an administrator may add any VM to it. Clusters are not compared, because released
    /// controllers send the name of the `DCSCluster`.
    async fn judge_rule(self, members: &[String], access: Access) -> Result<(), MachineError> {
        let Some(owner) = self.owner else {
            return Ok(());
        };
        let is_own = |mark: &Owner| namespace(mark) == namespace(owner);
        let mut created = members
            .iter()
            .filter_map(|urn| self.new_machines.owner(&path_of(urn).ok()?));
        if access == Access::Read && created.any(|mark| is_own(&mark)) {
            return Ok(());
        }
        let mut verdict = Ok(());
        for urn in members {
            let vm: wire::Vm = match self.vrm.get(&path_of(urn)?, &[]).await {
                Err(error) if error.reason == Reason::NotFound => continue,
                read => read?,
            };
            match marks::owner_of_vm(&vm) {
                Some(mark) if is_own(&mark) && access == Access::Change => {
                    return check_rival(&vm, &mark);
                }
                Some(mark) if is_own(&mark) => return Ok(()),
                Some(mark) => verdict = Err(foreign_vm(&vm, &mark, &owner.cluster)),
                None => {}
            }
        }
        verdict
    }
}

/// Whether an owner may use the VM with a mark. A volume may use the VMs of its cluster.
fn may_use_vm(owner: &Owner, mark: &Owner) -> bool {
    if !is_disk(owner) {
        return mark.resource == owner.resource;
    }
    // Released controllers send the cluster of a disk without its namespace.
    let cluster_name = |owner: &Owner| {
        owner
            .cluster
            .rsplit('/')
            .next()
            .unwrap_or_default()
            .to_owned()
    };
    namespace(mark) == namespace(owner) && cluster_name(mark) == cluster_name(owner)
}

fn is_disk(owner: &Owner) -> bool {
    owner.kind() != OwnerKind::Object
}

/// Returns the namespace of an owner. The commands of the adapter have none.
fn namespace(owner: &Owner) -> Option<&str> {
    owner
        .resource
        .split_once('/')
        .map(|(namespace, _)| namespace)
}

fn is_file_name(name: &str) -> bool {
    !name.is_empty() && !name.contains(['/', '@', '\\'])
}

fn foreign_vm(vm: &wire::Vm, mark: &Owner, caller: &str) -> MachineError {
    let message = format!(
        "VM {} belongs to {}, not to {caller}",
        vm.name, mark.resource
    );
    MachineError::new(Reason::Conflict, message).about(FOREIGN_MACHINE, &vm.name)
}

/// Refuses changes of a VM that two management clusters hold.
fn check_rival(vm: &wire::Vm, mark: &Owner) -> Result<(), MachineError> {
    if mark.rival_management_cluster.is_empty() {
        return Ok(());
    }
    let message = format!(
        "the management clusters {} and {} both hold VM {}; it is not changed until one of them \
         is chosen",
        mark.management_cluster, mark.rival_management_cluster, vm.name
    );
    Err(MachineError::new(Reason::Conflict, message))
}
