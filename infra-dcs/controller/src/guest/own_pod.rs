//! Recognizes a static pod with which the user serves the virtual address, such as kube-vip.
//!
//! The signs are strict. A pod that is overlooked competes with keepalived, but both lead to an API
//! server. A pod that is wrongly assumed leaves the cluster without its address.

use std::path::Path;

use super::{Format, TextFile, advertise_address, cloud, ignition, virtual_address::STATIC_PODS};

/// The programs that serve an address, and the capability that any other one needs.
const SERVERS: [&str; 3] = ["kube-vip", "keepalived", "NET_ADMIN"];

/// Returns whether one file or script of boot data creates a static pod, names a server of
/// addresses, and has the address itself or in a file that it names.
pub fn is_served_by_user(format: Format, value: &[u8], address: &str) -> bool {
    let mut texts = match format {
        Format::Ignition => ignition::texts(value),
        Format::CloudConfig => cloud::texts(value),
    };
    // The configuration of kubeadm always has the address.
    texts.retain(|file| !advertise_address::PATHS.contains(&file.path.as_str()));
    let settings: Vec<_> = texts
        .iter()
        .filter(|file| assigns(&file.text, address))
        .collect();
    texts
        .iter()
        .filter(|source| creates_pod(source))
        .filter(|source| SERVERS.iter().any(|server| source.text.contains(server)))
        .any(|source| settings.iter().any(|file| uses(source, file)))
}

fn creates_pod(file: &TextFile) -> bool {
    let mut commands = file.text.split(['\n', ';', '|', '&']);
    Path::new(&file.path).starts_with(STATIC_PODS) || commands.any(writes_manifest)
}

fn writes_manifest(command: &str) -> bool {
    let Some((before, _)) = command.rsplit_once(STATIC_PODS) else {
        return false;
    };
    let before = before.trim_end_matches([' ', '"', '\'']);
    let runs = |program| before.split_whitespace().any(|word| word == program);
    let is_last_argument = command
        .split_whitespace()
        .next_back()
        .is_some_and(|last| last.contains(STATIC_PODS));
    let copies = is_last_argument && ["cp", "mv", "install"].into_iter().any(runs);
    before.ends_with('>') || runs("tee") || copies
}

/// Returns whether a text has the address as a value of its own. In a URL, with a port or in a
/// list, it belongs to a client.
fn assigns(text: &str, address: &str) -> bool {
    text.lines()
        .filter(|line| !line.to_ascii_lowercase().contains("no_proxy"))
        .flat_map(|line| line.split([' ', '\t', '"', '\'', '=', ';', '{', '}']))
        .any(|word| word.split('/').next() == Some(address))
}

/// Returns whether `source` is that file, or names it or its directory.
fn uses(source: &TextFile, file: &TextFile) -> bool {
    let path = Path::new(&file.path);
    let is_of_path = |c: char| c.is_alphanumeric() || "/._-".contains(c);
    let mut named = source.text.split(|c| !is_of_path(c)).map(Path::new);
    source.path == file.path
        || named.any(|named| named.has_root() && (named == path || Some(named) == path.parent()))
}

#[cfg(test)]
mod tests {
    use rstest::rstest;
    use serde_json::json;

    use super::*;

    const POD: &str = "/etc/kubernetes/manifests/own.yaml";
    const PROXY: (&str, &str) = ("/etc/containerd/proxy.env", "NO_PROXY=localhost,10.0.0.1");
    const HOSTS: &str = "echo 10.0.0.1 api >> /etc/hosts";

    #[rstest]
    #[case::manifest(&[(POD, "image: kube-vip\nvalue: \"10.0.0.1\"")], &[], true)]
    #[case::mounted_settings(
        &[(POD, "add: [NET_ADMIN]\npath: /etc/own/"), ("/etc/own/conf", "10.0.0.1/32")], &[], true
    )]
    #[case::generated(
        &[], &["kube-vip manifest pod --address 10.0.0.1 > /etc/kubernetes/manifests/a.yaml"], true
    )]
    #[case::piped(
        &[], &["VIP=10.0.0.1", "kube-vip manifest pod | tee /etc/kubernetes/manifests/a.yaml"], true
    )]
    #[case::copied(
        &[("/etc/kube-vip.yaml", "value: 10.0.0.1")],
        &["cp /etc/kube-vip.yaml /etc/kubernetes/manifests/", "true"],
        true
    )]
    #[case::other_address(&[(POD, "image: kube-vip\nvalue: 10.0.0.10"), PROXY], &[], false)]
    #[case::hardening(&[PROXY], &["chmod 600 /etc/kubernetes/manifests/*"], false)]
    #[case::edit(&[], &[HOSTS, "sed -i s/a/b/ /etc/kubernetes/manifests/keepalived.yaml"], false)]
    #[case::backup(&[], &[HOSTS, "cp /etc/kubernetes/manifests/keepalived.yaml /root"], false)]
    #[case::unrelated_pod(&[(POD, "image: probe\nvalue: 10.0.0.1")], &[HOSTS], false)]
    #[case::network_agent(
        &[(POD, "add: [NET_ADMIN]\nserver: https://10.0.0.1:6443\npath: /etc/containerd"), PROXY],
        &[HOSTS],
        false
    )]
    fn only_a_server_of_the_address_counts(
        #[case] files: &[(&str, &str)],
        #[case] commands: &[&str],
        #[case] expected: bool,
    ) {
        let written: Vec<_> = files
            .iter()
            .map(|(path, content)| json!({"path": path, "content": content}))
            .collect();
        let cloud = json!({"write_files": written, "runcmd": commands});
        let script = commands.join("\n");
        let stored: Vec<_> = [files, &[("/etc/kubeadm.sh", &script)]]
            .concat()
            .into_iter()
            .map(|(path, content)| ::ignition::v3::File::new(path, content.as_bytes(), 0o600))
            .collect();
        let ignition = json!({"ignition": {"version": "3.3.0"}, "storage": {"files": stored}});
        for (format, value) in [(Format::CloudConfig, cloud), (Format::Ignition, ignition)] {
            let found = is_served_by_user(format, value.to_string().as_bytes(), "10.0.0.1");
            assert_eq!(found, expected, "{value}");
        }
    }
}
