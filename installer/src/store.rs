//! The store of the backups, as this computer reads it.

use anyhow::{Context, Result, anyhow};
use backup::{Backend, Credentials, Key, Latest};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Secret;
use operations::backup::S3;
use serde_json::Value;

use crate::{
    folder,
    installation::Installation,
    logins::{self, Login},
};

/// `spec.folder` of backups on the share.
pub const FOLDER: &str = "clusters";
const S3_SECRET: &str = "backup-s3";

pub struct Store<'a> {
    pub installation: &'a Installation,
    /// The access key, if the store is a bucket.
    pub login: Option<Login>,
    /// The snapshot that is being restored, which can be of an earlier cluster with the name.
    pub snapshot: Option<String>,
}

impl<'a> Store<'a> {
    /// Asks for the secret key of a bucket.
    pub fn ask(installation: &'a Installation) -> Result<Self> {
        let bucket = installation.settings.s3.as_ref();
        let login = bucket
            .map(|bucket| Login::ask(&bucket.access_key_id, "S3 server", "BASALT_S3_SECRET_KEY"));
        Ok(Self {
            installation,
            login: login.transpose()?,
            snapshot: None,
        })
    }

    /// Returns `spec.s3` of the backup.
    pub fn bucket(&self) -> Option<S3> {
        self.installation.settings.s3.as_ref().map(|bucket| S3 {
            endpoint: bucket.endpoint.clone(),
            region: bucket.region.clone(),
            bucket: bucket.name.clone(),
            prefix: bucket.prefix.clone(),
            path_style: bucket.path_style,
            secret_name: S3_SECRET.to_owned(),
        })
    }

    /// Returns the Secret that it names.
    pub fn bucket_secret(&self) -> Option<Secret> {
        let Login { user, password } = self.login.clone()?;
        let values = [
            ("AWS_ACCESS_KEY_ID", Some(user)),
            ("AWS_SECRET_ACCESS_KEY", Some(password)),
            ("ca.crt", self.authority().map(str::to_owned)),
        ];
        Some(logins::secret(S3_SECRET, values))
    }

    fn authority(&self) -> Option<&str> {
        self.installation
            .settings
            .s3
            .as_ref()?
            .certificate
            .as_deref()
    }

    /// Reads the backup key in the folder.
    pub fn key(&self) -> Result<Option<Key>> {
        let path = self.installation.folder.backup_key();
        let key = folder::read_optional(&path)?.map(|text| Key::parse(text.as_bytes()));
        key.transpose()
            .map_err(|what| anyhow!("{} {what}", path.display()))
    }

    fn backend(&self) -> Result<Backend> {
        let (Some(bucket), Some(login)) = (self.bucket(), &self.login) else {
            return Ok(Backend::folder(
                &self.installation.settings.share.backups(),
                FOLDER,
            )?);
        };
        let credentials = Credentials {
            id: &login.user,
            secret: &login.password,
            authority: self.authority().map(str::as_bytes),
        };
        Ok(Backend::s3(&bucket, &credentials)?)
    }

    /// Fails if the key is damaged, or a bucket cannot be read.
    pub async fn check(&self) -> Result<()> {
        if self.login.is_some() {
            self.backend()?.list().await?;
        }
        self.key().map(drop)
    }

    fn required_key(&self) -> Result<Key> {
        let path = self.installation.folder.backup_key();
        self.key()?
            .with_context(|| format!("copy the backup key to {}", path.display()))
    }

    /// Returns the backups of a cluster, which is named as in a mark.
    pub async fn find(&self, cluster: &str) -> Result<Option<Latest>> {
        let key = self.required_key()?;
        let (namespace, name) = cluster.split_once('/').unwrap_or_default();
        Ok(Latest::find(&self.backend()?, &key, namespace, name).await?)
    }

    /// Returns the backups of the clusters that had the name of this one before.
    pub async fn earlier(&self) -> Result<Vec<Latest>> {
        let key = self.required_key()?;
        let cluster = &self.installation.cluster;
        Ok(Latest::earlier(&self.backend()?, &key, &cluster.namespace, &cluster.name).await?)
    }

    /// Returns when a cluster with the name of this one was last backed up.
    pub async fn last_write(&self) -> Result<Option<Timestamp>> {
        let cluster = &self.installation.cluster;
        Ok(Latest::last_write(&self.backend()?, &cluster.namespace, &cluster.name).await?)
    }

    /// Returns the backups of the cluster of this folder.
    pub async fn own(&self) -> Result<Latest> {
        if let Some(name) = &self.snapshot {
            for earlier in self.earlier().await? {
                let snapshots = earlier.snapshots().await?;
                if snapshots.iter().any(|snapshot| snapshot.name == *name) {
                    return Ok(earlier);
                }
            }
        }
        let cluster = self.installation.cluster.key();
        self.find(&cluster).await?.with_context(|| {
            format!("the store has no backup of {cluster}; check share and s3 in site.yaml")
        })
    }

    /// Returns the stored objects of that cluster, or none if they cannot be read.
    pub async fn objects(&self) -> Vec<Value> {
        let stored = self.own().await;
        stored
            .map(|latest| latest.contents.objects)
            .unwrap_or_default()
    }
}
