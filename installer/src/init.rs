//! `basalt-install init`.

use std::{
    env, fs,
    io::{self, IsTerminal},
    path::{self, Path},
};

use anyhow::{Context, Result, anyhow, ensure};
use k8s_openapi::api::core::v1::Secret;
use kubectl_basalt::{
    access::{sites, terminal},
    class,
    inventory::Inventory,
    new::{self, Additions, Ask, Interview, Question, Registry},
};
use local_cluster::process::path_flag;
use serde::Deserialize;

use crate::{
    adapter::{self, RECORD_FILE},
    arguments::Init,
    bundle::Bundle,
    cluster_file::ClusterFile,
    configuration::shell_word,
    folder::{CLUSTER_FILE, SITE_FILE},
    logins::Login,
    site_file::{Cifs, RegistryUsers, Share, Site, SiteFile, VmTemplate, site_url},
};

/// The output of the adapter's command `certificate`.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Presented {
    fingerprint: String,
    ca_bundle: String,
}

pub async fn run(bundle: &Bundle, options: &Init) -> Result<()> {
    let flags = &options.cluster;
    let name = &flags.name;
    let folder = Path::new(name);
    ensure!(
        flags.identity.is_none(),
        "--identity: the first cluster uses the login of the site"
    );
    for file in [SITE_FILE, CLUSTER_FILE] {
        ensure!(
            !folder.join(file).exists(),
            "{name}/{file} exists; edit it, or choose another name"
        );
    }
    // A directory that cannot be written must show before the questions.
    tempfile::tempfile_in(".").context("cannot write to the current directory")?;
    let mut on_terminal = terminal::ask;
    let mut interview = Interview::new(
        io::stdin()
            .is_terminal()
            .then_some::<Ask<'_>>(&mut on_terminal),
    );

    let site = site(&mut interview, bundle, options).await?;
    let secret = Login::at_site(&site)?.site_secret(class::CREDENTIALS_SECRET, &site, None);
    let mut inventory = inventory(bundle, &secret, name).await?;
    let templates = inventory.vm_templates.get_or_insert_default();
    if flags.vm_template.is_none() {
        templates.clear();
    }
    templates.push(bundle.index.node_image.clone());

    let share = share(&mut interview, options)?;
    let mut registry = Registry::collect(&mut interview, flags)?;
    let users = registry_users(&mut interview, options)?;
    if users.pull_user.is_some() {
        registry
            .login_secret
            .get_or_insert_with(|| "registry-login".to_owned());
    }
    let additions = Additions {
        registry: Some(registry),
        control_plane_ha: true,
        is_management_cluster: true,
        backup: None,
    };
    let cluster = new::continue_with(&mut interview, flags, &inventory, additions)?;
    let vm_template = vm_template(
        &mut interview,
        options,
        &inventory,
        &ClusterFile::parse(&cluster)?,
    )?;
    interview.check()?;

    let settings = SiteFile {
        site,
        share,
        vm_template,
        registry: users,
        ..SiteFile::default()
    };
    fs::create_dir_all(folder)?;
    fs::write(folder.join(CLUSTER_FILE), cluster)?;
    fs::write(folder.join(SITE_FILE), settings.render())?;
    let program = env::args_os().next().unwrap_or_default();
    println!(
        "\nWrote {name}/{SITE_FILE} and {name}/{CLUSTER_FILE}. Read them, and create the cluster:"
    );
    println!("    {} up {name}", shell_word(program.as_ref()));
    Ok(())
}

/// No folder exists yet, so a failure leaves only the record of the site's answers.
async fn inventory(bundle: &Bundle, secret: &Secret, name: &str) -> Result<Inventory> {
    let record = tempfile::tempdir_in(".")?;
    let mut list = bundle.programs().command(adapter::PROGRAM);
    list.args(["inventory", "--output=json"])
        .arg(path_flag("record", record.path()));
    adapter::json(&mut list, &sites::as_input(secret)?)
        .await
        .map_err(|error| {
            let kept = format!("{name}-{RECORD_FILE}");
            let note = match fs::rename(record.path().join(RECORD_FILE), &kept) {
                Ok(()) => format!(
                    "\n\nTo report a problem, attach {kept}, which has no names or secrets."
                ),
                Err(_) => String::new(),
            };
            anyhow!("cannot read the site: {error:#}{note}")
        })
}

