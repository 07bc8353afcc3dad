//! What the owner of a bundle does after a failed test VM. It needs only the two files and the site.

use formats::trial::{Attempt, Outcome, Simplification, Step};
use kubectl_basalt::new::scalar;

use crate::site_file::{Share, Way};

/// The file in the folder with the certificates that the hosts have presented.
pub const CERTIFICATES_FILE: &str = "hosts.crt";

const REPORT: &str = "If the site's answer names no cause that you can remove, send us the report.";

pub struct Situation<'a> {
    pub outcome: &'a Outcome,
    pub share: &'a Share,
}

impl Situation<'_> {
    /// Names each failed step with the site's answer, and what to do next. Returns nothing if the VM
    /// has passed as the files describe it.
    pub fn advice(&self) -> Option<String> {
        let attempts = &self.outcome.attempts;
        let last = attempts.last()?;
        let mut next = match &last.failure {
            Some(failure) if failure.step.depends_on_medium() => self.for_medium(),
            Some(failure) => vec![for_step(failure.step).to_owned()],
            None if last.simplifications.is_empty() => return None,
            None => Vec::new(),
        };
        let has_cloned = last
            .failure
            .as_ref()
            .is_none_or(|failure| failure.step != Step::CloneVm);
        if has_cloned && !last.simplifications.is_empty() {
            next.insert(0, self.edit(&last.simplifications));
        }
        let failures: Vec<_> = attempts.iter().filter_map(describe).collect();
        Some(format!(
            "the site does not create this machine:\n  - {}\nNext:\n  - {}",
            failures.join("\n  - "),
            next.join("\n  - ")
        ))
    }

    /// Returns the edit with which the clone has passed.
    fn edit(&self, simplifications: &[Simplification]) -> String {
        // 200 GB is the room of the data disks that they replace.
        let system_gb = if self.outcome.warnings.contains(&Step::GrowDisk) {
            0
        } else {
            200
        };
        let line = |simplification: &Simplification| match simplification {
            Simplification::Thin => "in the variable placement, set provisioning: Thin".to_owned(),
            Simplification::Datastore(name) => format!(
                "in the variable placement, set datastore: {}, and remove datastoreCluster",
                scalar(name)
            ),
            Simplification::NoDataDisks => format!(
                "remove extraDisks, and set the variable disks to \
                 {{systemGB: {system_gb}, containerdGB: 0, kubeletGB: 0, etcdGB: 0}}"
            ),
        };
        let lines: Vec<_> = simplifications.iter().map(line).collect();
        format!(
            "The clone has passed with this edit of cluster.yaml:\n      {}",
            lines.join("\n      ")
        )
    }

    fn for_medium(&self) -> Vec<String> {
        let has_failed = |step| {
            let mut failures = self
                .outcome
                .attempts
                .iter()
                .filter_map(|attempt| attempt.failure.as_ref());
            failures.any(|failure| failure.step == step)
        };
        let mut next = Vec::new();
        if has_failed(Step::BootGuest) {
            next.push(for_step(Step::BootGuest).to_owned());
        }
        if has_failed(Step::StartVm) {
            next.push(for_step(Step::StartVm).to_owned());
        }
        if self.share.bootstrap_isos.is_some() {
            next.push(
                "Remove share.bootstrapISOs from site.yaml, so that all ways are tried.".to_owned(),
            );
        }
        next.push(match self.share.cifs {
            Some(_) => "For CIFS, check the password, and that share.cifs in site.yaml is the directory of share.address.",
            None => "Huawei documents only CIFS. Offer the share to the hosts through CIFS too, and set share.cifs in site.yaml.",
        }.to_owned());
        next.push("For NFS, check that the share is exported to all hosts.".to_owned());
        next.push(match (&self.outcome.ca_bundle, &self.outcome.iso_datastore) {
            (Some(_), _) => format!(
                "For uploads, compare the fingerprints in {CERTIFICATES_FILE} in the folder with those of the hosts. \
                 Then add that file's text to site.certificate in site.yaml."
            ),
            (None, Some(name)) => format!(
                "For uploads, set isoDatastore: {} in the variable placement in cluster.yaml.",
                scalar(name)
            ),
            (None, None) => "For uploads, this computer and the control plane must reach port 8443 of all hosts.".to_owned(),
        });
        next
    }
}

fn describe(attempt: &Attempt) -> Option<String> {
    let failure = attempt.failure.as_ref()?;
    let variant = match attempt.simplifications.last() {
        _ if failure.step.depends_on_medium() => {
            format!(
                " through {}",
                Way::of(attempt.media_share.as_deref()).name()
            )
        }
        _ if failure.step != Step::CloneVm => String::new(),
        Some(Simplification::Thin) => " with thin disks".to_owned(),
        Some(Simplification::Datastore(name)) => format!(" on {name}"),
        Some(Simplification::NoDataDisks) => " without data disks".to_owned(),
        None => String::new(),
    };
    Some(format!(
        "\"{}\"{variant}: {}",
        failure.step.name(),
        failure.answer
    ))
}

