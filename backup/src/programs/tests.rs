//! Snapshots of a real etcd in real stores.

use std::{
    net::{Ipv4Addr, TcpListener},
    process::{Child, Command, Stdio},
    sync::Arc,
};

use etcd::{
    EtcdClient,
    testing::{self, Fixture, Member, eventually, free_address},
};
use jiff::Timestamp;
use operations::backup::{S3, SecretsCheck, Snapshot};

use super::*;
use crate::{
    data::{Databases, Purpose, REVISIONS_PER_SECOND, Subject, Verified, interface::Host},
    objects::Objects,
    store::{Backend, Credentials, DATABASE, Key, Origin, key::tests::line, time_of},
    transfer::{FROM_SNAPSHOT, PAUSED_BY_RESTORE},
};

const NAMESPACE: &str = "/registry/namespaces/kube-system";
const NO_OBJECTS: Objects<'_> = Objects(&[]);

/// A cluster of one member with some data, and a directory for its snapshots.
struct Setup {
    fixture: Fixture,
    member: Member,
    folder: TempDir,
    databases: Databases,
    key: String,
    store: Store,
}

fn origin(cluster: &str) -> Origin {
    Origin {
        namespace: "default".to_owned(),
        cluster: cluster.to_owned(),
        authority: "0123456789abcdef".to_owned(),
    }
}

fn store_in(root: &Backend, key: &str) -> Store {
    Store::new(root, Key::parse(key.as_bytes()).unwrap(), origin("c"))
}

/// A process that is killed when it is dropped.
struct Running(Child);

impl Drop for Running {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

impl Setup {
    async fn new(release: &Path) -> Self {
        let _ = rustls::crypto::aws_lc_rs::default_provider().install_default();
        let fixture = Fixture::new(release);
        let folder = tempfile::tempdir().unwrap();
        let key = line();
        let member = fixture.start(1).await.remove(0);
        let programs = Programs::new(&folder.path().join("scratch"), testing::programs()).unwrap();
        let databases = Databases::new(Arc::new(programs));
        let store = store_in(&Backend::folder(folder.path(), "store").unwrap(), &key);
        let setup = Self {
            fixture,
            member,
            folder,
            databases,
            key,
            store,
        };
        for key in [NAMESPACE, "/registry/minions/n1", "/registry/minions/new"] {
            setup.client().await.put(key, b"object").await.unwrap();
        }
        setup
    }

    async fn client(&self) -> EtcdClient {
        self.fixture.view(&self.member, |_| true).await.0
    }

    /// There is no API server, and the name of the Node is not known.
    async fn take(&self, store: &Store, second: i64) -> Result<Snapshot> {
        let hosts = vec![Host {
            name: "machine".to_owned(),
            node: String::new(),
            addresses: vec![self.member.client().ip()],
        }];
        let members = Members {
            hosts,
            options: self.fixture.options.clone(),
            workload: None,
            attempt: 0,
            needs_quorum: true,
        };
        let time = Timestamp::from_second(second).unwrap();
        let subject = Subject {
            time,
            kubernetes: "v1.36.8".to_owned(),
            nodes: Vec::new(),
            objects: Vec::new(),
        };
        self.databases
            .begin(Purpose::Backup)
            .await
            .store(store, &members, subject)
            .await
    }

    async fn verify(&self, store: &Store, time: Timestamp) -> Result<Verified> {
        self.databases
            .begin(Purpose::Restore)
            .await
            .verify(store, &store.read_contents(time).await?, NO_OBJECTS)
            .await
    }

    fn file(&self, snapshot: &Snapshot, suffix: &str) -> PathBuf {
        self.folder.path().join(format!(
            "store/default/c/0123456789abcdef/{}{suffix}",
            snapshot.name
        ))
    }

