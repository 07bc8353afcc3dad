//! Validates the variables that become the boot data of a node.

use kubeadm::api::{spec::Format, v1beta2::TemplateMeta, validation::validate_metadata};

use crate::{PLACEHOLDERS, class::Group, validation::Findings};

/// Files that the provider writes after those of the user.
const FILES_OF_PROVIDER: [&str; 2] = ["/etc/hostname", "/etc/resolv.conf"];
/// Files that kubeadm and the providers need for themselves.
const FILES_OF_BOOT: [&str; 13] = [
    "/etc/disk-setup.sh",
    "/etc/end-api-server.sh",
    "/etc/kubeadm.sh",
    "/etc/kubeadm.yml",
    "/etc/kubernetes/pki/ca.crt",
    "/etc/kubernetes/pki/ca.key",
    "/etc/kubernetes/pki/etcd/ca.crt",
    "/etc/kubernetes/pki/etcd/ca.key",
    "/etc/kubernetes/pki/front-proxy-ca.crt",
    "/etc/kubernetes/pki/front-proxy-ca.key",
    "/etc/kubernetes/pki/sa.key",
    "/etc/kubernetes/pki/sa.pub",
    "/etc/node-address.sh",
];
/// The parts of `/usr` that the node image lets users write.
const WRITABLE_IN_USR: [&str; 2] = ["/usr/local/", "/usr/libexec/kubernetes/"];
/// The labels of Kubernetes that a kubelet may give its Node, beside those of [`KUBELET_DOMAINS`].
const KUBELET_LABELS: [&str; 10] = [
    "beta.kubernetes.io/arch",
    "beta.kubernetes.io/instance-type",
    "beta.kubernetes.io/os",
    "failure-domain.beta.kubernetes.io/region",
    "failure-domain.beta.kubernetes.io/zone",
    "kubernetes.io/arch",
    "kubernetes.io/hostname",
    "kubernetes.io/os",
    "topology.kubernetes.io/region",
    "topology.kubernetes.io/zone",
];
const KUBELET_DOMAINS: [&str; 2] = ["kubelet.kubernetes.io", "node.kubernetes.io"];

pub(super) fn validate(group: &Group, found: &mut Findings) {
    files(group, found);
    placeholders(group, found);
    node_labels(group, found);
    taints(group, found);
}

fn files(group: &Group, found: &mut Findings) {
    let registry = group.variables.registry.as_ref();
    let of_registry = registry.map(|registry| {
        let name = registry.name.rsplit("://").next().unwrap_or_default();
        let host = name.split('/').next().unwrap_or_default();
        format!("/etc/containerd/certs.d/{host}/hosts.toml")
    });
    for (index, file) in group.variables.files.iter().enumerate() {
        let field = group.field("files", &format!("[{index}].path"));
        let path = &file.path;
        let is_writable = WRITABLE_IN_USR.iter().any(|part| path.starts_with(part));
        if of_registry.as_ref() == Some(path) {
            let message = format!("the class writes {path} for the variable registry");
            found.errors.add(field, message);
        } else if FILES_OF_PROVIDER.contains(&path.as_str()) {
            let message = format!("the provider writes {path} from the entry of the pool");
            found.warn(&field, &message);
        } else if FILES_OF_BOOT.contains(&path.as_str()) {
            let message = format!(
                "kubeadm or a provider writes {path}, so yours is lost, or no node starts; use \
                 another path"
            );
            found.warn(&field, &message);
        } else if path
            .split('/')
            .skip(1)
            .any(|part| ["", ".", ".."].contains(&part))
        {
            found.warn(
                &field,
                "Ignition refuses a path with //, /./ or /../; simplify it",
            );
        } else if path.starts_with("/usr/") && !is_writable {
            let message = format!(
                "Basalt's node image cannot write {path}, so no node would start; use /usr/local"
            );
            found.warn(&field, &message);
        }
    }
}

/// The texts are not quoted, because they can have passwords.
fn placeholders(group: &Group, found: &mut Findings) {
    let variables = &group.variables;
    let is_template = variables
        .boot
        .as_ref()
        .is_some_and(|boot| boot.format == Format::CloudConfig);
    let files = variables.files.iter();
    let contents = files.map(|file| file.content.as_deref().unwrap_or_default());
    let before = variables.pre_kubeadm_commands.iter().map(String::as_str);
    let after = variables.post_kubeadm_commands.iter().map(String::as_str);
    for (variable, texts) in [
        ("files", contents.collect::<Vec<_>>()),
        ("preKubeadmCommands", before.collect()),
        ("postKubeadmCommands", after.collect()),
    ] {
        for (index, text) in texts.into_iter().enumerate() {
            let field = group.field(variable, &format!("[{index}]"));
            if is_template && has_jinja(text) {
                found.warn(
                    &field,
                    "cloud-init renders this text with Jinja; if it is no such template, put it \
                     between {% raw %} and {% endraw %}",
                );
            }
            let is_used = |name: &&str| ignition::contains_token(text, name);
            for name in PLACEHOLDERS.into_iter().filter(is_used) {
                let message = format!(
                    "the provider replaces the word {name} by its value for each machine, in \
                     files and in the commands of Ignition; rename it if you mean something else"
                );
                found.warn(&field, &message);
            }
        }
    }
}

/// The bootstrap provider escapes the shell's `${#` itself.
fn has_jinja(text: &str) -> bool {
    let text = text.replace("${#", "");
    !text.contains("{% raw %}") && ["{{", "{%", "{#"].iter().any(|start| text.contains(start))
}

fn node_labels(group: &Group, found: &mut Findings) {
    let field = group.field("kubeletArguments", ".node-labels");
    let labels = group.variables.kubelet_arguments.get("node-labels");
    let labels = labels.into_iter().flat_map(|labels| labels.split(','));
    for label in labels.filter(|label| !label.is_empty()) {
        let (key, value) = label.split_once('=').unwrap_or((label, ""));
        let key = key.trim();
        let metadata = TemplateMeta {
            labels: [(key.to_owned(), value.trim().to_owned())].into(),
            ..TemplateMeta::default()
        };
        // Jinja or a command of the user may still complete it.
        if !label.contains('=') || !validate_metadata(&metadata, "").is_empty() {
            let message = format!(
                "a kubelet does not start with {label:?}; write a valid label as KEY=VALUE"
            );
            found.warn(&field, &message);
        }
        let (domain, _) = key.split_once('/').unwrap_or_default();
        let is_in = |parent: &&str| domain == *parent || domain.ends_with(&format!(".{parent}"));
        if ["kubernetes.io", "k8s.io"].iter().any(is_in)
            && !KUBELET_DOMAINS.iter().any(is_in)
            && !KUBELET_LABELS.contains(&key)
        {
            found.errors.add(
                &field,
                format!("a kubelet does not start with {key}; use metadata.labels of the group"),
            );
        }
    }
}

fn taints(group: &Group, found: &mut Findings) {
    let taints = &group.variables.taints;
    for (index, taint) in taints.iter().enumerate() {
        if !group.is_control_plane() && taints[..index].contains(taint) {
            found.errors.add(
                group.field("taints", &format!("[{index}]")),
                "no Node can have two taints with the same key and effect; remove one",
            );
        }
    }
}
