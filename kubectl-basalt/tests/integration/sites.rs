//! Runs `kubectl basalt orphans` and `doctor --sites` with an API server that executes the
//! adapter's commands.

use std::{fs, process::Output, time::Duration};

use futures::{SinkExt, StreamExt};
use serde_json::{Value, json};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
    process::Command,
    time::timeout,
};
use tokio_tungstenite::{
    accept_hdr_async,
    tungstenite::{
        Message,
        handshake::server::{ErrorResponse, Request, Response},
    },
};

const PASSWORD: &str = "canary-5d1e";

/// Returns the object or list of a path, or `None` if the user may not read it.
fn answer(path: &str) -> Option<Value> {
    let cluster = |name: &str, secret: &str, login: &str| {
        json!({
            "apiVersion": "infrastructure.cluster.x-k8s.io/v1beta1",
            "kind": "DCSCluster",
            "metadata": {"name": name, "namespace": "n"},
            "spec": {"credentialSecretRef": {"name": secret}, "site": "S"},
            "status": {
                "conditions": [{
                    "type": "CredentialsValid",
                    "status": login,
                    "message": "the site refused it",
                }],
            },
        })
    };
    let with_identity = |name: &str, identity: &str| {
        let mut cluster = cluster(name, "replaced", "True");
        cluster["spec"]["identityRef"] = json!({"name": identity});
        cluster["spec"]["site"] = json!("of the team");
        cluster
    };
    let clusters = [
        with_identity("f", "blue"),
        with_identity("g", "red"),
        cluster("a", "login", "True"),
        cluster("b", "login", "True"),
        cluster("c", "copy", "True"),
        cluster("d", "wrong", "False"),
        cluster("e", "forbidden", "True"),
    ];
    let spec = json!({
        "selector": {"matchLabels": {"app": "x"}},
        "template": {
            "metadata": {},
            "spec": {"containers": [{"name": "manager"}, {"name": "adapter"}]},
        },
    });
    let pod = |name: &str, ready: &str| {
        let ready = json!({"type": "Ready", "status": ready});
        json!({"metadata": {"name": name}, "status": {"conditions": [ready]}})
    };
    let name = path.split('?').next()?.rsplit('/').next()?;
    let group = |name: &str| {
        let version = json!({"groupVersion": format!("{name}/v1beta1"), "version": "v1beta1"});
        json!({"name": name, "versions": [version], "preferredVersion": version})
    };
    Some(match name {
        "apis" => {
            json!({"groups": [group("cluster.x-k8s.io"), group("infrastructure.cluster.x-k8s.io")]})
        }
        "dcsclusters" => {
            json!({
                "kind": "DCSClusterList",
                "apiVersion": "a/v1",
                "metadata": {},
                "items": clusters,
            })
        }
        "dcsmachines" => json!({"kind": "DCSMachineList", "metadata": {}, "items": []}),
        "dcsiphostnamepools" => {
            json!({"kind": "DCSIpHostnamePoolList", "metadata": {}, "items": []})
        }
        "kube-system" => {
            json!({"kind": "Namespace", "metadata": {"name": "kube-system", "uid": "u"}})
        }
        "deployments" => {
            json!({
                "metadata": {},
                "items": [{"metadata": {"name": "d", "namespace": "p"}, "spec": spec}],
            })
        }
        "pods" => json!({"metadata": {}, "items": [pod("old", "False"), pod("new", "True")]}),
        "blue" if path.contains("/v1beta1/dcsclusteridentities/") => {
            json!({"spec": {"secretName": "shared", "site": "S"}})
        }
        // The values are "https://a" and the password.
        "login" | "copy" | "shared" if (name == "shared") == path.contains("/namespaces/p/") => {
            json!({
                "kind": "Secret", "metadata": {"name": name},
                "data": {"endpoint": "aHR0cHM6Ly9h", "authKey": "Y2FuYXJ5LTVkMWU="},
            })
        }
        _ => return None,
    })
}

