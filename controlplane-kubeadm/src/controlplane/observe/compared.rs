//! Remembers whether each KubeadmConfig matches its control plane. A comparison copies and
//! normalizes both specs, and most reconciles follow a change of a status.
//!
//! The specs themselves show whether a result still holds. Generations would repeat after a restore
//! of the management cluster.

use std::{collections::BTreeMap, sync::Arc};

use kubeadm::api::v1beta2::KubeadmConfig;

use super::{super::desired_state::DesiredState, compare};
use crate::api::v1beta2::KubeadmControlPlane;

/// The results of one reconcile.
#[derive(Clone, Debug)]
pub struct ComparedConfigs {
    control_plane: Arc<KubeadmControlPlane>,
    by_machine: BTreeMap<String, Comparison>,
}

#[derive(Clone, Debug)]
struct Comparison {
    config: Arc<KubeadmConfig>,
    matches: bool,
}

impl ComparedConfigs {
    /// Compares the KubeadmConfig of each Machine, unless `earlier` has the result.
    pub fn new(
        control_plane: &Arc<KubeadmControlPlane>,
        desired: &DesiredState,
        configs: &BTreeMap<String, Arc<KubeadmConfig>>,
        earlier: Option<&Self>,
    ) -> Self {
        let earlier = earlier.filter(|earlier| earlier.control_plane.spec == control_plane.spec);
        let mut by_machine = BTreeMap::new();
        for (machine, config) in configs {
            let matches = match earlier.and_then(|earlier| earlier.by_machine.get(machine)) {
                Some(known) if known.config.spec.0 == config.spec.0 => known.matches,
                _ => compare::config_matches(desired, &config.spec.0),
            };
            let config = Arc::clone(config);
            by_machine.insert(machine.clone(), Comparison { config, matches });
        }
        Self {
            control_plane: Arc::clone(control_plane),
            by_machine,
        }
    }

    /// Whether a Machine has a KubeadmConfig that does not match.
    pub fn differs(&self, machine: &str) -> bool {
        self.by_machine
            .get(machine)
            .is_some_and(|comparison| !comparison.matches)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::{
        super::super::{
            desired_state::tests::sample_desired_state,
            objects::{KubeadmCommand, kubeadm_config},
        },
        *,
    };

    fn with_command(command: &str) -> DesiredState {
        let mut desired = sample_desired_state();
        desired.config.pre_kubeadm_commands = vec![command.to_owned()];
        desired
    }

    #[test]
    fn notices_a_change_of_either_spec() {
        let mut earlier = None;
        for (required, own) in [("a", "a"), ("a", "a"), ("b", "a"), ("b", "a"), ("b", "b")] {
            let desired = with_command(required);
            let spec = json!({
                "version": desired.version,
                "kubeadmConfigSpec": desired.config,
                "machineTemplate": {"spec": {"infrastructureRef": desired.infrastructure}},
            });
            let control_plane = Arc::new(KubeadmControlPlane::new(
                "cp",
                serde_json::from_value(spec).unwrap(),
            ));
            let config = kubeadm_config(&with_command(own), "m", KubeadmCommand::Join);
            let configs = BTreeMap::from([("m".to_owned(), Arc::new(config))]);
            let compared =
                ComparedConfigs::new(&control_plane, &desired, &configs, earlier.as_ref());
            assert_eq!(compared.differs("m"), required != own);
            earlier = Some(compared);
        }
    }
}
