//! The kubeconfig of a person.

use anyhow::{Context, Result, ensure};
use base64::{Engine, engine::general_purpose::STANDARD};
pub use jiff::SignedDuration as Duration;
use kube::core::DynamicObject;
use serde_json::{Value, json};

use crate::object::items;

/// The first line of each file, by which it is known to be replaceable.
pub const HEADER: &str = "# Written by `kubectl basalt kubeconfig`.\n";
/// Kubernetes signs nothing for a shorter time.
const SHORTEST: Duration = Duration::from_mins(10);
const LONGEST: Duration = Duration::from_hours(24);
/// Names of Kubernetes and kubeadm, which have rights already, and of the class's OIDC provider.
const RESERVED_PARTS: [&str; 3] = ["system:", "kubeadm:", "oidc:"];
const RESERVED_USERS: [&str; 3] = [
    "kubernetes-admin",
    "kubernetes-super-admin",
    "kube-apiserver-kubelet-client",
];

/// Checks the name of a user or a group.
pub fn name(text: &str) -> Result<String, String> {
    let name = text.trim();
    let lower = name.to_lowercase();
    if name.is_empty() || name.contains(char::is_control) {
        return Err("write a name without control characters".to_owned());
    }
    if let Some(part) = RESERVED_PARTS.iter().find(|part| lower.contains(**part)) {
        return Err(format!(
            "names with `{part}` belong to others; choose your own, and give it a role binding"
        ));
    }
    if RESERVED_USERS.contains(&lower.as_str()) {
        return Err("that is a login of kubeadm; use the name of the person".to_owned());
    }
    Ok(name.to_owned())
}

/// Reads the life of a login, such as `8h` or `1h30m`.
pub fn duration(text: &str) -> Result<Duration, String> {
    let parsed = text
        .trim()
        .parse()
        .ok()
        .filter(|time| (SHORTEST..=LONGEST).contains(time));
    parsed.ok_or_else(|| "write a time from 10m to 24h, with its unit".to_owned())
}

/// Returns the credentials for a certificate and its key in PEM.
pub fn with_certificate(certificate: &[u8], key: &str) -> Value {
    json!({"client-certificate-data": STANDARD.encode(certificate), "client-key-data": STANDARD.encode(key)})
}

/// Returns the credentials that ask the OIDC provider of a control plane for a token.
pub fn with_oidc(control_plane: &DynamicObject, scopes: &[String]) -> Result<Value> {
    let spec = &control_plane.data["spec"]["kubeadmConfigSpec"];
    let argument = |name: &str| {
        let mut arguments = items(&spec["clusterConfiguration"]["apiServer"]["extraArgs"]).iter();
        arguments.rfind(|argument| argument["name"] == name)?["value"].as_str()
    };
    ensure!(
        argument("authentication-config").is_none(),
        "the API servers have their providers in the file of --authentication-config, which this command does not read"
    );
    let (issuer, client) = argument("oidc-issuer-url")
        .zip(argument("oidc-client-id"))
        .context("the cluster has no OIDC provider; set the variable `oidc`, or use --user")?;
    let mut arguments = vec![
        "oidc-login".to_owned(),
        "get-token".to_owned(),
        format!("--oidc-issuer-url={issuer}"),
        format!("--oidc-client-id={client}"),
    ];
    let of_claim = match argument("oidc-username-claim") {
        Some("email") => Some("email"),
        Some("name" | "preferred_username") => Some("profile"),
        _ => None,
    };
    let scopes = of_claim
        .into_iter()
        .chain(scopes.iter().map(String::as_str));
    arguments.extend(scopes.map(|scope| format!("--oidc-extra-scope={scope}")));
    let authority = argument("oidc-ca-file").and_then(|path| {
        let file = items(&spec["files"])
            .iter()
            .find(|file| file["path"] == path)?;
        let content = file["content"].as_str()?;
        match file["encoding"].as_str() {
            None => Some(STANDARD.encode(content)),
            Some("base64") => Some(content.split_whitespace().collect()),
            Some(_) => None,
        }
    });
    arguments.extend(authority.map(|data| format!("--certificate-authority-data={data}")));
    Ok(json!({"exec": {
        "apiVersion": "client.authentication.k8s.io/v1",
        "command": "kubectl",
        "args": arguments,
        "interactiveMode": "IfAvailable",
    }}))
}