/// Answers a request, or executes the command. `None` stands for a missing right to execute
/// commands.
async fn serve(mut stream: TcpStream, output: Option<&str>) {
    let mut start = [0; 4096];
    let mut length = 0;
    while !start[..length].windows(4).any(|end| end == b"\r\n\r\n") {
        // The command cancels further reviews of access when the first one is refused.
        let Ok(read @ 1..) = stream.peek(&mut start).await else {
            return;
        };
        length = read;
    }
    let head = String::from_utf8_lossy(&start[..length]).into_owned();
    let path = head.split(' ').nth(1).unwrap();
    let (Some(output), true) = (output, path.contains("/exec?")) else {
        stream.read_exact(&mut start[..length]).await.unwrap();
        let refusal = json!({
            "kind": "Status",
            "status": "Failure",
            "code": 403,
            "reason": "Forbidden",
            "message": "no",
        });
        let found = answer(path);
        let status = if found.is_some() {
            "200 OK"
        } else {
            "403 Forbidden"
        };
        let body = found.unwrap_or(refusal).to_string();
        let head = format!(
            "HTTP/1.1 {status}\r\nconnection: close\r\ncontent-length: {}\r\n\r\n",
            body.len()
        );
        return drop(stream.write_all((head + &body).as_bytes()).await);
    };
    assert!(
        path.contains("/namespaces/p/pods/new/exec?") && path.contains("container=adapter"),
        "{path}"
    );
    #[allow(clippy::result_large_err)]
    let select_protocol =
        |_: &Request, mut response: Response| -> Result<Response, ErrorResponse> {
            response.headers_mut().insert(
                "sec-websocket-protocol",
                "v4.channel.k8s.io".parse().unwrap(),
            );
            Ok(response)
        };
    let mut socket = accept_hdr_async(stream, select_protocol).await.unwrap();
    let (documents, output) = if path.contains("command=check") {
        (1, CHECKED)
    } else if path.contains("command=inventory") {
        (1, output)
    } else {
        (5, output)
    };
    let mut input = Vec::new();
    let is_complete = |input: &[u8]| {
        serde_json::Deserializer::from_slice(input)
            .into_iter::<Value>()
            .flatten()
            .count()
            == documents
    };
    while !is_complete(&input) || !input.ends_with(b"\n") {
        input.extend_from_slice(&socket.next().await.unwrap().unwrap().into_data()[1..]);
    }
    let secret = serde_json::Deserializer::from_slice(&input)
        .into_iter::<Value>()
        .last()
        .unwrap()
        .unwrap();
    assert_eq!(
        (&secret["kind"], &secret["stringData"]["site"]),
        (&json!("Secret"), &json!("S"))
    );
    let status = json!({"status": "Failure", "message": "command terminated with exit code 1"});
    for (channel, text) in [(1, output), (3, &status.to_string())] {
        let message = [&[channel], text.as_bytes()].concat();
        socket.send(Message::binary(message)).await.unwrap();
    }
}

/// Runs the command while the adapter prints this output.
async fn run(adapter: Option<&'static str>, arguments: &[&str]) -> (Output, usize) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("config");
    let server = format!("http://{}", listener.local_addr().unwrap());
    let config = json!({
        "clusters": [{"name": "c", "cluster": {"server": server}}],
        "users": [{"name": "u", "user": {}}],
        "contexts": [{"name": "x", "context": {"cluster": "c", "user": "u", "namespace": "n"}}],
        "current-context": "x",
    });
    fs::write(&path, config.to_string()).unwrap();
    let mut command = Command::new(env!("CARGO_BIN_EXE_kubectl-basalt"));
    command
        .args(arguments)
        .arg("--kubeconfig")
        .arg(&path)
        .kill_on_drop(true);
    let mut connections = Vec::new();
    let ended = async {
        let mut output = Box::pin(command.output());
        loop {
            tokio::select! {
                output = &mut output => return output.unwrap(),
                accepted = listener.accept() => connections.push(tokio::spawn(serve(accepted.unwrap().0, adapter))),
            }
        }
    };
    let output = timeout(Duration::from_secs(30), ended).await.unwrap();
    let count = connections.len();
    for connection in connections {
        connection.await.unwrap();
    }
    for printed in [&output.stdout, &output.stderr] {
        let printed = String::from_utf8_lossy(printed);
        assert!(
            !printed.contains(PASSWORD) && !printed.contains("Y2FuYXJ5"),
            "{printed}"
        );
    }
    (output, count)
}

