//! Reads and writes files in a bucket or a directory.

use std::{collections::BTreeMap, error::Error, iter, path, sync::Arc, time::Duration};

use futures::TryStreamExt;
use object_store::{
    Certificate, ClientOptions, ObjectStore, ObjectStoreExt, RetryConfig, aws::AmazonS3Builder,
    local::LocalFileSystem, path::Path,
};
use operations::backup::S3;
use proxy::Proxy;
use tokio::{
    fs::File,
    io::{AsyncReadExt, AsyncWriteExt},
};
use url::Url;

use crate::problem::{Problem, Reason, Result};

/// Size of the parts of an upload. One is in memory at a time.
const PART: u64 = 8 << 20;
/// Time limit for a request with its retries, and for each part of a download.
const TIMEOUT: Duration = Duration::from_secs(180);

/// Access to a bucket.
pub struct Credentials<'a> {
    /// `AWS_ACCESS_KEY_ID`.
    pub id: &'a str,
    /// `AWS_SECRET_ACCESS_KEY`.
    pub secret: &'a str,
    /// Certificates in PEM that are trusted in addition to those of the system.
    pub authority: Option<&'a [u8]>,
}

/// A directory in a store; cheap to clone.
#[derive(Clone)]
pub struct Backend {
    store: Arc<dyn ObjectStore>,
    path: Path,
    proxy: Option<Proxy>,
}

fn parse_path(field: &str, text: &str) -> Result<Path> {
    let invalid = |_| {
        Reason::InvalidSettings.because(format!(
            "{field} must be a path without empty parts, . and .."
        ))
    };
    Path::parse(text.trim().trim_start_matches("./").trim_matches('/')).map_err(invalid)
}

/// The content of a directory.
#[derive(Debug)]
pub struct Listing {
    /// Sizes of its files by name.
    pub files: BTreeMap<String, u64>,
    /// Names of its directories.
    pub directories: Vec<String>,
}

impl Backend {
    /// Uses a directory below `root`, which must exist: the files would not survive outside a
    /// volume.
    pub fn folder(root: &path::Path, folder: &str) -> Result<Self> {
        let store = LocalFileSystem::new_with_prefix(root).map_err(|_| {
            let root = root.display();
            Reason::InvalidSettings.because(format!(
                "The directory {root} does not exist: mount a volume there"
            ))
        })?;
        Self::in_store(Arc::new(store.with_fsync(true)), folder)
    }

    /// Uses another directory of the same volume.
    pub(crate) fn with_folder(&self, folder: &str) -> Result<Self> {
        Self::in_store(Arc::clone(&self.store), folder)
    }

    /// Uses a directory of any store.
    pub fn in_store(store: Arc<dyn ObjectStore>, folder: &str) -> Result<Self> {
        let path = if folder == "." {
            Path::default()
        } else {
            parse_path("spec.folder", folder)?
        };
        Ok(Self {
            store,
            path,
            proxy: None,
        })
    }

