//! `basalt-backup export`: unpacks the objects of clusters for a new management cluster.

mod rehearsal;

use std::{
    collections::{BTreeMap, BTreeSet},
    fs::{self, DirBuilder, OpenOptions},
    io::Write,
    os::unix::fs::{DirBuilderExt, OpenOptionsExt},
    path::{Path, PathBuf},
};

use anyhow::{Context, Result, anyhow, bail, ensure};
use clap::Args;
use cluster_api::labels::MOVE;
use jiff::Timestamp;
use operations::backup::S3;
use serde_json::{Value, json};

use crate::{
    objects::{Objects, text},
    store::{Backend, Contents, Credentials, Key, Origin, Store, name_of, time_of},
    transfer, workload,
};

#[derive(Args)]
#[allow(clippy::struct_excessive_bools, reason = "independent flags")]
pub struct Options {
    /// Clusters to export, as NAMESPACE/NAME, or as NAME with --namespace. If the store has several
    /// clusters with a name, add /AUTHORITY as it is listed
    #[arg(value_name = "CLUSTER", requires = "to")]
    clusters: Vec<String>,
    /// File of age-keygen with the keys of the backups
    #[arg(long, value_name = "FILE")]
    key: PathBuf,
    /// Directory to write to. It must be new or empty, and has all Secrets of the clusters
    /// afterwards
    #[arg(long, value_name = "DIR")]
    to: Option<PathBuf>,
    /// Use the objects of this time, such as 20270131T030000Z, or the last ones before it [default:
    /// the newest]
    #[arg(long, value_name = "TIME", value_parser = time)]
    at: Option<Timestamp>,
    /// Continue although Machines and Nodes differ. The control plane provider removes etcd members
    /// without a Machine
    #[arg(long)]
    accept_differences: bool,
    /// Continue although a cluster does not answer, so that its Machines cannot be compared with
    /// its Nodes. Use it only if the control plane is lost too, and restore it afterwards
    #[arg(long)]
    control_plane_lost: bool,
    /// Write the objects paused and without credentials, so that a temporary management cluster can
    /// create them while the real one runs
    #[arg(long)]
    rehearsal: bool,
    /// Directory of the store, if it is not a bucket: `spec.folder` on the volume of the add-on
    #[arg(
        long,
        value_name = "DIR",
        required_unless_present = "s3_bucket",
        conflicts_with = "s3_bucket"
    )]
    folder: Option<PathBuf>,
    /// URL of the S3 server. The credentials are read from `AWS_ACCESS_KEY_ID` and
    /// `AWS_SECRET_ACCESS_KEY`
    #[arg(long, value_name = "URL", requires = "s3_bucket")]
    s3_endpoint: Option<String>,
    /// Name of the bucket
    #[arg(long, value_name = "NAME", requires = "s3_endpoint")]
    s3_bucket: Option<String>,
    /// Directory in the bucket
    #[arg(long, value_name = "PATH")]
    s3_prefix: Option<String>,
    /// Region with which requests are signed [default: us-east-1]
    #[arg(long, value_name = "NAME")]
    s3_region: Option<String>,
    /// Put the bucket into the host name of requests, as `pathStyle: false` does
    #[arg(long)]
    s3_virtual_host: bool,
    /// File with the private CA of the S3 server
    #[arg(long, value_name = "FILE")]
    s3_ca: Option<PathBuf>,
}

fn time(text: &str) -> Result<Timestamp, &'static str> {
    time_of(text)
        .or_else(|| text.parse().ok())
        .ok_or("write a time such as 20270131T030000Z or 2027-01-31T03:00:00Z")
}

fn read(path: &Path) -> Result<Vec<u8>> {
    fs::read(path).with_context(|| format!("cannot read {}", path.display()))
}

impl Options {
    fn backend(&self) -> Result<Backend> {
        if let Some(folder) = &self.folder {
            return Ok(Backend::folder(folder, ".")?);
        }
        let variable =
            |name| std::env::var(name).map_err(|_| anyhow!("set the environment variable {name}"));
        let id = variable("AWS_ACCESS_KEY_ID")?;
        let secret = variable("AWS_SECRET_ACCESS_KEY")?;
        let authority = self.s3_ca.as_deref().map(read).transpose()?;
        let s3 = S3 {
            endpoint: self.s3_endpoint.clone().unwrap_or_default(),
            bucket: self.s3_bucket.clone().unwrap_or_default(),
            prefix: self.s3_prefix.clone(),
            region: self.s3_region.clone(),
            path_style: Some(!self.s3_virtual_host),
            secret_name: String::new(),
        };
        Ok(Backend::s3(
            &s3,
            &Credentials {
                id: &id,
                secret: &secret,
                authority: authority.as_deref(),
            },
        )?)
    }
}

