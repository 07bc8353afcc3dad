//! `site.yaml`: how to reach the site, the share and the registry. It has no password.

use std::{fmt, path::PathBuf, str::FromStr};

use anyhow::{Context, Error, Result, anyhow, ensure};
use dcs_proto::credentials::is_share;
use kubectl_basalt::new::{indented, scalar};
use serde::{Deserialize, Serialize};
use serde_saphyr::UserMessageFormatter;
use url::Url;

#[derive(Debug, Default, PartialEq, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct SiteFile {
    #[serde(default)]
    pub format: Format,
    pub site: Site,
    pub share: Share,
    pub vm_template: VmTemplate,
    #[serde(default)]
    pub registry: RegistryUsers,
    /// The store of the backups, in place of the share.
    pub s3: Option<Bucket>,
}

/// Format 1, which is also that of a file without a number.
#[derive(Debug, Default, PartialEq, Deserialize)]
#[serde(try_from = "u32")]
pub struct Format;

impl TryFrom<u32> for Format {
    type Error = Error;

    fn try_from(number: u32) -> Result<Self> {
        ensure!(
            number == 1,
            "format: this installer reads 1; use a later bundle for {number}"
        );
        Ok(Self)
    }
}

#[derive(Debug, PartialEq, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct Bucket {
    pub endpoint: String,
    #[serde(rename = "bucket")]
    pub name: String,
    pub access_key_id: String,
    pub region: Option<String>,
    pub prefix: Option<String>,
    pub path_style: Option<bool>,
    pub certificate: Option<String>,
}

#[derive(Debug, Default, PartialEq, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct Site {
    pub url: String,
    pub id: Option<String>,
    pub user: String,
    pub user_type: Option<String>,
    /// Without it, the public authorities are trusted.
    pub certificate: Option<String>,
}

#[derive(Debug, Default, PartialEq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Share {
    pub address: ShareAddress,
    pub directory: PathBuf,
    pub cifs: Option<Cifs>,
    /// Without it, the way that has worked is used.
    #[serde(rename = "bootstrapISOs")]
    pub bootstrap_isos: Option<Way>,
}

/// How the hosts of the site read the directory of the share through CIFS.
#[derive(Debug, PartialEq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Cifs {
    pub address: CifsAddress,
    pub user: Option<String>,
}

/// How the hosts of the site get bootstrap ISOs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Way {
    #[serde(alias = "CIFS")]
    Cifs,
    #[default]
    #[serde(alias = "NFS")]
    Nfs,
    #[serde(alias = "Upload")]
    Upload,
}

impl Share {
    /// The directory on the share that is the volume of the add-on for backups.
    pub const BACKUPS: &str = "backups";

    /// Returns its path on this computer.
    pub fn backups(&self) -> PathBuf {
        self.directory.join(Self::BACKUPS)
    }
}

#[derive(Debug, Default, PartialEq, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct VmTemplate {
    pub compute_cluster: String,
    pub datastore: String,
    pub os_version: Option<String>,
    pub firmware: Option<String>,
}

#[derive(Debug, Default, PartialEq, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct RegistryUsers {
    pub push_user: Option<String>,
    pub pull_user: Option<String>,
}

#[derive(Debug, Default, PartialEq, Deserialize)]
#[serde(try_from = "String")]
pub struct ShareAddress {
    pub server: String,
    pub path: String,
}

impl FromStr for ShareAddress {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self> {
        const FORM: &str = "write the NFS share as HOST:/PATH, with only letters, digits and -._";
        let (server, path) = text
            .trim()
            .trim_end_matches('/')
            .split_once(":/")
            .context(FORM)?;
        let is_name = |name: &str| {
            !name.is_empty()
                && name
                    .chars()
                    .all(|letter| letter.is_ascii_alphanumeric() || "-._".contains(letter))
        };
        ensure!(is_name(server) && path.split('/').all(is_name), FORM);
        Ok(Self {
            server: server.to_owned(),
            path: format!("/{path}"),
        })
    }
}

