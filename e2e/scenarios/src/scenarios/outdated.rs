//! The manifest of a cluster without a class is applied again with another setting.

use anyhow::{Context, Result, ensure};
use environment::{Environment, cluster::Shape, edit, steps};
use serde_json::json;
use xtask::progress::Progress;

use super::user::User;
use crate::invariants;

const WATCH: &str = "kubectl basalt why --watch";

pub async fn run(environment: &mut Environment, shape: &Shape, progress: &Progress) -> Result<()> {
    let user = User::new(environment, shape, progress)?;
    let mut objects = shape.objects()?;
    steps::apply_as_user(environment, &objects).await?;
    let why = user.run(environment, WATCH).await?;
    ensure!(!why.contains("OUTDATED"), "new machines count as outdated");
    for config in edit::kubeadm_configs(&mut objects) {
        config["ntp"] = json!({"enabled": true, "servers": ["127.0.0.123"]});
    }
    steps::apply_as_user(environment, &objects).await?;
    let why = user.run(environment, WATCH).await?;
    ensure!(!why.contains("as desired"), "the worker lacks the setting");
    let (_, command) = why.split_once("Replace ").context("why names no command")?;
    let doctor = user
        .run(environment, "kubectl basalt doctor || true")
        .await?;
    ensure!(
        doctor.contains(command.trim()),
        "doctor does not name the command"
    );
    let why = user
        .run(environment, &format!("{command}\n{WATCH}"))
        .await?;
    ensure!(
        why.contains("as desired"),
        "the command has not replaced the worker"
    );
    invariants::hold(environment, shape).await?;
    steps::delete(environment, shape, progress).await
}