    /// Uses a bucket. The credentials are always static, so no metadata service is called.
    pub fn s3(s3: &S3, credentials: &Credentials<'_>) -> Result<Self> {
        let invalid = |message: &str| Reason::InvalidSettings.because(message);
        let id = credentials.id.trim();
        let secret = credentials.secret.trim();
        let region = s3.region.as_deref().unwrap_or("us-east-1");
        let is_word =
            |text: &str| !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_graphic());
        if ![id, secret, region].into_iter().all(is_word) {
            return Err(invalid(
                "AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY and the region must each be one word",
            ));
        }
        let endpoint = endpoint(s3).map_err(invalid)?;
        let proxy = proxy::for_server(&endpoint).map_err(|error| invalid(&error.to_string()))?;
        let mut options = client_options(proxy.as_ref())
            .with_allow_http(true)
            .with_timeout_disabled()
            .with_read_timeout(TIMEOUT);
        if let Some(pem) = credentials.authority {
            let certificates = Certificate::from_pem_bundle(pem)
                .ok()
                .filter(|all| !all.is_empty());
            let certificates =
                certificates.ok_or_else(|| invalid("ca.crt must have certificates in PEM"))?;
            options = certificates
                .into_iter()
                .fold(options, ClientOptions::with_root_certificate);
        }
        let store = AmazonS3Builder::new()
            .with_client_options(options)
            .with_endpoint(endpoint)
            .with_virtual_hosted_style_request(s3.path_style == Some(false))
            .with_region(region)
            .with_bucket_name(&s3.bucket)
            .with_access_key_id(id)
            .with_secret_access_key(secret)
            // Not every server has this call.
            .with_disable_bulk_delete(true)
            .with_retry(RetryConfig {
                max_retries: 2,
                ..RetryConfig::default()
            })
            .build()
            .map_err(|error| invalid(&cause(&error)))?;
        let path = parse_path("spec.s3.prefix", s3.prefix.as_deref().unwrap_or_default())?;
        Ok(Self {
            store: Arc::new(store),
            path,
            proxy,
        })
    }

    /// Returns a directory in this one.
    pub fn below(&self, name: &str) -> Self {
        Self {
            store: Arc::clone(&self.store),
            path: self.file(name),
            proxy: self.proxy.clone(),
        }
    }

    fn file(&self, name: &str) -> Path {
        self.path.parts().chain([name.into()]).collect()
    }

    /// Lists this directory.
    pub async fn list(&self) -> Result<Listing> {
        let found = self
            .call("list", self.store.list_with_delimiter(Some(&self.path)))
            .await?;
        let name = |path: &Path| path.filename().map(str::to_owned);
        let files = found
            .objects
            .iter()
            .filter_map(|file| Some((name(&file.location)?, file.size)))
            .collect();
        let directories = found.common_prefixes.iter().filter_map(name).collect();
        Ok(Listing { files, directories })
    }

    /// Returns a file, or `None` if it does not exist. One that is larger than `limit` is refused.
    pub async fn read(&self, name: &str, limit: u64) -> Result<Option<Vec<u8>>> {
        let get = async {
            match self.store.get(&self.file(name)).await {
                Err(object_store::Error::NotFound { .. }) => Ok(None),
                file => file.map(Some),
            }
        };
        let Some(file) = self.call("read", get).await? else {
            return Ok(None);
        };
        if file.meta.size > limit {
            let message =
                format!("The file {name} has more than {limit} bytes: choose another snapshot");
            return Err(Reason::SnapshotUnusable.because(message));
        }
        Ok(Some(self.call("read", file.bytes()).await?.into()))
    }

    /// Writes a file.
    pub async fn write(&self, name: &str, content: Vec<u8>) -> Result<()> {
        self.call("write", self.store.put(&self.file(name), content.into()))
            .await
            .map(drop)
    }

    /// Succeeds if the file does not exist.
    pub async fn delete(&self, name: &str) -> Result<()> {
        let delete = async {
            match self.store.delete(&self.file(name)).await {
                Err(object_store::Error::NotFound { .. }) => Ok(()),
                deleted => deleted,
            }
        };
        self.call("delete", delete).await
    }

    /// Copies a local file to the store, where it appears only when it is complete.
    pub async fn upload(&self, name: &str, from: &path::Path) -> Result<()> {
        let mut file = File::open(from).await.map_err(Problem::of_scratch)?;
        let mut upload = self
            .call("write", self.store.put_multipart(&self.file(name)))
            .await?;
        let copy = async {
            loop {
                let mut part = Vec::with_capacity(usize::try_from(PART).unwrap_or_default());
                if (&mut file)
                    .take(PART)
                    .read_to_end(&mut part)
                    .await
                    .map_err(Problem::of_scratch)?
                    == 0
                {
                    return self.call("write", upload.complete()).await.map(drop);
                }
                self.call("write", upload.put_part(part.into())).await?;
            }
        };
        let copied = copy.await;
        if copied.is_err() {
            // If this fails too, the rule of the bucket for unfinished uploads removes the parts.
            let _ = self.call("delete", upload.abort()).await;
        }
        copied
    }

    /// Copies a file of the store to a local one.
    pub async fn download(&self, name: &str, to: &path::Path) -> Result<()> {
        let mut chunks = self
            .call("read", self.store.get(&self.file(name)))
            .await?
            .into_stream();
        let mut file = tokio::io::BufWriter::with_capacity(
            1 << 20,
            File::create(to).await.map_err(Problem::of_scratch)?,
        );
        while let Some(chunk) = self.call("read", chunks.try_next()).await? {
            file.write_all(&chunk).await.map_err(Problem::of_scratch)?;
        }
        file.flush().await.map_err(Problem::of_scratch)
    }

    async fn call<T>(
        &self,
        verb: &str,
        request: impl Future<Output = object_store::Result<T>>,
    ) -> Result<T> {
        let cause = match tokio::time::timeout(TIMEOUT, request).await {
            Ok(Ok(value)) => return Ok(value),
            Ok(Err(error)) => cause(&error),
            Err(_) => format!("no response within {} s", TIMEOUT.as_secs()),
        };
        let mut message = format!(
            "Cannot {verb} files in the store ({cause}): {}",
            cure(verb, &cause)
        );
        if let Some(proxy) = &self.proxy {
            message.push_str(&format!("; otherwise {}", proxy.advice()));
        }
        Err(Reason::StoreFailed.because(message))
    }
}