impl TryFrom<String> for ShareAddress {
    type Error = Error;

    fn try_from(text: String) -> Result<Self> {
        text.parse()
    }
}

impl fmt::Display for ShareAddress {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}:{}", self.server, self.path)
    }
}

/// `//HOST/SHARE`, which can go on with a directory.
#[derive(Debug, PartialEq, Deserialize)]
#[serde(try_from = "String")]
pub struct CifsAddress(pub String);

impl TryFrom<String> for CifsAddress {
    type Error = Error;

    /// Also accepts the forms of Windows and of file managers.
    fn try_from(text: String) -> Result<Self> {
        let address = text.trim().replace('\\', "/");
        let address = address.trim_start_matches("smb:").trim_end_matches('/');
        ensure!(
            address.starts_with("//") && !address.contains('@') && is_share(address),
            "write the CIFS share as //HOST/SHARE, with only letters, digits and -._"
        );
        Ok(Self(address.to_owned()))
    }
}

/// Completes the URL of a site, and refuses one that would expose the password.
pub fn site_url(text: &str) -> Result<String> {
    let scheme = if text.contains("://") { "" } else { "https://" };
    let url = Url::parse(&format!("{scheme}{}", text.trim()))?;
    ensure!(
        url.scheme() == "https" && url.username().is_empty() && url.password().is_none(),
        "write it like https://10.0.0.1:7443"
    );
    Ok(url.as_str().trim_end_matches('/').to_owned())
}

impl SiteFile {
    pub fn parse(text: &str) -> Result<Self> {
        let mut file: Self = serde_saphyr::from_str(text.trim_start_matches('\u{feff}'))
            // The excerpt could show a password that was added by mistake.
            .map_err(|error| {
                anyhow!(
                    error
                        .without_snippet()
                        .render_with_formatter(&UserMessageFormatter)
                )
            })?;
        file.site.url = site_url(&file.site.url).context("site.url")?;
        ensure!(
            file.share.directory.is_absolute(),
            "share.directory: must begin with /"
        );
        ensure!(
            file.share.cifs.is_some() || file.share.bootstrap_isos != Some(Way::Cifs),
            "share.bootstrapISOs: cifs needs share.cifs, such as {{address: //nas/basalt, user: hosts}}"
        );
        if let Some(cifs) = &mut file.share.cifs {
            cifs.user.take_if(|user| user.is_empty());
        }
        file.registry.push_user.take_if(|user| user.is_empty());
        file.registry.pull_user.take_if(|user| user.is_empty());
        Ok(file)
    }

