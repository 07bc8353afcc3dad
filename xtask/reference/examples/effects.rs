//! Prints the effects of the providers, each after the name of its group. With this list, the
//! scenarios need not link the providers.

fn main() {
    let dcs = dcs_controller::effects().collect::<Vec<_>>();
    for (group, effects) in [
        ("bootstrap-kubeadm", bootstrap_kubeadm::config::EFFECTS),
        ("controlplane-kubeadm", &controlplane_kubeadm::effects()),
        ("rotation", controlplane_kubeadm::rotation::EFFECTS),
        ("dcs-controller", &dcs),
        ("dcs-adapter", dcs_adapter::fault::EFFECTS),
    ] {
        for effect in effects {
            println!("{group} {effect}");
        }
    }
}
