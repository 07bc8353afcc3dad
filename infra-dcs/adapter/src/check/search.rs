//! Repeats the trial of `check --create` in other ways, until one works at the site. Each attempt
//! has its own VM, because a guest reads its boot medium only at its first start.

use std::iter;

use clap::Args;
use dcs_proto::{
    credentials::is_share,
    v1::{MediaShare, OpenSessionRequest},
};
use formats::trial::{Attempt, Failure, Outcome, Simplification, Step, UPLOAD};

use super::{
    Finding, Severity, TrialOptions, certificates,
    create::{self, Ended, Provisioning},
    hosts,
};
use crate::{inventory, service::Service, vrm::UNTRUSTED};

/// The other ways that `check --create` may take.
#[derive(Args, Default)]
pub struct OtherWays {
    /// Where the VM of --create gets its boot medium: an address of the mounted share, or `upload`.
    /// If you repeat the flag, the next source is tried after a failure [default: as in the Secret]
    #[arg(long = "media-source", value_name = "SOURCE", value_parser = source, requires = "create")]
    pub sources: Vec<Source>,
    /// If the clone fails, add thin disks, the datastore of the VM template and --no-data-disks,
    /// one after another, until it works
    #[arg(long, requires = "create")]
    pub simplify: bool,
}

/// Where a VM gets its boot medium.
#[derive(Clone)]
pub enum Source {
    /// The hosts read the mounted share at this address.
    Share(String),
    /// The medium is uploaded to a datastore.
    Upload,
}

fn source(text: &str) -> Result<Source, String> {
    match text {
        UPLOAD => Ok(Source::Upload),
        _ if is_share(text) => Ok(Source::Share(text.trim_end_matches('/').to_owned())),
        _ => Err(format!(
            "must be //HOST/SHARE for CIFS, HOST:/DIRECTORY for NFS, or {UPLOAD}"
        )),
    }
}

/// A search at one site.
pub struct Search<'a> {
    /// The service that calls the site.
    pub service: &'a Service,
    /// The login, with the share of the Secret.
    pub request: &'a OpenSessionRequest,
    /// Port on which the hosts receive uploads.
    pub upload_port: u16,
}

