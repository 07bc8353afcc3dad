//! Follows `docs/application.md`. The cluster does not manage itself here.

use std::{fs, time::Duration};

use anyhow::Result;
use environment::{Environment, cluster::Shape, example, inventory::IMAGE, steps, versions};
use xtask::progress::Progress;

use super::{manual, user::User, volumes};

pub async fn run(environment: &mut Environment, shape: &Shape, progress: &Progress) -> Result<()> {
    let mut user = User::new(environment, shape, progress)?;
    user.timeout = Duration::from_secs(1500);
    steps::apply_as_user(environment, &example::prerequisites(shape)?).await?;
    fs::create_dir_all(user.dir.join(&shape.name))?;
    let file = format!("{}/cluster.yaml", shape.name);
    fs::write(user.dir.join(&file), example::basic(shape)?)?;
    user.run(environment, &format!("kubectl apply --filename {file}"))
        .await?;
    steps::available(environment, shape, progress).await?;
    user.install(environment).await?;
    for text in ["keygen", "folder: "] {
        user.follow(environment, text).await?;
    }

    user.values = vec![
        ("prod", shape.name.clone()),
        ("10.0.1.36", shape.worker_address(20).to_string()),
    ];
    let page = manual::read("docs/application.md")?
        .replace(&manual::vm_template()?, IMAGE)
        .replace(&manual::previous_vm_template()?, &shape.vm_template);
    for step in xtask::manual::steps(&page, "prod/cluster.yaml") {
        user.take(environment, &step).await?;
    }
    let delete = "kubectl --kubeconfig *-dev-1.kubeconfig --namespace shop delete \
                  statefulsets,persistentvolumeclaims --all";
    user.run(environment, delete).await?;
    let upgraded = Shape {
        version: versions::pinned()?,
        ..shape.clone()
    };
    volumes::finish(environment, &upgraded, progress).await
}
