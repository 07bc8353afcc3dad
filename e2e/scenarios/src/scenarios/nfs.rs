//! A real NFS server, whose share a pod mounts as the adapter and the add-on for backups do. Sandbox
//! guests cannot, because the kernel of their host may lack NFS.

use std::{
    fs,
    os::unix::fs::{MetadataExt, chown},
    path::Path,
    time::Duration,
};

use anyhow::{Result, ensure};
use environment::{Environment, cluster::Shape, kubectl::Kubectl, process::Process, wait};
use serde_json::json;
use tokio::process::Command;
use xtask::{progress::Progress, unpacked};

const EXPORT: &str = "/export/basalt";
/// The user of the providers' pods.
const USER: u32 = 65532;

/// Lets a pod on a node write to a share that only its user may change.
pub async fn check(
    environment: &Environment,
    shape: &Shape,
    node: &str,
    timeout: Duration,
    progress: &Progress,
) -> Result<()> {
    let dir = environment.dir.join("nfs");
    let share = dir.join("share");
    fs::create_dir_all(&share)?;
    chown(&share, Some(USER), Some(USER))?;
    let mut server = serve(&dir, &share, progress)?;
    let volume = json!({"server": environment.network.site_address(), "path": EXPORT});
    let spec = json!({
        "nodeName": node,
        "restartPolicy": "OnFailure",
        "securityContext": {"runAsUser": USER, "runAsGroup": USER},
        "volumes": [{"name": "share", "nfs": volume}],
        "containers": [{
            "name": "writer",
            "image": "registry.k8s.io/web:1.0",
            "command": ["/bin/sh", "-c", "echo written > /share/file"],
            "volumeMounts": [{"name": "share", "mountPath": "/share"}],
        }],
    });
    let pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "nfs"}, "spec": spec});
    let kubectl = Kubectl::new(environment, shape).await?;
    let pod = pod.to_string();
    kubectl
        .run(&["create", "--filename=-"], Some(pod.as_bytes()))
        .await?;
    let file = share.join("file");
    let is_written = async || fs::read_to_string(&file).is_ok_and(|text| text == "written\n");
    server.wait_until("written to", timeout, is_written).await?;
    let owner = file.metadata()?.uid();
    ensure!(owner == USER, "the file belongs to user {owner}");
    // The node needs the server to unmount the share.
    wait::until_ok(timeout, async || {
        let delete = ["delete", "pod", "nfs", "--ignore-not-found"];
        kubectl.run(&delete, None).await.map(drop)
    })
    .await
}

fn serve(dir: &Path, share: &Path, progress: &Progress) -> Result<Process> {
    let server = unpacked::nfs_server(progress)?;
    let plugins = server.plugins.display();
    let share = share.display();
    let settings = format!(
        r#"NFS_CORE_PARAM {{ Protocols = 4; Enable_NLM = false; Enable_RQUOTA = false; Enable_UDP = false; Plugins_Dir = "{plugins}"; }}
        NFSv4 {{ Graceless = true; UseGetpwnam = true; Only_Numeric_Owners = true; RecoveryRoot = "/run"; }}
        NFS_KRB5 {{ Active_krb5 = false; }}
        EXPORT {{ Export_Id = 1; Path = "{share}"; Pseudo = {EXPORT}; Access_Type = RW; Squash = Root_Squash; SecType = sys; FSAL {{ Name = VFS; }} }}
        "#
    );
    let file = dir.join("ganesha.conf");
    fs::write(&file, settings)?;
    // An empty /run keeps it from registering with the services of the host.
    let script = r#"mount --types tmpfs none /run
        LD_LIBRARY_PATH="$2" exec "$0" -F -L STDERR -p /run/pid -f "$1""#;
    let mut command = Command::new("unshare");
    command.args(["--mount", "sh", "-ec", script]);
    command.arg(server.program).arg(file).arg(server.libraries);
    Process::start("nfs", &mut command, dir)
}