impl Search<'_> {
    /// Reports the steps of all attempts. A failure is only a warning if another attempt follows.
    pub async fn run(
        &self,
        trial: &TrialOptions,
        ways: &OtherWays,
        mut report: impl FnMut(Finding),
    ) -> Outcome {
        let mut requests = ways.sources.iter().map(|source| self.with(source));
        let mut request = requests.next().unwrap_or_else(|| self.request.clone());
        let mut simplifications = Vec::new();
        let mut outcome = Outcome::default();
        loop {
            let trial = simplified(trial, &simplifications);
            let mut problems = Vec::new();
            let hold_problems = |finding: Finding| match finding.severity {
                Severity::Problem => problems.push(finding),
                _ => report(finding),
            };
            let ended = self
                .attempt(&request, &trial, &mut outcome, hold_problems)
                .await;
            outcome.attempts.push(Attempt {
                media_share: request.media_share.clone().map(|share| share.address),
                simplifications: simplifications.clone(),
                failure: ended.failure.clone(),
            });
            let change = match ended.failure.as_ref().filter(|_| !ended.must_stop) {
                Some(failure) if failure.step == Step::CloneVm && ways.simplify => {
                    let datastore = self.datastore_name(&ended.template_datastore_urn).await;
                    simpler(&trial, datastore).map(|next| {
                        let flag = flag(&next);
                        simplifications.push(next);
                        flag
                    })
                }
                Some(failure) if failure.step.depends_on_medium() => requests.next().map(|next| {
                    request = next;
                    let share = request.media_share.as_ref();
                    format!(
                        "--media-source {}",
                        share.map_or(UPLOAD, |share| &share.address)
                    )
                }),
                _ => None,
            };
            let Some(change) = change else {
                problems.into_iter().for_each(report);
                return Outcome {
                    profile: ended.profile.map(|profile| profile.to_string()),
                    iso_datastore: ended.iso_datastore,
                    warnings: ended.warnings,
                    ..outcome
                };
            };
            let next = Finding::new(Severity::Warning, "another way", format!("trying {change}"));
            for finding in problems.into_iter().chain(iter::once(next)) {
                report(Finding {
                    severity: Severity::Warning,
                    ..finding
                });
            }
        }
    }

    /// The login for CIFS is that of the Secret.
    fn with(&self, source: &Source) -> OpenSessionRequest {
        let media_share = match source {
            Source::Upload => None,
            Source::Share(address) => Some(MediaShare {
                address: address.clone(),
                ..self.request.media_share.clone().unwrap_or_default()
            }),
        };
        OpenSessionRequest {
            media_share,
            ..self.request.clone()
        }
    }

    async fn attempt(
        &self,
        request: &OpenSessionRequest,
        trial: &TrialOptions,
        outcome: &mut Outcome,
        mut report: impl FnMut(Finding),
    ) -> Ended {
        // A trial uploads to one host, but the site can name any other for a machine. If the Secret
        // has no share, the check has connected to them already.
        if request.media_share.is_none()
            && self.request.media_share.is_some()
            && let Some(answer) = self.problem_of_hosts(request).await
        {
            if answer.contains(UNTRUSTED) {
                let port = Some(self.upload_port);
                outcome.ca_bundle =
                    certificates::bundle(&self.service.sessions, request, port).await;
            }
            let step = Step::StoreMedium;
            report(Finding::new(Severity::Problem, step.name(), &answer));
            return Ended {
                failure: Some(Failure { step, answer }),
                ..Ended::default()
            };
        }
        create::run(self.service, request.clone(), trial, report).await
    }

    async fn problem_of_hosts(&self, request: &OpenSessionRequest) -> Option<String> {
        let checked = async {
            let (_, session) = self.service.sessions.open(request.clone()).await?;
            hosts(&session, self.upload_port).await
        };
        let mut found = match checked.await {
            Ok(found) => found,
            Err(error) => return Some(error.to_string()),
        };
        let all = found.len();
        found.retain(|finding| finding.severity == Severity::Problem);
        let Finding {
            subject, message, ..
        } = found.first()?;
        Some(format!(
            "{} of {all} hosts receive no uploads, such as {subject}: {message}",
            found.len()
        ))
    }

    async fn datastore_name(&self, urn: &str) -> Option<String> {
        let opened = self.service.sessions.open(self.request.clone()).await;
        let (_, session) = opened.ok()?;
        let mut all = inventory::datastores(&session, &[]).await.ok()?.into_iter();
        Some(all.find(|store| store.urn == urn)?.name)
    }
}

/// Returns the first simplification that changes the clone of a trial.
fn simpler(trial: &TrialOptions, datastore_of_template: Option<String>) -> Option<Simplification> {
    if trial.provisioning != Some(Provisioning::Thin) {
        return Some(Simplification::Thin);
    }
    let is_elsewhere = |name: &String| {
        trial.datastore_cluster.is_some() || trial.datastore.as_ref().is_some_and(|own| own != name)
    };
    let moved = datastore_of_template.filter(is_elsewhere);
    moved
        .map(Simplification::Datastore)
        .or((!trial.no_data_disks).then_some(Simplification::NoDataDisks))
}

fn simplified(trial: &TrialOptions, simplifications: &[Simplification]) -> TrialOptions {
    let mut trial = trial.clone();
    for simplification in simplifications {
        match simplification {
            Simplification::Thin => trial.provisioning = Some(Provisioning::Thin),
            Simplification::Datastore(name) => {
                trial.datastore = Some(name.clone());
                trial.datastore_cluster = None;
            }
            Simplification::NoDataDisks => trial.no_data_disks = true,
        }
    }
    trial
}

fn flag(simplification: &Simplification) -> String {
    match simplification {
        Simplification::Thin => "--provisioning thin".to_owned(),
        Simplification::Datastore(name) => format!("--datastore {name}"),
        Simplification::NoDataDisks => "--no-data-disks".to_owned(),
    }
}
