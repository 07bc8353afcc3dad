//! Everything that can be checked before the site changes. All problems are reported at once.

use std::{net::Ipv4Addr, time::Duration};

use anyhow::{Context, Result, bail, ensure};
use futures::{StreamExt, future::select_ok, stream};
use kubectl_basalt::{
    access::push::{RegistryOperation, Trust},
    class,
    doctor::sites::{Severity, SiteCheck},
    inventory::Inventory,
    plan::Blocker,
    spelling,
};
use serde::Deserialize;
use serde_json::json;
use tokio::{net::TcpStream, time::timeout};

use crate::{
    adapter::{self, Adapter},
    folder::{self, CLUSTER_FILE, SITE_FILE},
    installation::Installation,
    kubernetes::Kubernetes,
    logins::{Login, Logins},
    ownership::Evidence,
    registry::Registry,
    session::Session,
    share,
    state::{Phase, TestVm},
    store::Store,
    vms::{Item, Listing},
};

/// Space for etcd and the logs.
const FOLDER_BYTES: u64 = 1 << 30;
/// SSH, the API server and the kubelet.
const PROBED_PORTS: [u16; 3] = [22, 6443, 10250];
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
const CONCURRENT_PROBES: usize = 64;

/// Findings of the adapter that do not apply yet: an empty site has no VM template, and the share
/// of this computer has its own check.
const PREMATURE: [&str; 2] = ["VM templates", "boot media"];

pub struct Checks<'a> {
    installation: &'a Installation,
    problems: Vec<String>,
    inventory: Inventory,
}

impl<'a> Checks<'a> {
    /// Checks what bringing a bundle to the site needs.
    pub async fn of_import(session: &mut Session<'a>, logins: &Logins) -> Result<Self> {
        let installation = session.installation;
        // Nothing else can be checked with damaged programs.
        installation.bundle.verify()?;
        let mut checks = Self {
            installation,
            problems: Vec::new(),
            inventory: Inventory::default(),
        };
        let share = share::check(
            &installation.settings.share.directory,
            &installation.bundle.node_image_files(),
        );
        for doubt in checks.note("share", share).unwrap_or_default() {
            installation.screen.detail(&format!("warning: {doubt}"));
        }
        checks
            .registry(logins.push.as_ref(), RegistryOperation::Push)
            .await;
        let adapter = Adapter::new(installation, &logins.site);
        let site = checks.site(&adapter).await;
        if checks.note("site", site).is_some() {
            session.accepted = Some(adapter);
        }
        Ok(checks)
    }

    /// Adds what the nodes and the backups need.
    pub async fn add_settings(&mut self, logins: &Logins, store: &Store<'_>) {
        let cluster = &self.installation.cluster;
        self.note("backups", store.check().await);
        self.registry(logins.pull.as_ref(), RegistryOperation::Pull)
            .await;
        if logins.pull.is_some() != cluster.registry_login_secret().is_some() {
            self.problems.push(format!(
                "registry: set both pullUser in {SITE_FILE} and \
                loginSecret in {CLUSTER_FILE}, or neither"
            ));
        }
    }

    /// Adds what creating the cluster needs. Only the temporary cluster can validate its file.
    pub async fn add_cluster(
        &mut self,
        session: &mut Session<'a>,
        logins: &Logins,
        store: &Store<'_>,
    ) {
        let Installation {
            folder, cluster, ..
        } = self.installation;
        self.note("folder", share::check_space(&folder.private, FOLDER_BYTES));
        if cluster.identity().is_some() {
            self.problems.push(format!(
                "{CLUSTER_FILE}: remove the variable identity until the cluster exists"
            ));
        }
        if let (Phase::Preparing, Some(adapter)) = (session.state.phase, &session.accepted) {
            self.note("site", ensure_no_vms(adapter, store).await);
        }
        if session.state.phase == Phase::Preparing
            && !matches!(session.state.test_vm, TestVm::MayExist(_))
        {
            self.addresses().await;
        }
        self.installation
            .screen
            .detail("starting the temporary management cluster");
        if let Some(temporary) = self.note(
            "temporary management cluster",
            session.active_temporary().await,
        ) {
            let planned = self.plan(&temporary, logins).await;
            for blocker in self.note(CLUSTER_FILE, planned).unwrap_or_default() {
                self.problems
                    .push(format!("{CLUSTER_FILE}: {}", blocker.message));
            }
        }
    }

    /// Returns what the site has, or all problems.
    pub fn finish(self) -> Result<Inventory> {
        ensure!(
            self.problems.is_empty(),
            "correct the following:\n  - {}",
            self.problems.join("\n  - ")
        );
        Ok(self.inventory)
    }

    fn note<T>(&mut self, subject: &str, result: Result<T>) -> Option<T> {
        result
            .map_err(|error| self.problems.push(format!("{subject}: {error:#}")))
            .ok()
    }

    async fn registry(&mut self, login: Option<&Login>, operation: RegistryOperation) {
        let installation = self.installation;
        let (verb, field) = match operation {
            RegistryOperation::Push => ("push to", "pushUser"),
            RegistryOperation::Pull => ("pull from", "pullUser"),
        };
        let checked = async { Registry::new(installation, login)?.check(operation).await };
        let subject = format!(
            "cannot {verb} {} (check the variable registry in {CLUSTER_FILE}, {field} in \
             {SITE_FILE}, the password, and that the project exists)",
            installation.cluster.registry
        );
        if self.note(&subject, checked.await).is_some() && operation == RegistryOperation::Pull {
            let as_node = async {
                Registry::trusting(Trust::Public, installation, login)?
                    .check(operation)
                    .await
            };
            if as_node.await.is_err() {
                installation.screen.detail(&format!(
                    "warning: only this computer trusts the registry's CA. Unless your node image \
                     has it,\nnodes cannot pull: add it as registry.ca in {CLUSTER_FILE}."
                ));
            }
        }
    }