const CHECKED: &str =
    r#"{"findings": [{"severity": "Warning", "subject": "clock", "message": "is 300 s behind"}]}"#;
const FOUND: &str = r#"{"site": "S", "notCompared": ["2 volumes"], "findings": [
    {"kind": "VM", "name": "m (urn:1)", "missing": "DCSMachine n/m", "marked": true},
    {"kind": "rule", "name": "capi-n-x-cp of compute cluster c",
     "missing": "a DCSCluster with this rule", "marked": false}
]}"#;

#[tokio::test]
async fn lists_objects_of_each_site() {
    let (output, connections) = run(Some(FOUND), &["orphans"]).await;
    let text = String::from_utf8(output.stdout).unwrap();
    let expected = "\
SITE  KIND  NAME                              MISSING
S     VM    m (urn:1)                         DCSMachine n/m
S     rule  capi-n-x-cp of compute cluster c  a DCSCluster with this rule
NOT COMPARED  site S: 2 volumes
NOT READ  site of Secret n/forbidden: the right to get it is missing
NOT READ  site of Secret n/wrong: the site refused it
NOT READ  site of DCSClusterIdentity red: the right to get it is missing
Objects without owner: 2. Nothing was changed.
Rules and boot media only have a name, and may belong to another management cluster.
";
    assert_eq!((text.as_str(), output.status.code()), (expected, Some(1)));
    // The version, 4 lists, the Namespace, the Deployments, the Pods, 2 identities, 4 Secrets, and
    // one command for three Secrets with the same site.
    assert_eq!(connections, 15);
    let (output, _) = run(Some(FOUND), &["orphans", "--output", "json"]).await;
    let report: Value = serde_json::from_slice(&output.stdout).unwrap();
    assert_eq!(
        (&report["orphans"][0]["site"], &report["unreadable"][1]).0,
        &json!("S")
    );
}

#[tokio::test]
async fn reports_sites_that_cannot_be_read() {
    for (adapter, problem) in [
        (
            None,
            "the rights get and create for pods/exec in namespace p are missing",
        ),
        (Some("{}"), "the provider has another version"),
        (Some(""), "command terminated with exit code 1"),
    ] {
        let (output, _) = run(adapter, &["orphans"]).await;
        let text = String::from_utf8(output.stdout).unwrap();
        assert!(
            text.contains(&format!("site of Secret n/login: {problem}")),
            "{text}"
        );
        assert_eq!(output.status.code(), Some(2));
    }
}

#[tokio::test]
async fn doctor_checks_each_site_once() {
    let (output, _) = run(Some(FOUND), &["doctor", "--sites"]).await;
    let text = String::from_utf8(output.stdout).unwrap();
    for line in [
        "clock: is 300 s behind",
        "SKIP  site-drs         not all sites could be checked",
        "lists objects without owner: VM m (urn:1), rule",
        "NOT READ  site of Secret n/wrong: the site refused it",
    ] {
        assert_eq!(text.matches(line).count(), 1, "{line}\n{text}");
    }
}

#[tokio::test]
async fn new_reads_the_inventory_and_overwrites_no_file() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("demo.yaml");
    let mut arguments = vec![
        "new",
        "demo",
        "--identity=blue",
        "--filename",
        file.to_str().unwrap(),
    ];
    arguments.extend(crate::new::NETWORK.split_whitespace());
    for code in [0, 2] {
        let (output, _) = run(Some(crate::new::INVENTORY), &arguments).await;
        assert_eq!(output.status.code(), Some(code), "{output:?}");
    }
    assert!(
        fs::read_to_string(file)
            .unwrap()
            .contains("portGroup: pg-nodes")
    );
}
