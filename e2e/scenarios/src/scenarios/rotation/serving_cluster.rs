//! A cluster of real nodes whose workloads use its credentials, and the checks after a rotation.

use std::{fs, time::Duration};

use anyhow::{Context, Result, ensure};
use environment::{Environment, cluster::Shape, kubectl::Kubectl, manifests, steps, wait};
use serde_json::json;
use xtask::progress::Progress;

use crate::scenarios::user::User;

const TIMEOUT: Duration = Duration::from_secs(2400);

/// Creates the cluster, begins the backups and the [`workloads`], and saves the first credentials.
pub async fn begin_service<'a>(
    environment: &mut Environment,
    shape: &Shape,
    progress: &'a Progress,
) -> Result<User<'a>> {
    steps::create(environment, shape, progress).await?;
    let mut user = User::new(environment, shape, progress)?;
    user.timeout = TIMEOUT;
    user.install(environment).await?;
    user.follow(environment, "keygen").await?;
    user.follow(environment, "folder: ").await?;
    let kubeconfig = steps::kubeconfig(environment, shape).await?;
    fs::copy(&kubeconfig, user.dir.join("first.kubeconfig"))?;
    Kubectl::new(environment, shape)
        .await?
        .run(&["apply", "--filename=-"], Some(workloads().as_bytes()))
        .await?;
    let save = format!(
        "kubectl --kubeconfig first.kubeconfig create token default --duration 24h > first.token
         for file in crt key; do kubectl get secret {}-etcd \
             --output jsonpath=\"{{.data.tls\\.$file}}\" | base64 -d > etcd.$file; done",
        shape.name
    );
    user.run(environment, &save).await?;
    readers_succeed(&Kubectl::new(environment, shape).await?).await?;
    Ok(user)
}

/// A Secret, a token that never ends, and pods on all Nodes that call the API server with the CAs
/// and the token of their start. They report a refusal in a `ConfigMap`, with current credentials.
fn workloads() -> String {
    let script = r#"mount=/var/run/secrets/kubernetes.io/serviceaccount
        cat $mount/ca.crt > /tmp/ca.crt
        token=$(cat $mount/token)
        url=https://$KUBERNETES_SERVICE_HOST/api/v1/namespaces/default/configmaps
        trap exit TERM
        while sleep 1; do
            code=$(curl --silent --max-time 5 --output /dev/null --write-out '%{http_code}' --cacert /tmp/ca.crt --header "Authorization: Bearer $token" $url?limit=1)
            result=$code/$?
            echo $result
            case $result in 401/* | */60)
                curl --silent --insecure --header "Authorization: Bearer $(cat $mount/token)" --json '{"metadata": {"generateName": "refused-"}}' $url
            esac
        done"#;
    let labels = json!({"app": "reader"});
    let container = json!({
        "name": "reader",
        "image": "registry.k8s.io/web:1.0",
        "command": ["sh", "-c", script],
    });
    let pod = json!({
        "metadata": {"labels": labels},
        "spec": {"tolerations": [{"operator": "Exists"}], "containers": [container]},
    });
    let rbac = "rbac.authorization.k8s.io";
    manifests::list(&[
        json!({
            "apiVersion": "v1",
            "kind": "Secret",
            "metadata": {"name": "kept"},
            "stringData": {"value": "kept"},
        }),
        json!({
            "apiVersion": "v1",
            "kind": "Secret",
            "type": "kubernetes.io/service-account-token",
            "metadata": {
                "name": "lasting",
                "annotations": {"kubernetes.io/service-account.name": "default"},
            },
        }),
        json!({
            "apiVersion": format!("{rbac}/v1"),
            "kind": "RoleBinding",
            "metadata": {"name": "reader"},
            "roleRef": {"apiGroup": rbac, "kind": "ClusterRole", "name": "edit"},
            "subjects": [{"kind": "ServiceAccount", "name": "default", "namespace": "default"}],
        }),
        json!({"apiVersion": "apps/v1", "kind": "DaemonSet", "metadata": {"name": "reader"},
            "spec": {"selector": {"matchLabels": labels}, "template": pod},
        }),
    ])
}

async fn readers_succeed(kubectl: &Kubectl<'_>) -> Result<()> {
    // The pod of a deleted Node remains for a moment.
    wait::until(Duration::from_secs(120), async || {
        let logs = kubectl
            .run(&["logs", "--selector=app=reader", "--tail=1"], None)
            .await;
        let have_succeeded = logs.as_ref().is_ok_and(|logs| {
            logs.lines().count() >= 2 && logs.lines().all(|line| line == "200/0")
        });
        Ok(wait::met(have_succeeded, || {
            format!("the last calls of the pods: {logs:?}")
        }))
    })
    .await
}

pub async fn check_workloads(environment: &Environment, shape: &Shape) -> Result<()> {
    let kubectl = Kubectl::new(environment, shape).await?;
    let maps = kubectl
        .run(&["get", "configmaps", "--output=name"], None)
        .await?;
    ensure!(!maps.contains("refused-"), "a pod was refused:\n{maps}");
    readers_succeed(&kubectl).await?;
    let value = kubectl
        .run(
            &["get", "secret", "kept", "--output=jsonpath={.data.value}"],
            None,
        )
        .await?;
    let stored = kubectl
        .etcdctl("get /registry/secrets/default/kept --print-value-only")
        .await?;
    ensure!(
        value == "a2VwdA==" && stored.starts_with("k8s:enc:aescbc:v1:key-"),
        "the Secret is {value}, and {stored:?} in etcd"
    );
    Ok(())
}

/// Tries the first credentials with curl, at every port that takes them. etcd is asked with TLS
/// 1.2, because with 1.3 its alert follows the handshake, and the reset of the connection can
/// overtake it.
pub async fn check_refusals(environment: &mut Environment, user: &User<'_>) -> Result<()> {
    let mut commands = r#"for part in certificate key; do
            kubectl config view --kubeconfig first.kubeconfig --raw --output jsonpath="{.users[0].user.client-$part-data}" | base64 -d
        done > first.pem
        openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -noenc -subj /CN=first -CA etcd.crt -CAkey etcd.key -keyout - > etcd.pem
        refused() { test "$(curl --silent --insecure --output /dev/null --write-out '%{http_code}' "$@")" = 401; }
        "#
    .to_owned();
    for machine in steps::machines(environment, &user.shape).await? {
        let address = *machine
            .ip_addresses()
            .first()
            .context("a Machine has no address")?;
        commands.push_str(&format!(
            "refused --cert first.pem https://{address}:10250/pods\n"
        ));
        if machine.is_control_plane() {
            commands.push_str(&format!(
                "refused --cert first.pem https://{address}:6443/api
                 refused --oauth2-bearer \"$(cat first.token)\" https://{address}:6443/api
                 {{ curl --silent --show-error --insecure --http1.1 --tls-max 1.2 \
                     --cert etcd.pem https://{address}:2379/version 2>&1 || true; }} > answer
                 cat answer
                 grep --quiet --extended-regexp 'alert (unknown ca|bad certificate)' answer\n"
            ));
        }
    }
    user.run(environment, &commands).await.map(drop)
}
