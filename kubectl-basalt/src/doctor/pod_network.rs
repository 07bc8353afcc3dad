//! Whether pods on different nodes reach each other. Nodes are ready even if they do not.

use super::{Finding, Level, listed};

/// A DNS query that a pod sends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Probe {
    /// A small one, to a pod on another node.
    Small,
    /// One that fills several packets, to the same pod.
    Large,
    /// A small one, to the address of the Service.
    Service,
}

/// What a pod has found.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Route {
    /// The node of the pod.
    pub from: String,
    /// The node of the pod of CoreDNS that it has asked.
    pub to: String,
    /// The queries without an answer.
    pub lost: Vec<Probe>,
}

/// What the pods of a cluster have found.
#[derive(Clone, Debug, Default)]
pub struct Survey {
    /// The routes that were tried.
    pub routes: Vec<Route>,
    /// Why others could not be tried.
    pub unknown: Vec<String>,
}

/// What a survey proves. Each case has a message.
#[derive(Debug, PartialEq, Eq)]
pub enum Verdict {
    /// All queries were answered.
    Works(String),
    /// A query was lost.
    Fails(String),
    /// No query was lost, but not all were sent.
    Unknown(String),
}

const PORT: &str = "The network drops UDP 8472 between nodes: open it, or set `flannel.port`.";
const MTU: &str =
    "The network's MTU is smaller than that of the NICs: raise it, or set `flannel.mtu`.";
const OFFLOAD: &str =
    "The NICs compute wrong checksums in the tunnel: set `flannel.checksumOffload` to false.";

impl Survey {
    /// Returns that of a cluster in which no route could be tried.
    pub fn unknown(error: &anyhow::Error) -> Self {
        Self {
            routes: Vec::new(),
            unknown: vec![format!("{error:#}")],
        }
    }

    /// Returns what was observed. The causes are only candidates, with the likeliest first.
    pub fn verdict(&self) -> Verdict {
        let losing = |probe| -> Vec<_> {
            let routes = self.routes.iter();
            routes.filter(|route| route.lost.contains(&probe)).collect()
        };
        let symptoms = [
            (
                Probe::Small,
                "no answer from pods on other nodes",
                [PORT, OFFLOAD, MTU],
            ),
            (
                Probe::Large,
                "an answer to small packets, but not to large ones",
                [MTU, OFFLOAD, PORT],
            ),
            (
                Probe::Service,
                "an answer from pods, but not from the Service kube-dns, which needs kube-proxy",
                [OFFLOAD, PORT, MTU],
            ),
        ];
        for (probe, symptom, causes) in symptoms {
            let routes: Vec<_> = losing(probe)
                .into_iter()
                .map(|Route { from, to, .. }| format!("{from} to {to}"))
                .collect();
            if !routes.is_empty() {
                return Verdict::Fails(format!(
                    "pods get {symptom} ({} of {} routes: {}). With flannel, these are the usual \
                     causes, and their variables of the class:\n  - {}\n\
                     A NetworkPolicy in kube-system has the same effect. See docs/networking.md.",
                    routes.len(),
                    self.routes.len(),
                    listed(&routes),
                    causes.join("\n  - ")
                ));
            }
        }
        if !self.unknown.is_empty() {
            return Verdict::Unknown(self.unknown.join("; "));
        }
        Verdict::Works(format!(
            "large packets and DNS queries pass between nodes; routes tried: {}",
            self.routes.len()
        ))
    }
}

pub(super) fn finding(survey: &Survey) -> Option<Finding> {
    match survey.verdict() {
        Verdict::Works(_) => None,
        Verdict::Fails(message) => Some(Finding::new(Level::Failure, message)),
        Verdict::Unknown(message) => Some(Finding::new(Level::Skipped, message)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn survey(lost: &[Probe], unknown: &[&str]) -> Survey {
        let route = |from: &str, lost: &[Probe]| Route {
            from: from.to_owned(),
            to: "dns".to_owned(),
            lost: lost.to_vec(),
        };
        Survey {
            routes: vec![route("a", &[]), route("b", lost)],
            unknown: unknown.iter().map(ToString::to_string).collect(),
        }
    }

    #[test]
    fn names_all_causes_and_the_likeliest_first() {
        for (lost, likeliest) in [
            (&[Probe::Small, Probe::Large, Probe::Service][..], PORT),
            (&[Probe::Large], MTU),
            (&[Probe::Service], OFFLOAD),
        ] {
            let Verdict::Fails(message) = survey(lost, &["c: no image"]).verdict() else {
                panic!("{lost:?} is no failure");
            };
            assert!(message.contains("1 of 2 routes: b to dns"), "{message}");
            assert!(
                message.contains(&format!(":\n  - {likeliest}")),
                "{message}"
            );
            assert!(
                [PORT, MTU, OFFLOAD]
                    .iter()
                    .all(|cause| message.contains(cause))
            );
        }
    }

    #[test]
    fn a_pod_that_has_not_run_proves_nothing() {
        assert!(matches!(survey(&[], &[]).verdict(), Verdict::Works(_)));
        assert_eq!(
            survey(&[], &["c: no image"]).verdict(),
            Verdict::Unknown("c: no image".to_owned())
        );
    }
}