    /// Fails if the site cannot be read. A refused password costs one login.
    async fn site(&mut self, adapter: &Adapter<'_>) -> Result<()> {
        self.inventory = adapter
            .examine("inventory")
            .await
            .with_context(|| format!("check the password, and site in {SITE_FILE}"))?;
        let check: SiteCheck = adapter.examine("check").await?;
        for finding in check
            .findings
            .iter()
            .filter(|finding| !PREMATURE.contains(&finding.subject.as_str()))
        {
            let text = format!("{}: {}", finding.subject, finding.message);
            match finding.severity {
                Severity::Ok => {}
                Severity::Warning => self.installation.screen.detail(&format!("warning: {text}")),
                Severity::Problem => self.problems.push(text),
            }
        }
        let template = &self.installation.settings.vm_template;
        for (field, name, listed) in [
            (
                "computeCluster",
                &template.compute_cluster,
                &self.inventory.compute_clusters,
            ),
            ("datastore", &template.datastore, &self.inventory.datastores),
        ] {
            if let Some(listed) = listed
                && !listed.contains(name)
            {
                let advice = spelling::advice(name, listed.iter().map(String::as_str));
                self.problems.push(format!(
                    "{SITE_FILE}: vmTemplate.{field}: the site lacks {name}; {advice}"
                ));
            }
        }
        Ok(())
    }

    /// A refused connection proves nothing, because a firewall may refuse for an unused address.
    async fn addresses(&mut self) {
        let probe = async |address: Ipv4Addr| {
            let connections =
                PROBED_PORTS.map(|port| Box::pin(TcpStream::connect((address, port))));
            let (connection, _) = timeout(PROBE_TIMEOUT, select_ok(connections))
                .await
                .ok()?
                .ok()?;
            connection.peer_addr().ok()
        };
        let answers: Vec<_> = stream::iter(self.installation.cluster.addresses())
            .map(probe)
            .buffered(CONCURRENT_PROBES)
            .collect()
            .await;
        for used in answers.into_iter().flatten() {
            self.problems.push(format!(
                "{CLUSTER_FILE}: a host answers at {used}; use another address"
            ));
        }
    }

    /// Returns the Secrets that `up` will write. A mistyped password must not reach the provider.
    fn secrets(&self, logins: &Logins) -> String {
        let cluster = &self.installation.cluster;
        let of_site = Adapter::new(self.installation, &logins.site).secret;
        let pull = logins.pull.as_ref().zip(cluster.registry_login_secret());
        let of_registry = pull.map(|(login, name)| login.registry_secret(name));
        let mut secrets = vec![of_site];
        secrets.extend(of_registry);
        for secret in &mut secrets {
            secret.metadata.namespace = Some(cluster.namespace.clone());
        }
        json!({"items": secrets}).to_string()
    }

    /// Returns what `kubectl basalt plan` finds if the site has the node image.
    async fn plan(&self, temporary: &Kubernetes<'_>, logins: &Logins) -> Result<Vec<Blocker>> {
        #[derive(Deserialize)]
        struct Plan {
            blockers: Vec<Blocker>,
            warnings: Vec<String>,
        }

        let Installation { bundle, folder, .. } = self.installation;
        apply_class(temporary).await?;
        let mut plan = temporary.command("kubectl-basalt");
        plan.args(["plan", "--output=json", "--filename", CLUSTER_FILE]);
        let mut inventory = self.inventory.clone();
        if let Some(templates) = &mut inventory.vm_templates {
            templates.push(bundle.index.node_image.clone());
            let file = folder.temporary().join("inventory.json");
            folder::replace(&file, serde_json::to_vec(&inventory)?)?;
            plan.arg("--inventory").arg(file);
        }
        let secrets = self.secrets(logins);
        let plan: Plan = adapter::json(plan.arg("--filename=-"), secrets.as_bytes()).await?;
        for warning in plan.warnings {
            self.installation
                .screen
                .detail(&format!("warning: {warning}"));
        }
        Ok(plan.blockers)
    }
}

/// A cluster whose VMs are off answers at none of its addresses.
async fn ensure_no_vms(adapter: &Adapter<'_>, store: &Store<'_>) -> Result<()> {
    let file = &adapter.installation.cluster;
    let key = file.key();
    let listing = Listing::read(adapter).await?;
    let has_name = |vm: &&Item| {
        file.address_of_vm(&vm.name).is_some()
            && vm.mark.as_ref().is_some_and(|mark| mark.cluster == key)
    };
    let Some(vm) = listing.vms.iter().find(has_name) else {
        return Ok(());
    };
    let evidence = Evidence {
        file,
        stored: &store.objects().await,
        has_created: false,
    };
    let manager = evidence.manager(&listing).ok().flatten();
    let name = &vm.name;
    if manager.is_some_and(|manager| vm.is_of(&key, &manager)) {
        bail!("the cluster of this folder already has the VM {name}; `rescue` brings it back");
    }
    bail!(
        "the VM {name} belongs to a cluster {key} that may be another installation; run `init` \
         with another name"
    )
}

async fn apply_class(temporary: &Kubernetes<'_>) -> Result<()> {
    let name = &temporary.installation.cluster.namespace;
    let namespace = json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name}});
    for objects in [namespace.to_string().as_str(), class::MANIFEST] {
        temporary
            .kubectl(&["apply", "--filename=-"], Some(objects.as_bytes()))
            .await?;
    }
    temporary
        .kubectl(
            &[
                "wait",
                "clusterclass",
                class::NAME,
                "--for=condition=VariablesReady",
                "--timeout=2m",
            ],
            None,
        )
        .await
}
