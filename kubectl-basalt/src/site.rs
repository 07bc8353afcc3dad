//! `kubectl basalt site`: runs a command of the adapter with the login of a site.

use anyhow::{Context, Result};
use kubectl_basalt::{
    access::{
        adapter::{Adapter, LONG_TIMEOUT},
        read::Target,
        sites,
    },
    orphans::Login,
};
use tokio::time::timeout;

use crate::arguments::SiteCommand;

pub async fn run(target: &Target, command: &SiteCommand) -> Result<u8> {
    let (name, call) = match command {
        SiteCommand::Check(call) => ("check", call),
        SiteCommand::Import(call) => ("import", call),
    };
    let adapter = Adapter::find(&target.client).await?;
    let login = Login::new(
        call.identity.clone(),
        &target.namespace,
        &call.credentials_secret,
    );
    let secret = sites::credentials(&target.client, adapter.namespace(), &login)
        .await
        .with_context(|| format!("cannot read {login}"))?;
    let input = sites::as_input(&secret)?;
    let mut arguments = vec![name];
    arguments.extend(call.arguments.iter().map(String::as_str));
    let ended = timeout(
        LONG_TIMEOUT,
        adapter.execute(&arguments, &input, &mut tokio::io::stdout()),
    )
    .await
    .context("the adapter has not finished")??;
    if ended.has_succeeded {
        return Ok(0);
    }
    eprintln!("{}", ended.problem.trim_end());
    Ok(1)
}
