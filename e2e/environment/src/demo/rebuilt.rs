//! Restarts a provider of the running demo when its program was built again.

use std::{
    convert::Infallible,
    path::Path,
    time::{Duration, SystemTime},
};

use anyhow::Result;
use xtask::progress::Progress;

use crate::{
    environment::Environment,
    providers::{ALL, BACKUP},
};

const INTERVAL: Duration = Duration::from_millis(500);

/// Watches the programs. One that fails to start gets another try after its next build.
pub async fn restart_after_builds(
    environment: &mut Environment,
    progress: &Progress,
) -> Infallible {
    let binaries = environment.inputs.binaries.clone();
    let mut programs: Vec<_> = environment
        .pids()
        .into_keys()
        .map(|name| (built_at(&binaries, &name), name))
        .collect();
    loop {
        tokio::time::sleep(INTERVAL).await;
        for (running, name) in &mut programs {
            let built = built_at(&binaries, name);
            if built.is_some() && built != *running {
                *running = built;
                progress.line(match restart(environment, name).await {
                    Ok(()) => format!("Restarted {name} with its new build."),
                    Err(error) => format!("The new build of {name} does not start: {error:#}"),
                });
            }
        }
    }
}

fn built_at(binaries: &Path, name: &str) -> Option<SystemTime> {
    binaries
        .join(format!("basalt-{name}"))
        .metadata()
        .ok()?
        .modified()
        .ok()
}

async fn restart(environment: &mut Environment, name: &str) -> Result<()> {
    match ALL
        .into_iter()
        .chain([BACKUP])
        .find(|provider| provider.name == name)
    {
        Some(provider) => {
            environment.stop_manager(provider).await;
            environment.start_manager(provider).await
        }
        None => environment.restart_adapter(&[]).await,
    }
}
