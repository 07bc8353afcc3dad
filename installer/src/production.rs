//! The last stages of `up` and `rescue`: what a cluster that manages itself needs for years.

use anyhow::Result;
use k8s_openapi::api::core::v1::Secret;
use kube::ResourceExt;

use crate::{
    adapter::Adapter,
    backups, class, kubeconfig,
    kubernetes::Kubernetes,
    logins::Logins,
    media::Delivery,
    protection, providers,
    session::Session,
    state::State,
    store::Store,
    waiting::{self, Goal},
};

/// Applies the settings, and ends with a verified snapshot. It replaces no machine.
pub async fn finish(session: &mut Session<'_>, logins: &Logins, store: &Store<'_>) -> Result<()> {
    let installation = session.installation;
    let screen = &installation.screen;
    let own = kubeconfig::connect(store).await?;
    session.state.management_id = Some(own.management_id().await?);
    session.adopt()?;
    let applied = async {
        kubeconfig::save(&own).await?;
        let of_site = site_secret(&own, logins, &session.state).await?;
        apply_logins(&own, &of_site, logins).await?;
        providers::install(&own).await?;
        waiting::retry(screen, async || class::upgrade(&own).await).await?;
        waiting::retry(screen, async || protection::add(&own).await).await?;
        waiting::retry(screen, async || announce_login(&own).await).await?;
        backups::configure(&own, store).await
    };
    screen.stage("Applying the settings", applied).await?;
    wait(&own).await?;
    screen
        .stage("Taking a snapshot", backups::take_snapshot(&own, store))
        .await
}

pub async fn wait(own: &Kubernetes<'_>) -> Result<()> {
    let screen = &own.installation.screen;
    let done = async {
        // Until then, the conditions can be those from before an outage.
        waiting::retry(screen, async || providers::ensure_running(own).await).await?;
        waiting::until(own, Goal::Done).await
    };
    screen
        .stage("Waiting until the cluster manages itself", done)
        .await
}

/// Returns the Secret of the site for a management cluster, with the way for bootstrap ISOs that
/// this cluster has, or else that the test VM has found.
pub async fn site_secret(
    management: &Kubernetes<'_>,
    logins: &Logins,
    state: &State,
) -> Result<Secret> {
    let installation = management.installation;
    let name = installation.cluster.credentials_secret();
    let earlier = management.secrets().get_opt(name).await?;
    let delivery = earlier
        .as_ref()
        .map_or_else(|| state.delivery.clone(), Delivery::of);
    let mut secret = Adapter::new(installation, &logins.site).secret;
    delivery.add_to(
        &mut secret,
        &installation.settings.share,
        logins.cifs.as_ref(),
        earlier.as_ref(),
    );
    Ok(secret)
}

/// Writes the Secrets for the site and the registry.
pub async fn apply_logins(
    management: &Kubernetes<'_>,
    of_site: &Secret,
    logins: &Logins,
) -> Result<()> {
    let installation = management.installation;
    let cluster = &installation.cluster;
    let screen = &installation.screen;
    match cluster.identity() {
        Some(name) => screen.detail(&format!("the Secret of the identity {name} is not changed")),
        None => management.apply_secret(of_site.clone()).await?,
    }
    let Some((login, name)) = logins.pull.as_ref().zip(cluster.registry_login_secret()) else {
        return Ok(());
    };
    let secret = login.registry_secret(name);
    let earlier = management.secrets().get_opt(name).await?;
    if earlier.is_some_and(|earlier| earlier.data != secret.data) {
        screen.detail(&format!(
            "warning: only new machines get the new login of the registry. Start a rollout of each \
             cluster\nthat uses Secret {name}, as \"Replace machines\" in clusters.md describes."
        ));
    }
    management.apply_secret(secret).await
}

/// The provider does not watch Secrets, but reads that of a changed `DCSCluster` at once.
async fn announce_login(own: &Kubernetes<'_>) -> Result<()> {
    let name = own.installation.cluster.credentials_secret();
    let Some(secret) = own.secrets().get_metadata_opt(name).await? else {
        return Ok(());
    };
    let version = secret.resource_version().unwrap_or_default();
    let annotation = format!("infrastructure.cluster.x-k8s.io/login-version={version}");
    own.kubectl(
        &[
            "annotate",
            "dcsclusters",
            "--all",
            "--overwrite",
            &annotation,
        ],
        None,
    )
    .await
}