    /// Runs the script of a new machine, with the certificate that kubeadm would create. The system
    /// trusts `other`.
    fn receiver(&self, address: Ipv4Addr, other: &Fixture) -> Running {
        let folder = self.fixture.folder();
        let prepare = "mkdir -p pki/etcd new.data && cp ca.crt pki/etcd && cp new.crt \
                       pki/etcd/server.crt && cp new.key pki/etcd/server.key; kubeadm() { :; }";
        let mut bash = Command::new("bash");
        bash.args([
            "-c",
            &format!("{prepare}\n{}", kubeadm::restore::RECEIVER),
            "receive-etcd",
            "kubeadm.yaml",
        ]);
        bash.arg(folder.join("pki"))
            .arg(folder.join("new.data"))
            .args(["restore-1", &format!("{address}:{CLIENT_PORT}")]);
        bash.current_dir(folder)
            .env("SSL_CERT_FILE", other.folder().join("ca.crt"));
        Running(
            bash.stdout(Stdio::null())
                .stderr(Stdio::null())
                .spawn()
                .unwrap(),
        )
    }
}

async fn first_release() -> Setup {
    Setup::new(&testing::releases()[0]).await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs etcd; the api tier runs it"]
async fn restores_a_snapshot_through_the_script_of_a_new_machine() {
    for release in testing::releases() {
        let setup = Setup::new(&release).await;
        let mut client = setup.client().await;
        client.refuse_writes().await.unwrap();
        let snapshot = setup.take(&setup.store, 1).await.unwrap();
        assert_eq!(
            (snapshot.revision, snapshot.secrets),
            (4, SecretsCheck::Readable)
        );

        let host = ("new".to_owned(), free_address());
        let mut new = setup
            .fixture
            .member(&host, std::slice::from_ref(&host), "existing");
        let data = setup.fixture.folder().join("new.data");
        fs::create_dir_all(data.join("member/of an earlier machine")).unwrap();
        // That machine had received the data of the same restore.
        fs::write(data.join("member/restore-1"), "").unwrap();
        let other = Fixture::new(&release);
        let mut script = setup.receiver(host.1, &other);
        let connect = async |options: &etcd::ConnectOptions| {
            eventually(async || {
                Receiver::connect(new.client(), "restore-1", options)
                    .await
                    .ok_or("no receiver")
            })
            .await
        };
        let identity = connect(&setup.fixture.options).await.into_identity();
        assert_eq!((&*identity.name, identity.peer), ("new", new.peer()));
        assert!(
            Receiver::connect(setup.member.client(), "restore-1", &setup.fixture.options)
                .await
                .is_none()
        );

        let now = Timestamp::now();
        let contents = setup.store.read_contents(snapshot.time.0).await.unwrap();
        let cluster = NewCluster {
            member: &identity,
            token: "uid",
            revision: now.as_second() * REVISIONS_PER_SECOND,
        };
        setup
            .databases
            .begin(Purpose::Restore)
            .await
            .prepare(&setup.store, &contents, NO_OBJECTS, cluster)
            .await
            .unwrap();
        // The prepared data outlasts the store and the process.
        setup.store.delete(snapshot.time.0).await.unwrap();
        let programs =
            Programs::new(&setup.folder.path().join("scratch"), testing::programs()).unwrap();
        let target = |options| Target {
            uid: "uid".into(),
            addresses: vec![host.1.into()],
            protocol: "restore-1".into(),
            options,
        };
        // The client's certificate is checked after the handshake has ended for the client.
        let stranger = etcd::issue_client(&other.ca, now).unwrap();
        let [ca, certificate] =
            [&setup.fixture.ca.certificate, &stranger.certificate].map(String::as_bytes);
        let tls = etcd::client_config(ca, certificate, stranger.key.as_bytes()).unwrap();
        assert!(
            programs
                .send(&target(etcd::ConnectOptions {
                    tls,
                    ..other.options.clone()
                }))
                .await
                .is_err()
        );
        drop(connect(&setup.fixture.options).await);
        assert!(!data.join("member").exists());
        programs
            .send(&target(setup.fixture.options.clone()))
            .await
            .unwrap();
        assert!(script.0.wait().unwrap().success());
        assert!(
            data.join("member.before-restore-1/of an earlier machine")
                .exists()
        );
        // After a reboot, the script finds its data.
        assert!(setup.receiver(host.1, &other).0.wait().unwrap().success());

        new.start();
        let (mut client, view) = setup.fixture.view(&new, |view| view.leader != 0).await;
        assert!(view.members.len() == 1 && view.members[0].alarms.is_empty());
        assert!(client.revision().await.unwrap() >= now.as_second() * REVISIONS_PER_SECOND);
        assert!(client.get("/registry/minions/n1").await.unwrap().is_some());
        assert!(client.get("/registry/minions/new").await.unwrap().is_none());
        client.put("later", b"1").await.unwrap();
        programs.discard("uid").unwrap();
        assert_eq!(
            fs::read_dir(setup.folder.path().join("scratch"))
                .unwrap()
                .count(),
            0
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs etcd; the api tier runs it"]
async fn refuses_damaged_swapped_and_foreign_files() {
    let setup = first_release().await;
    let first = setup.take(&setup.store, 1).await.unwrap();
    setup
        .client()
        .await
        .put("/registry/secrets/n/s", b"k8s:enc:aescbc:v1:key1:data")
        .await
        .unwrap();
    let second = setup.take(&setup.store, 2).await.unwrap();
    assert_eq!(second.secrets, SecretsCheck::Unreadable);
    let refusal = async |store: &Store| {
        setup
            .verify(store, first.time.0)
            .await
            .err()
            .unwrap()
            .message
    };

    let mut wrong_key = setup.store.clone();
    wrong_key.key = Key::parse(line().as_bytes()).unwrap();
    let mut of_other = setup.store.clone();
    of_other.origin = origin("other");
    assert!(refusal(&wrong_key).await.contains("another key"));
    assert!(refusal(&of_other).await.contains("another cluster"));
    for (suffix, swapped) in [
        (DATABASE, "another snapshot"),
        (".objects.age", "was renamed"),
    ] {
        let file = setup.file(&first, suffix);
        let other = fs::read(setup.file(&second, suffix)).unwrap();
        let original = fs::read(&file).unwrap();
        assert!(!original.windows(6).any(|bytes| bytes == b"object"));
        let mut flipped = original.clone();
        flipped[original.len() - 20] ^= 1;
        let cut = original[..original.len() - 20].to_vec();
        for (content, cause) in [
            (other, swapped),
            (flipped, "is damaged"),
            (cut, "is damaged"),
        ] {
            fs::write(&file, content).unwrap();
            let message = refusal(&setup.store).await;
            assert!(message.contains(cause), "{message}");
        }
        fs::write(&file, original).unwrap();
    }
    setup.verify(&setup.store, first.time.0).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs etcd; the api tier runs it"]
async fn lists_no_snapshot_that_was_not_read() {
    let setup = first_release().await;
    setup.client().await.delete(NAMESPACE).await.unwrap();
    assert!(
        setup
            .take(&setup.store, 1)
            .await
            .unwrap_err()
            .message
            .contains("kube-system")
    );
    let stored = setup.store.list().await.unwrap();
    assert_eq!((stored.indexed.len(), stored.incomplete.len()), (0, 1));
}

#[test]
fn refuses_a_stream_that_was_cut() {
    let folder = tempfile::tempdir().unwrap();
    let key = Key::parse(line().as_bytes()).unwrap();
    let mut chunks = vec![vec![0; 4096]];
    let sealed = archive::seal(|| Ok(chunks.pop()), &key, &folder.path().join(SEALED));
    assert!(sealed.unwrap_err().message.contains("checksum"));
    let mut chunks = vec![vec![0; 4096]];
    let full = archive::seal(|| Ok(chunks.pop()), &key, Path::new("/dev/full"));
    assert!(full.unwrap_err().message.contains("scratch directory"));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs etcd and age; the api tier runs it"]
async fn is_an_ordinary_snapshot_with_age_and_gunzip() {
    let setup = first_release().await;
    let snapshot = setup.take(&setup.store, 1).await.unwrap();
    fs::write(setup.folder.path().join("key"), &setup.key).unwrap();
    let script = r#"set -e -o pipefail; age -d -i key "$1" | gunzip > db; "$2/etcdutl" snapshot restore db --data-dir data"#;
    let mut bash = Command::new("bash");
    bash.args(["-c", script, "bash"])
        .arg(setup.file(&snapshot, DATABASE))
        .arg(&testing::releases()[0]);
    assert!(
        bash.current_dir(setup.folder.path())
            .output()
            .unwrap()
            .status
            .success()
    );
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs etcd and MinIO; the api tier runs it"]
async fn stores_in_a_bucket_with_minio() {
    let setup = first_release().await;
    let free = || {
        TcpListener::bind((free_address(), 0))
            .unwrap()
            .local_addr()
            .unwrap()
    };
    let address = free();
    let data = setup.folder.path().join("minio");
    fs::create_dir_all(data.join("backups")).unwrap();
    let mut minio = Command::new("minio");
    minio
        .args(["server", "--quiet", "--address", &address.to_string()])
        .arg(&data)
        .env("HOME", setup.folder.path());
    minio.envs([
        ("MINIO_ROOT_USER", "tester"),
        ("MINIO_ROOT_PASSWORD", "canary-secret"),
        ("MINIO_UPDATE", "off"),
    ]);
    let _minio = Running(
        minio
            .env("MINIO_BROWSER", "off")
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .unwrap(),
    );
    let open = |server, bucket: &str, id, secret| {
        let endpoint = format!("http://{server}");
        let prefix = Some("/a b/c/".to_owned());
        let s3 = S3 {
            endpoint,
            bucket: bucket.to_owned(),
            prefix,
            ..S3::default()
        };
        store_in(
            &Backend::s3(
                &s3,
                &Credentials {
                    id,
                    secret,
                    authority: None,
                },
            )
            .unwrap(),
            &setup.key,
        )
    };
    let store = open(address, "backups", "tester\n", "canary-secret\n");
    eventually(async || store.list().await).await;

    // More than one part of an upload, also after the compression.
    let mut client = setup.client().await;
    let mut value = vec![0; 1 << 20];
    for index in 0..9 {
        aws_lc_rs::rand::fill(&mut value).unwrap();
        client.put(&format!("large-{index}"), &value).await.unwrap();
    }
    let snapshot = setup.take(&store, 1).await.unwrap();
    assert_eq!(store.read_index(snapshot.time.0).await.unwrap(), snapshot);
    assert!(
        store
            .list()
            .await
            .unwrap()
            .indexed
            .into_keys()
            .eq([snapshot.time.0])
    );
    store.delete(snapshot.time.0).await.unwrap();
    assert_eq!(store.list().await.unwrap(), Default::default());

    for (store, cause) in [
        (
            open(address, "backups", "tester", "canary-wrong"),
            "(SignatureDoesNotMatch): check the credentials",
        ),
        (
            open(address, "backups", "canary-id", "canary-secret"),
            "(InvalidAccessKeyId): check the credentials",
        ),
        (
            open(address, "missing", "tester", "canary-secret"),
            "(NoSuchBucket): create the bucket",
        ),
        (
            open(free(), "backups", "tester", "canary-secret"),
            "refused",
        ),
    ] {
        let message = store.list().await.unwrap_err().message;
        assert!(
            message.contains(cause) && !message.contains("canary"),
            "{message}"
        );
    }
}

/// The files in `tests/format-1` must open in every later release.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs etcd; the api tier runs it"]
async fn opens_the_stored_example_of_format_1() {
    let setup = first_release().await;
    let example = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/format-1");
    let store = store_in(
        &Backend::folder(&example, ".").unwrap(),
        &fs::read_to_string(example.join("key")).unwrap(),
    );
    let time = time_of("20261226T090000Z").unwrap();
    assert!(store.list().await.unwrap().indexed.into_keys().eq([time]));
    assert_eq!(
        setup.verify(&store, time).await.unwrap().revision,
        store.read_index(time).await.unwrap().revision
    );
    assert_eq!(
        store
            .read_objects(store.list_objects().await.unwrap()[0])
            .await
            .unwrap()
            .objects[0]["kind"],
        "Cluster"
    );
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs etcd; the api tier runs it"]
async fn prepares_data_without_history_old_authorities_running_clusters_or_the_old_id() {
    const AUTHORITIES: &str = "/registry/configmaps/kube-system/extension-apiserver-authentication";
    let clusters = ["default/c", "team/other"]
        .map(|name| format!("/registry/cluster.x-k8s.io/clusters/{name}"));
    let setup = first_release().await;
    let mut client = setup.client().await;
    for key in [AUTHORITIES, &clusters[0], &clusters[1]] {
        client.put(key, br#"{"spec":{}}"#).await.unwrap();
    }
    for _ in 0..16 {
        client.put("history", &vec![0; 1 << 19]).await.unwrap();
    }
    let snapshot = setup.take(&setup.store, 1).await.unwrap();
    let contents = setup.store.read_contents(snapshot.time.0).await.unwrap();
    let peer = (free_address(), etcd::PEER_PORT).into();
    let mut ids = Vec::new();
    for token in ["first", "second"] {
        let host = (token.to_owned(), free_address());
        let cluster = NewCluster {
            member: &Identity {
                name: token.to_owned(),
                peer,
            },
            token,
            revision: 1000,
        };
        let work = setup.databases.begin(Purpose::Restore).await;
        work.prepare(&setup.store, &contents, NO_OBJECTS, cluster)
            .await
            .unwrap();
        let data = kept_path(&setup.folder.path().join("scratch"), token);
        assert!(fs::metadata(data.join("member/snap/db")).unwrap().len() < 2 << 20);
        let mut new = setup
            .fixture
            .member(&host, std::slice::from_ref(&host), "existing");
        fs::rename(data, setup.fixture.folder().join(format!("{token}.data"))).unwrap();
        new.start();
        let (mut client, view) = setup.fixture.view(&new, |view| view.leader != 0).await;
        ids.push(view.leader);
        assert_eq!(client.get(AUTHORITIES).await.unwrap(), None);
        for key in &clusters {
            let stored = client.get(key).await.unwrap().unwrap();
            let cluster: serde_json::Value = serde_json::from_slice(&stored).unwrap();
            assert_eq!(cluster["spec"]["paused"], true);
            assert_eq!(
                cluster["metadata"]["annotations"][PAUSED_BY_RESTORE],
                FROM_SNAPSHOT
            );
        }
    }
    assert_ne!(ids[0], ids[1]);
}

#[tokio::test]
async fn a_restore_goes_before_waiting_snapshots() {
    let folder = tempfile::tempdir().unwrap();
    let databases = Databases::new(Arc::new(
        Programs::new(folder.path(), "etcd".into()).unwrap(),
    ));
    let running = databases.begin(Purpose::Backup).await;
    let mut snapshot = Box::pin(databases.begin(Purpose::Backup));
    let mut restore = Box::pin(databases.begin(Purpose::Restore));
    assert!(
        futures::poll!(&mut snapshot).is_pending() && futures::poll!(&mut restore).is_pending()
    );
    drop(running);
    assert!(futures::poll!(&mut snapshot).is_pending() && futures::poll!(&mut restore).is_ready());
}