/// Returns the URL for the client, which expects the bucket in the host name unless it is part of
/// the path.
fn endpoint(s3: &S3) -> std::result::Result<String, &'static str> {
    const INVALID: &str = "spec.s3.endpoint must be a URL such as https://s3.example.com:9000, \
                           without bucket and user";
    if !s3
        .bucket
        .bytes()
        .all(|byte| byte.is_ascii_alphanumeric() || b".-_".contains(&byte))
    {
        return Err(
            "spec.s3.bucket must be only the name of the bucket; a directory in it belongs in \
             prefix",
        );
    }
    let text = s3.endpoint.trim();
    let url = if text.contains("://") {
        Url::parse(text)
    } else {
        Url::parse(&format!("https://{text}"))
    };
    let is_server = |url: &Url| {
        ["http", "https"].contains(&url.scheme())
            && url.as_str() == format!("{}/", url.origin().ascii_serialization())
    };
    let mut url = url.ok().filter(is_server).ok_or(INVALID)?;
    if s3.path_style == Some(false) {
        let host = url
            .domain()
            .ok_or("spec.s3.pathStyle must be true for an endpoint with an IP address")?;
        url.set_host(Some(&format!("{}.{host}", s3.bucket)))
            .map_err(|_| INVALID)?;
    }
    Ok(url.origin().ascii_serialization())
}

/// Returns options with which the client ignores the proxies of the environment.
fn client_options(proxy: Option<&Proxy>) -> ClientOptions {
    let options = ClientOptions::new();
    match proxy {
        Some(proxy) => options.with_proxy_url(proxy.url_with_password()),
        None => options
            .with_proxy_url(proxy::PLACEHOLDER)
            .with_proxy_excludes("*,0.0.0.0/0,::/0"),
    }
}

fn cure(verb: &str, cause: &str) -> &'static str {
    const HOST_NAME: &str =
        "set spec.s3.pathStyle to false if the server needs the bucket in its host name";
    match cause {
        "VirtualHostDomainRequired" => HOST_NAME,
        "NoSuchKey" if verb != "read" => HOST_NAME,
        "InvalidAccessKeyId" | "SignatureDoesNotMatch" => "check the credentials and the region",
        "NoSuchBucket" => "create the bucket",
        "AccessDenied" => "check the rights of the credentials, and object locks",
        _ if verb == "write" => {
            "check that the store answers and has free space, or lower spec.keep"
        }
        _ => "check that the store answers and has the files",
    }
}

/// Returns the innermost error. Of a server's answer only the code is used: the rest may repeat the
/// credentials.
fn cause(error: &object_store::Error) -> String {
    let innermost = iter::successors(Some(error as &dyn Error), |error| (*error).source()).last();
    let text = innermost.map(ToString::to_string).unwrap_or_default();
    let code = text
        .split_once("<Code>")
        .and_then(|(_, rest)| rest.split('<').next());
    code.or_else(|| text.split(['<', '{', '\n']).next())
        .unwrap_or_default()
        .trim()
        .chars()
        .take(200)
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn accepts_endpoints_as_people_write_them() {
        let of = |text: &str, path_style| {
            endpoint(&S3 {
                endpoint: text.to_owned(),
                bucket: "b".to_owned(),
                path_style,
                ..S3::default()
            })
        };
        assert_eq!(
            of("s3.example.com:9000", None).unwrap(),
            "https://s3.example.com:9000"
        );
        assert_eq!(
            of(" http://S3.example.com/ ", Some(false)).unwrap(),
            "http://b.s3.example.com"
        );
        for wrong in [
            "s3://b",
            "https://example.com/b",
            "https://id:secret@example.com",
            "",
        ] {
            assert!(
                of(wrong, None).unwrap_err().contains("spec.s3.endpoint"),
                "{wrong}"
            );
        }
        assert!(
            of("192.0.2.1", Some(false))
                .unwrap_err()
                .contains("pathStyle")
        );
    }

    #[tokio::test]
    async fn distinguishes_a_large_file_from_a_missing_one() {
        let root = tempfile::tempdir().unwrap();
        let files = Backend::folder(root.path(), ".").unwrap();
        files.write("file", vec![0; 2]).await.unwrap();
        assert_eq!(files.read("other", 1).await.unwrap(), None);
        assert!(
            files
                .read("file", 1)
                .await
                .unwrap_err()
                .message
                .contains("more than 1 bytes")
        );
    }

    #[test]
    fn stays_below_its_directory() {
        let root = tempfile::tempdir().unwrap();
        assert!(
            ["prod", "/prod/", "./a/b", "."]
                .iter()
                .all(|folder| Backend::folder(root.path(), folder).is_ok())
        );
        assert!(
            ["..", "a/../../b"]
                .iter()
                .all(|folder| Backend::folder(root.path(), folder).is_err())
        );
        assert!(
            Backend::folder(&root.path().join("missing"), "a")
                .err()
                .unwrap()
                .message
                .contains("mount a volume")
        );
    }

    #[test]
    fn names_the_field_for_servers_that_refuse_the_path_style() {
        assert!(cure("list", "VirtualHostDomainRequired").contains("pathStyle"));
        assert!(cure("write", "NoSuchKey").contains("pathStyle"));
        assert!(!cure("read", "NoSuchKey").contains("pathStyle"));
    }
}