    /// Returns the text of the file. A serializer would not write its comments.
    pub fn render(&self) -> String {
        let Self {
            site,
            share,
            vm_template,
            registry,
            ..
        } = self;
        let fields = |fields: &[(&str, Option<&str>)]| -> String {
            fields
                .iter()
                .filter_map(|(name, value)| Some(format!("  {name}: {}\n", scalar((*value)?))))
                .collect()
        };
        let login = fields(&[
            ("url", Some(&site.url)),
            ("id", site.id.as_deref()),
            ("user", Some(&site.user)),
            ("userType", site.user_type.as_deref()),
        ]);
        let certificate = indented(site.certificate.as_deref().unwrap_or_default(), 4);
        let cifs = match &share.cifs {
            Some(Cifs { address, user }) => {
                let values = fields(&[("address", Some(&address.0)), ("user", user.as_deref())]);
                format!(
                    "  cifs: # The same directory, for the hosts.\n{}",
                    indented(&values, 2)
                )
            }
            None => "  # If the hosts can also read it through CIFS:\n  \
                     # cifs: {address: //nas/basalt, user: hosts}\n"
                .to_owned(),
        };
        let share = fields(&[
            ("address", Some(&share.address.to_string())),
            ("directory", share.directory.to_str()),
        ]);
        let vm_template = fields(&[
            ("computeCluster", Some(&vm_template.compute_cluster)),
            ("datastore", Some(&vm_template.datastore)),
            ("osVersion", vm_template.os_version.as_deref()),
            ("firmware", vm_template.firmware.as_deref()),
        ]);
        let users = fields(&[
            ("pushUser", registry.push_user.as_deref().or(Some(""))),
            ("pullUser", registry.pull_user.as_deref().or(Some(""))),
        ]);
        format!(
            "# basalt-install reads this file, and asks for the passwords.\n\
             format: 1\n\
             site:\n{login}  \
             certificate: | # That of VRM itself, or of its authority.\n{certificate}\
             share: # For the node image, bootstrap ISOs and backups.\n{share}{cifs}\
             vmTemplate: # For the import of the node image. Optional: osVersion, firmware.\n{vm_template}\
             registry: # Its name and its authority are in cluster.yaml.\n{users}\
             # To keep the backups in a bucket instead:\n\
             # s3: {{endpoint: s3.example.com, bucket: backups, accessKeyId: ID}}\n"
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn example() -> SiteFile {
        let mut file = SiteFile::default();
        file.site.url = site_url("10.0.0.1:7443/").unwrap();
        file.site.user = "no: #1".to_owned();
        file.site.certificate = Some("# a\nb\n".to_owned());
        file.share = Share {
            address: "nas:/export/a/".parse().unwrap(),
            directory: "/mnt/my share".into(),
            ..Share::default()
        };
        file.vm_template.datastore = "数据存储 01".to_owned();
        file.vm_template.os_version = Some("Other Linux(64 bit)".to_owned());
        file.registry.pull_user = Some("robot$nodes+pull".to_owned());
        file
    }

    #[test]
    fn reads_what_it_writes_also_from_windows() {
        let text = example().render();
        assert_eq!(SiteFile::parse(&text).unwrap(), example());
        let windows = format!("\u{feff}{}", text.replace('\n', "\r\n"));
        assert_eq!(SiteFile::parse(&windows).unwrap(), example());
    }

    #[test]
    fn reads_a_file_without_a_format_and_the_example_of_a_bucket() {
        let text = example().render().replace("format: 1\n", "");
        assert_eq!(SiteFile::parse(&text).unwrap(), example());
        let file = SiteFile::parse(&text.replace("# s3:", "s3:")).unwrap();
        assert_eq!(file.s3.unwrap().name, "backups");
    }

    #[test]
    fn reads_a_cifs_share_as_people_write_it() {
        for address in ["//nas/a/", r"\\nas\a", "smb://nas/a"] {
            let mut file = example();
            file.share.cifs = Some(Cifs {
                address: address.to_owned().try_into().unwrap(),
                user: Some(r"LAB\hosts".to_owned()),
            });
            assert!(file.render().contains("//nas/a"));
            assert_eq!(SiteFile::parse(&file.render()).unwrap(), file);
        }
        let text = example().render().replace("# cifs:", "cifs:");
        assert!(SiteFile::parse(&text).unwrap().share.cifs.is_some());
    }

    #[test]
    fn names_the_mistake_and_shows_no_password() {
        for (right, wrong, expected) in [
            ("site:\n", "site:\n  password: hunter2\n", "password"),
            ("https://", "https://me:hunter2@", "site.url"),
            ("https://", "http://", "site.url"),
            ("nas:/", "nfs://nas/", "HOST:/PATH"),
            ("format: 1", "format: 2\nnew: 1", "later bundle"),
            ("/mnt", "~", "share.directory"),
            ("# cifs: {address: //", "cifs: {address: ", "//HOST/SHARE"),
            (
                "# cifs: {address: //",
                "cifs: {address: //me:hunter2@",
                "//HOST/SHARE",
            ),
            ("# cifs: {", "cifs: {password: hunter2, ", "password"),
            (
                "share: #",
                "share:\n  bootstrapISOs: cifs #",
                "needs share.cifs",
            ),
            ("pullUser", "pulluser", "pullUser"),
        ] {
            let error = SiteFile::parse(&example().render().replace(right, wrong)).unwrap_err();
            let error = format!("{error:#}");
            assert!(
                error.contains(expected) && !error.contains("hunter2"),
                "{error}"
            );
        }
    }
}