/// Asks for the site, and returns only if the user trusts its certificate.
async fn site(interview: &mut Interview<'_>, bundle: &Bundle, options: &Init) -> Result<Site> {
    let url = interview.answer(
        Question::new("site-url", "URL of the site's API (VRM)"),
        options.site_url.as_deref(),
        site_url,
    )?;
    let user = interview.text(
        Question::new("site-user", "User at the site"),
        options.site_user.as_deref(),
    )?;
    interview.check()?;
    let mut read = bundle.programs().command(adapter::PROGRAM);
    let Presented {
        fingerprint,
        ca_bundle,
    } = adapter::json(read.args(["certificate", "--output=json", &url]), &[]).await?;
    eprintln!("\nThe certificate of the site has the SHA-256 fingerprint\n{fingerprint}");
    let is_trusted = if let Some(expected) = &options.site_fingerprint {
        is_same_fingerprint(expected, &fingerprint)
    } else {
        let question = Question::new(
            "site-fingerprint",
            "Is that the fingerprint from your administrators (yes or no)",
        );
        interview.answer(question, None, |answer| {
            Ok(["y", "yes"].contains(&answer.to_lowercase().as_str())
                || is_same_fingerprint(answer, &fingerprint))
        })?
    };
    ensure!(
        is_trusted,
        "the certificate is not confirmed by you or by --site-fingerprint, so no password was sent"
    );
    Ok(Site {
        url,
        id: options.site_id.clone(),
        user,
        user_type: Some(options.site_user_type.clone()),
        certificate: Some(ca_bundle),
    })
}

/// Accepts the forms of OpenSSL and of browsers.
fn is_same_fingerprint(typed: &str, presented: &str) -> bool {
    let digits = |text: &str| {
        text.rsplit('=')
            .next()
            .unwrap_or_default()
            .replace([':', ' '], "")
            .to_lowercase()
    };
    digits(typed) == digits(presented)
}

fn share(interview: &mut Interview<'_>, options: &Init) -> Result<Share> {
    let address = interview.answer(
        Question::new("share", "NFS share as HOST:/PATH"),
        options.share.as_deref(),
        str::parse,
    )?;
    let directory = interview.answer(
        Question::new("share-directory", "Directory in which it is mounted here"),
        options.share_directory.as_deref(),
        |answer| {
            let directory = new::path_in(answer);
            ensure!(directory.is_dir(), "{answer} is not a directory");
            Ok(path::absolute(directory)?)
        },
    )?;
    Ok(Share {
        address,
        directory,
        cifs: cifs(interview, options)?,
        bootstrap_isos: None,
    })
}

fn cifs(interview: &mut Interview<'_>, options: &Init) -> Result<Option<Cifs>> {
    let address = interview.answer(
        Question::new("cifs-share", "The same share through CIFS, as //HOST/SHARE").optional(),
        options.cifs_share.as_deref(),
        |answer| {
            (!answer.is_empty())
                .then(|| answer.to_owned().try_into())
                .transpose()
        },
    )?;
    let Some(address) = address else {
        return Ok(None);
    };
    let user = interview.answer(
        Question::new("cifs-user", "User with whom the hosts read it").optional(),
        options.cifs_user.as_deref(),
        user,
    )?;
    Ok(Some(Cifs { address, user }))
}

fn user(answer: &str) -> Result<Option<String>> {
    ensure!(
        !answer.contains(':'),
        "write only the name; `up` asks for the password"
    );
    Ok((!answer.is_empty()).then(|| answer.to_owned()))
}

fn registry_users(interview: &mut Interview<'_>, options: &Init) -> Result<RegistryUsers> {
    Ok(RegistryUsers {
        push_user: interview.answer(
            Question::new("push-user", "User who pushes images").optional(),
            options.push_user.as_deref(),
            user,
        )?,
        pull_user: interview.answer(
            Question::new("pull-user", "User with whom nodes pull images").optional(),
            options.pull_user.as_deref(),
            user,
        )?,
    })
}

fn vm_template(
    interview: &mut Interview<'_>,
    options: &Init,
    inventory: &Inventory,
    cluster: &ClusterFile,
) -> Result<VmTemplate> {
    Ok(VmTemplate {
        compute_cluster: interview.text(
            Question::new(
                "template-compute-cluster",
                "Compute cluster of the VM template",
            )
            .among(inventory.compute_clusters.as_deref()),
            options
                .template_compute_cluster
                .as_deref()
                .or(cluster.placement("computeCluster")),
        )?,
        datastore: interview.text(
            Question::new("template-datastore", "Datastore of the VM template")
                .among(inventory.datastores.as_deref()),
            options
                .template_datastore
                .as_deref()
                .or(cluster.placement("datastore")),
        )?,
        ..VmTemplate::default()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn compares_whole_fingerprints_in_any_form() {
        for typed in ["3fa2b1", "3F A2 B1", "sha256 Fingerprint=3F:A2:B1"] {
            assert!(is_same_fingerprint(typed, "3F:A2:B1"), "{typed}");
        }
        for typed in ["", "3F:A2", "3F:A2:B2", "yes"] {
            assert!(!is_same_fingerprint(typed, "3F:A2:B1"), "{typed}");
        }
    }
}