/// Returns the text of the file. Of the shared login, it takes only the server and its authority.
pub fn file(
    cluster: &str,
    shared: &kube::config::Cluster,
    user: &str,
    credentials: &Value,
) -> Result<String> {
    let server = kube::config::Cluster {
        server: shared.server.clone(),
        certificate_authority_data: shared.certificate_authority_data.clone(),
        tls_server_name: shared.tls_server_name.clone(),
        ..Default::default()
    };
    // Files for several clusters can then be merged.
    let name = format!("{user}@{cluster}");
    let config = json!({
        "apiVersion": "v1",
        "kind": "Config",
        "clusters": [{"name": cluster, "cluster": server}],
        "users": [{"name": name, "user": credentials}],
        "contexts": [{"name": name, "context": {"cluster": cluster, "user": name}}],
        "current-context": name,
    });
    Ok(format!("{HEADER}{}", serde_saphyr::to_string(&config)?))
}

#[cfg(test)]
mod tests {
    use kube::config::Kubeconfig;

    use super::*;

    #[test]
    fn refuses_the_names_of_others_and_logins_that_last() {
        for reserved in [
            "system:masters",
            " kubeadm:cluster-admins",
            "SYSTEM:node:a",
            "oidc:a",
            "kubernetes-admin",
            "",
            "a\nb",
        ] {
            assert!(name(reserved).is_err(), "{reserved}");
        }
        assert_eq!(name(" dev-1@example.com ").unwrap(), "dev-1@example.com");
        assert_eq!(
            ["10m", "1h30m", "24h", "9m", "25h", "8"].map(|text| duration(text).is_ok()),
            [true, true, true, false, false, false]
        );
    }

    #[test]
    fn the_file_for_oidc_has_the_provider_and_no_secret() {
        let control_plane = |arguments: &[(&str, &str)]| {
            let arguments: Value = arguments
                .iter()
                .map(|(name, value)| json!({"name": name, "value": value}))
                .collect();
            let spec = json!({
                "clusterConfiguration": {"apiServer": {"extraArgs": arguments}},
                "files": [{"path": "/ca", "content": "PEM"}],
            });
            serde_json::from_value(json!({"spec": {"kubeadmConfigSpec": spec}})).unwrap()
        };
        assert!(
            with_oidc(&control_plane(&[]), &[])
                .unwrap_err()
                .to_string()
                .contains("variable `oidc`")
        );
        let arguments = [
            ("oidc-issuer-url", "https://id.example.com"),
            ("oidc-client-id", "kubernetes"),
            ("oidc-username-claim", "email"),
            ("oidc-ca-file", "/ca"),
        ];
        let credentials = with_oidc(&control_plane(&arguments), &["groups".to_owned()]).unwrap();
        let shared = kube::config::Cluster {
            server: Some("https://10.0.1.10:6443".to_owned()),
            proxy_url: Some("http://user:secret@proxy".to_owned()),
            ..Default::default()
        };
        let text = file("prod", &shared, "oidc", &credentials).unwrap();
        assert!(!text.contains("secret"), "{text}");
        let user = Kubeconfig::from_yaml(&text)
            .unwrap()
            .auth_infos
            .remove(0)
            .auth_info
            .unwrap();
        assert_eq!(
            user.exec.unwrap().args.unwrap().join(" "),
            "oidc-login get-token --oidc-issuer-url=https://id.example.com --oidc-client-id=kubernetes \
             --oidc-extra-scope=email --oidc-extra-scope=groups --certificate-authority-data=UEVN"
        );
    }
}