pub async fn run(options: &Options, namespace: Option<&str>) -> Result<()> {
    let key_file = read(&options.key)?;
    let key = Key::parse(&key_file).map_err(|what| anyhow!("{} {what}", options.key.display()))?;
    let stores = stores(&options.backend()?, &key).await?;
    ensure!(
        !stores.is_empty(),
        "the store has no clusters; check the folder or the prefix"
    );
    let (Some(to), [_, ..]) = (&options.to, options.clusters.as_slice()) else {
        println!("{}", listed(stores.iter()).await?);
        ensure!(
            options.to.is_none(),
            "name the clusters to export; the store also has those that were deleted"
        );
        return Ok(());
    };
    let mut exported = Vec::new();
    for wanted in &options.clusters {
        let full = if wanted.contains('/') {
            wanted.clone()
        } else {
            format!("{}/{wanted}", namespace.unwrap_or("default"))
        };
        let is_meant = |store: &&Store| {
            format!("{}/", path_of(&store.origin)).starts_with(&format!("{full}/"))
        };
        let meant: Vec<_> = stores.iter().filter(is_meant).collect();
        let Some(first) = meant.first() else {
            bail!(
                "the store has no cluster {full}, but these:\n{}",
                listed(stores.iter()).await?
            )
        };
        let history = first.history().await?;
        ensure!(
            meant
                .iter()
                .all(|store| history.iter().any(|related| related.origin == store.origin)),
            "several clusters have had the name {full}; choose one:\n{}",
            listed(meant.iter().copied()).await?
        );
        let contents = newest(&meant, options.at)
            .await
            .with_context(|| full.clone())?;
        println!(
            "{full}: {} objects of {}",
            contents.objects.len(),
            contents.time
        );
        if !options.rehearsal
            && let Some(prerequisite) = prerequisite(&contents)
        {
            println!("  {prerequisite}");
        }
        compare(&contents, options).await?;
        exported.push(contents);
    }
    let mut files = for_move(exported, &key_file);
    let next = if options.rehearsal {
        files.values_mut().for_each(rehearsal::disarm);
        "The objects are paused and have no credentials. Run this in a temporary management cluster"
    } else {
        "With the old management cluster off, run this in the new one"
    };
    write(to, &files).with_context(|| format!("cannot write to {}", to.display()))?;
    println!("{next}, and then delete the directory:");
    println!("  basalt-backup import {}", to.display());
    Ok(())
}

/// Returns what the new management cluster needs beside the objects.
fn prerequisite(contents: &Contents) -> Option<String> {
    let identity = Objects(&contents.objects).identity()?;
    let namespace = &contents.origin.namespace;
    Some(format!(
        "An administrator must first create DCSClusterIdentity {identity} with its Secret, and \
         allow namespace {namespace} in it. Backups contain neither."
    ))
}

fn path_of(origin: &Origin) -> String {
    format!(
        "{}/{}/{}",
        origin.namespace, origin.cluster, origin.authority
    )
}

async fn stores(root: &Backend, key: &Key) -> Result<Vec<Store>> {
    let mut found = Vec::new();
    let namespaces = root.list().await?.directories;
    for namespace in namespaces.into_iter().filter(|name| name != "lost+found") {
        for cluster in root.below(&namespace).list().await?.directories {
            let directory = root.below(&namespace).below(&cluster);
            for authority in directory.list().await?.directories {
                let origin = Origin {
                    namespace: namespace.clone(),
                    cluster: cluster.clone(),
                    authority,
                };
                found.push(Store::new(root, key.clone(), origin));
            }
        }
    }
    Ok(found)
}

async fn listed(stores: impl Iterator<Item = &Store>) -> Result<String> {
    let mut lines = Vec::new();
    for store in stores {
        let newest = store
            .objects_files()
            .await?
            .last()
            .map_or_else(|| "nothing".to_owned(), |file| name_of(file.time));
        lines.push(format!("{}  last stored: {newest}", path_of(&store.origin)));
    }
    Ok(lines.join("\n"))
}

async fn newest(stores: &[&Store], at: Option<Timestamp>) -> Result<Contents> {
    let mut files = BTreeMap::new();
    for store in stores {
        files.extend(
            store
                .objects_files()
                .await?
                .into_iter()
                .map(|file| (file, store)),
        );
    }
    let found = files
        .into_iter()
        .rfind(|(file, _)| at.is_none_or(|at| file.time <= at));
    let (file, store) = found.context("the store has no objects of that time")?;
    store
        .read_file(file)
        .await
        .map_err(|problem| anyhow!("{problem}; --at selects earlier objects"))
}

/// Fails if the cluster does not answer, or has other Nodes than Machines.
async fn compare(contents: &Contents, options: &Options) -> Result<()> {
    let differences = match workload::compare_nodes(Objects(&contents.objects)).await {
        Ok(differences) => differences,
        Err(error) if options.control_plane_lost => {
            println!(
                "  Machines and Nodes were not compared. Restore the control plane afterwards: \
                 {error}"
            );
            return Ok(());
        }
        Err(error) => bail!(
            "Machines and Nodes cannot be compared, and outdated Machines would cost members of \
             etcd; run this where the cluster answers, or use --control-plane-lost: {error}"
        ),
    };
    for line in &differences {
        println!("  {line}");
    }
    ensure!(
        differences.is_empty() || options.accept_differences,
        "the cluster has changed since its objects were stored; delete the Nodes and VMs that \
         have no Machine, or use --accept-differences"
    );
    if differences.is_empty() {
        println!("  Each Node has its Machine.");
    }
    Ok(())
}

