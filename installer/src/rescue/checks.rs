//! Checks what a restore needs, before anything is stopped or deleted.

use anyhow::{Context, Result, ensure};
use backup::{Objects, text};
use cluster_api::version::Version;
use formats::bundle::Provider;
use kubectl_basalt::{
    access::{push::RegistryOperation, read},
    inventory::Inventory,
};
use serde_json::{Value, json};

use super::data::Data;
use crate::{
    adapter::Adapter,
    configuration, import,
    installation::Installation,
    logins::{Login, Logins},
    probe,
    registry::Registry,
    session::Session,
    share,
    state::Rescue,
};

/// Changes nothing.
pub async fn before_restore(adapter: &Adapter<'_>, data: &Data<'_>, plan: &Rescue) -> Result<()> {
    let Installation {
        bundle,
        settings,
        screen,
        ..
    } = adapter.installation;
    bundle.verify()?;
    // New machines get their boot media from the share.
    share::check(&settings.share.directory, &[])?;
    if settings.s3.is_none() && (plan.is_rollback || plan.current.is_some()) {
        share::check(&settings.share.backups(), &[])?;
    }
    let inventory: Inventory = adapter.examine("inventory").await?;
    ensure_template(Objects(data.objects), &inventory)?;
    if let Some(snapshot) = &plan.snapshot {
        let verified = data.verify(snapshot.time).await;
        verified.with_context(|| format!("the snapshot {} cannot be restored", snapshot.name))?;
        screen.detail(&format!("the snapshot {} is intact", snapshot.name));
    }
    match installed_providers(data, plan).await {
        Ok(installed) => ensure_versions(&installed, &bundle.index.providers)?,
        Err(error) => screen.detail(&format!(
            "warning: the installed versions are unknown: {error:#}"
        )),
    }
    Ok(())
}

fn ensure_template(objects: Objects<'_>, inventory: &Inventory) -> Result<()> {
    let reference = "/spec/machineTemplate/spec/infrastructureRef/name";
    let names = objects
        .of_kind("KubeadmControlPlane")
        .map(|owner| text(owner, reference));
    for name in names {
        let mut templates = objects.of_kind("DCSMachineTemplate");
        let template = templates.find(|template| template["metadata"]["name"] == name);
        let template =
            template.with_context(|| format!("the objects lack DCSMachineTemplate {name}"))?;
        let needed = text(template, "/spec/template/spec/vmTemplateName");
        let mut listed = inventory.vm_templates.iter();
        ensure!(
            listed.all(|listed| listed.iter().any(|found| found == needed)),
            "the site lacks the VM template {needed}; run `import` of the bundle that has it"
        );
    }
    Ok(())
}

async fn installed_providers(data: &Data<'_>, plan: &Rescue) -> Result<Vec<Value>> {
    if !plan.is_rollback {
        return data.providers().await;
    }
    let own = probe::connect(data.store).await?;
    let listed = own.list(read::PROVIDER).await?;
    Ok(listed.iter().map(|provider| json!(provider)).collect())
}

/// The kinds of an earlier bundle would drop the fields that they lack.
fn ensure_versions(installed: &[Value], bundled: &[Provider]) -> Result<()> {
    for provider in bundled {
        let label = &provider.label;
        for found in installed
            .iter()
            .filter(|found| found["metadata"]["name"] == *label)
        {
            let version = text(found, "/version");
            ensure!(
                version.parse::<Version>()? <= provider.version.parse()?,
                "the cluster has {label} {version}, and this bundle only {}; use the bundle that \
                 was installed last, or a later one",
                provider.version
            );
        }
    }
    Ok(())
}

/// Makes sure that new machines can pull the images of this bundle. It asks for a password only if
/// the stored one is refused, or an image is missing.
pub async fn provide_images(
    session: &mut Session<'_>,
    logins: &mut Logins,
    objects: &[Value],
) -> Result<()> {
    let installation = session.installation;
    let Installation {
        cluster, settings, ..
    } = installation;
    let can_pull = async |login: Option<&Login>| {
        Registry::new(installation, login)?
            .check(RegistryOperation::Pull)
            .await
    };
    let name = cluster.registry_login_secret();
    let stored = name.and_then(|name| Objects(objects).secret(name, "auth"));
    logins.pull = stored.and_then(|entry| Login::of_registry_entry(&entry));
    session.hide(logins.all());
    if can_pull(logins.pull.as_ref()).await.is_err() {
        logins.pull = Login::for_pull(settings)?;
        session.hide(logins.all());
        let pulled = can_pull(logins.pull.as_ref()).await;
        pulled.with_context(|| format!("cannot pull from {}", cluster.registry))?;
    }
    if Registry::new(installation, logins.pull.as_ref())?
        .is_complete()
        .await?
    {
        return configuration::keep(installation);
    }
    logins.push = Login::for_push(settings)?;
    session.hide(logins.all());
    import::publish_release(installation, logins).await
}

#[cfg(test)]
mod tests {
    use formats::bundle::ProviderKind;

    use super::*;

    #[test]
    fn refuses_a_bundle_that_is_older_than_the_installation() {
        let bundled = [Provider {
            name: "backup".to_owned(),
            kind: ProviderKind::AddOn,
            label: "addon-backup".to_owned(),
            version: "v0.9.0".to_owned(),
            components: String::new(),
        }];
        for (version, is_accepted) in [("v0.8.0", true), ("v0.9.0", true), ("v0.10.0", false)] {
            let installed = [json!({"metadata": {"name": "addon-backup"}, "version": version})];
            assert_eq!(ensure_versions(&installed, &bundled).is_ok(), is_accepted);
        }
    }

    #[test]
    fn refuses_a_site_without_the_vm_template_of_the_control_plane() {
        let reference = json!({"spec": {"infrastructureRef": {"name": "t"}}});
        let spec = json!({"template": {"spec": {"vmTemplateName": "node"}}});
        let objects = [
            json!({"kind": "KubeadmControlPlane", "spec": {"machineTemplate": reference}}),
            json!({"kind": "DCSMachineTemplate", "metadata": {"name": "t"}, "spec": spec}),
        ];
        for (listed, is_accepted) in [(Some("node"), true), (Some("other"), false), (None, true)] {
            let inventory = Inventory {
                vm_templates: listed.map(|name| vec![name.to_owned()]),
                ..Inventory::default()
            };
            assert_eq!(
                ensure_template(Objects(&objects), &inventory).is_ok(),
                is_accepted
            );
        }
    }
}
