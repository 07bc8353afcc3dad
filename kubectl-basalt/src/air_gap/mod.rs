//! `kubectl basalt images`: lists container images, saves them in an archive, and pushes that to
//! the registry of a site.

mod archive;
mod program;
mod selection;

use anyhow::Result;

use crate::arguments::{Images, Output};

pub async fn run(command: &Images) -> Result<()> {
    match command {
        Images::List {
            selection,
            output: Output::Json,
        } => {
            println!(
                "{}",
                serde_json::to_string_pretty(&selection::plan(selection).await?)?
            );
        }
        Images::List {
            selection,
            output: Output::Text,
        } => {
            let images = selection::plan(selection).await?.images;
            let width = images
                .iter()
                .map(|image| image.source.len())
                .max()
                .unwrap_or_default();
            println!("{:width$}  TARGET", "SOURCE");
            for image in images {
                println!("{:width$}  {}", image.source, image.target);
            }
        }
        Images::Save {
            selection,
            archive,
            all_platforms,
        } => {
            archive::save(
                selection::plan(selection).await?.images,
                archive,
                *all_platforms,
            )
            .await?;
        }
        Images::Push {
            archive,
            cert_dir,
            user,
        } => archive::push(archive, cert_dir.as_deref(), user.as_deref()).await?,
    }
    Ok(())
}