/// Returns the objects by file name, as clusterctl needs them: it skips objects that no Cluster
/// owns, and those whose owners it does not have.
fn for_move(mut exported: Vec<Contents>, key_file: &[u8]) -> BTreeMap<String, Value> {
    // Of an object that clusters share, the newest copy is used.
    exported.sort_by_key(|contents| contents.time);
    let mut objects: Vec<_> = exported
        .into_iter()
        .flat_map(|contents| contents.objects)
        .collect();
    objects.extend(transfer::key_secrets(&objects, key_file));
    let name = |object: &Value| {
        ["/kind", "/metadata/namespace", "/metadata/name"]
            .map(|field| text(object, field))
            .join("_")
    };
    let mut files: BTreeMap<_, _> = objects
        .into_iter()
        .map(|object| (format!("{}.yaml", name(&object)), object))
        .collect();
    let uids: BTreeSet<_> = files
        .values()
        .map(|object| text(object, "/metadata/uid").to_owned())
        .collect();
    for object in files.values_mut() {
        object["metadata"]["labels"][MOVE] = json!("");
        if let Some(owners) = object
            .pointer_mut("/metadata/ownerReferences")
            .and_then(Value::as_array_mut)
        {
            owners.retain(|owner| uids.contains(text(owner, "/uid")));
        }
        // clusterctl resumes it when all objects exist.
        if object["kind"] == "Cluster" {
            object["spec"]["paused"] = json!(true);
        }
    }
    files
}

fn write(to: &Path, files: &BTreeMap<String, Value>) -> Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(to)?;
    ensure!(
        fs::read_dir(to)?.next().is_none(),
        "it is not empty, and an import would create all that is in it"
    );
    for (name, object) in files {
        let mut file = OpenOptions::new()
            .write(true)
            .create_new(true)
            .mode(0o600)
            .open(to.join(name))?;
        writeln!(file, "{object:#}")?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use base64::{Engine, engine::general_purpose::STANDARD};

    use super::*;

    fn object(kind: &str, name: &str, spec: &Value, owners: &[&str]) -> Value {
        let owners: Vec<_> = owners.iter().map(|uid| json!({"uid": uid})).collect();
        json!({
            "kind": kind,
            "metadata": {"namespace": "n", "name": name, "uid": name, "ownerReferences": owners},
            "spec": spec,
        })
    }

    #[test]
    fn prepares_objects_for_clusterctl() {
        let objects = vec![
            object("Cluster", "c", &json!({}), &[]),
            object(
                "DCSMachineTemplate",
                "t",
                &json!({}),
                &["c", "another cluster"],
            ),
            object("EtcdBackup", "b", &json!({"keySecretName": "key"}), &["c"]),
        ];
        let origin = Origin {
            namespace: "n".into(),
            cluster: "c".into(),
            authority: "a".into(),
        };
        let files = for_move(
            vec![Contents {
                origin,
                time: Timestamp::UNIX_EPOCH,
                database: None,
                objects,
            }],
            b"k",
        );
        assert_eq!(files["Cluster_n_c.yaml"]["spec"]["paused"], true);
        assert_eq!(
            files["DCSMachineTemplate_n_t.yaml"]["metadata"]["ownerReferences"],
            json!([{"uid": "c"}])
        );
        assert_eq!(
            files["Secret_n_key.yaml"]["data"]["key"],
            STANDARD.encode("k")
        );
        assert!(
            files
                .values()
                .all(|object| object["metadata"]["labels"][MOVE] == "")
        );
    }

    #[test]
    fn names_the_identity_that_must_be_created() {
        let needed = |spec: Value| {
            let origin = Origin {
                namespace: "n".into(),
                cluster: "c".into(),
                authority: "a".into(),
            };
            let objects = vec![object("DCSCluster", "c", &spec, &[])];
            prerequisite(&Contents {
                origin,
                time: Timestamp::UNIX_EPOCH,
                database: None,
                objects,
            })
        };
        assert!(
            needed(json!({"identityRef": {"name": "blue"}}))
                .unwrap()
                .contains("DCSClusterIdentity blue with")
        );
        assert_eq!(
            needed(json!({"identityRef": {"name": ""}, "credentialSecretRef": {"name": "s"}})),
            None
        );
    }

    #[tokio::test]
    async fn exports_without_a_comparison_only_if_the_control_plane_is_declared_lost() {
        let origin = Origin {
            namespace: "n".into(),
            cluster: "c".into(),
            authority: "a".into(),
        };
        let contents = Contents {
            origin,
            time: Timestamp::UNIX_EPOCH,
            database: None,
            objects: Vec::new(),
        };
        for (flag, succeeds) in [
            ("--accept-differences", false),
            ("--control-plane-lost", true),
        ] {
            let arguments: crate::Args =
                clap::Parser::parse_from(["backup", "export", "--key=k", "--folder=f", flag]);
            let Some(crate::Command::Export(options)) = arguments.command else {
                panic!()
            };
            assert_eq!(compare(&contents, &options).await.is_ok(), succeeds);
        }
    }
}