fn for_step(step: Step) -> &'static str {
    match step {
        Step::Template => {
            "In the variable versions in cluster.yaml, name a VM template that has a CD-ROM drive. \
             \"Make a VM template from the raw disk\" in docs/real-sites.md shows how to get one."
        }
        Step::ResolveNames => {
            "In the variable placement in cluster.yaml, check the names. If they are right, remove \
             folder, and use datastore in place of datastoreCluster."
        }
        Step::Address => {
            "In cluster.yaml, give the last entry of the first pool an unused address."
        }
        Step::MoveToFolder => "In the variable placement in cluster.yaml, remove folder.",
        Step::StartVm => {
            "In the site's portal, read why the task that starts basalt-check has failed."
        }
        Step::BootGuest => {
            "Watch the console of basalt-check in the site's portal during the next try. If it does \
             not boot, delete the VM template, and set vmTemplate.firmware in site.yaml to the other \
             one of bios and uefi. If it boots, check that placement.portGroup in cluster.yaml has \
             the network of the pools, and that this computer reaches it."
        }
        Step::StopVm
        | Step::DeleteVm
        | Step::DeleteVolume
        | Step::DetachVolume
        | Step::DeleteMedium => {
            "In the site's portal, delete the VM basalt-check and the volumes with that name. If the \
             step fails again, Basalt could not replace machines at this site: send us the report."
        }
        Step::CloneVm
        | Step::FindVm
        | Step::GrowDisk
        | Step::CreateVolume
        | Step::AttachVolume
        | Step::ExpandVolume
        | Step::StoreMedium
        | Step::AttachMedium
        | Step::DetachMedium => REPORT,
    }
}

#[cfg(test)]
mod tests {
    use formats::trial::Failure;

    use super::*;

    fn attempt(
        share: Option<&str>,
        simplifications: &[Simplification],
        step: Option<Step>,
    ) -> Attempt {
        Attempt {
            media_share: share.map(str::to_owned),
            simplifications: simplifications.to_vec(),
            failure: step.map(|step| Failure {
                step,
                answer: "No. (code 1)".to_owned(),
            }),
        }
    }

    fn advice(outcome: &Outcome) -> Option<String> {
        let share = &Share::default();
        Situation { outcome, share }.advice()
    }

    fn of(attempts: Vec<Attempt>) -> Outcome {
        Outcome {
            attempts,
            ..Outcome::default()
        }
    }

    #[test]
    fn another_way_for_the_medium_needs_no_edit() {
        let refused = attempt(Some("nas:/a"), &[], Some(Step::AttachMedium));
        assert_eq!(advice(&of(vec![refused, attempt(None, &[], None)])), None);
    }

    #[test]
    fn prints_only_an_edit_that_has_passed() {
        let all = [Simplification::Thin, Simplification::NoDataDisks];
        let refused = |count| attempt(None, &all[..count], Some(Step::CloneVm));
        let mut outcome = of(vec![refused(0), refused(1), attempt(None, &all, None)]);
        assert_eq!(
            advice(&outcome).unwrap(),
            "the site does not create this machine:
  - \"clone VM\": No. (code 1)
  - \"clone VM\" with thin disks: No. (code 1)
Next:
  - The clone has passed with this edit of cluster.yaml:
      in the variable placement, set provisioning: Thin
      remove extraDisks, and set the variable disks to {systemGB: 200, containerdGB: 0, kubeletGB: 0, etcdGB: 0}"
        );
        outcome.warnings.push(Step::GrowDisk);
        assert!(advice(&outcome).unwrap().contains("systemGB: 0"));
        let text = advice(&of(vec![refused(0), refused(1), refused(2)])).unwrap();
        assert!(text.contains(REPORT) && !text.contains("edit"), "{text}");
    }

    #[test]
    fn names_each_way_for_the_medium_with_its_cure() {
        let outcome = Outcome {
            ca_bundle: Some("PEM".to_owned()),
            ..of(vec![
                attempt(Some("nas:/a"), &[], Some(Step::BootGuest)),
                attempt(None, &[], Some(Step::StoreMedium)),
            ])
        };
        let text = advice(&outcome).unwrap();
        for expected in [
            "\"boot guest\" through NFS: No. (code 1)",
            "\"store medium\" through upload: No. (code 1)",
            "vmTemplate.firmware",
            "set share.cifs",
            "hosts.crt",
        ] {
            assert!(text.contains(expected), "{text}");
        }
    }
}
