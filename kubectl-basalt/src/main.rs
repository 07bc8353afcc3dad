//! `kubectl basalt`: reads objects of a management cluster and prints why they are not moving. Only
//! the commands for namespaces, logins, backups, restores and rotations write, and `doctor --pod-network`.

#![forbid(unsafe_code)]

mod air_gap;
mod arguments;
mod backup;
mod dry_run;
mod explain;
mod kubeconfig;
mod like;
mod new_file;
mod own_cluster;
mod preview;
mod restore;
mod rights;
mod rotate;
mod site;
mod site_facts;
mod workload;

use std::{path::Path, process::ExitCode};

use anyhow::Result;
use clap::Parser;
use jiff::Timestamp;
use kubectl_basalt::{
    access::{
        adapter, add_ons, expiry, outage,
        read::{self, Target},
        secrets, sites,
    },
    cause::Explainer,
    doctor::{Diagnosis, Facts, Level},
    object::Objects,
    overview::{self, Overview},
    registry::Registry,
    support::{self, Archive},
    text,
};

use self::arguments::{Arguments, Command, Doctor, Output, Scope};

/// Exit code if the objects could not be read.
const UNREADABLE: u8 = 2;

#[tokio::main]
async fn main() -> ExitCode {
    let arguments = Arguments::parse();
    match run(&arguments).await {
        Ok(code) => ExitCode::from(code),
        Err(error) => {
            let error = outage::explain(error, &arguments.connection).await;
            eprintln!("error: {}", outage::describe(&error));
            ExitCode::from(UNREADABLE)
        }
    }
}

async fn run(arguments: &Arguments) -> Result<u8> {
    // Only the first call can succeed, and another provider would serve as well.
    let _ = rustls::crypto::aws_lc_rs::default_provider().install_default();
    // Commands of the adapter can take longer than other calls.
    let silence = match arguments.command {
        Command::Site(_) => adapter::LONG_TIMEOUT,
        Command::New(_)
        | Command::Plan(_)
        | Command::Orphans(_)
        | Command::Report { .. }
        | Command::Doctor(Doctor { sites: true, .. }) => adapter::TIMEOUT,
        _ => read::TIMEOUT,
    };
    let connect = async || -> Result<Target> {
        let target = read::connect(&arguments.connection, silence).await?;
        if let Some(warning) = expiry::of_login(&arguments.connection).await {
            eprintln!("warning: {warning}");
        }
        outage::probe(&target.client).await?;
        Ok(target)
    };
    match &arguments.command {
        Command::Describe(options) => {
            explain::once(&connect().await?, options, text::describe).await
        }
        Command::Why {
            options,
            watch: false,
        } => explain::once(&connect().await?, options, text::why).await,
        Command::Why {
            options,
            watch: true,
        } => explain::watch(&connect().await?, options).await,
        Command::New(options) => {
            let target = match connect().await {
                Ok(target) => Ok(target),
                Err(error) => Err(outage::explain(error, &arguments.connection).await),
            };
            new_file::run(target, options).await
        }
        Command::Namespace { name, like } => {
            like::prepare_namespace(&connect().await?, name, like.as_deref()).await
        }
        Command::Plan(options) => {
            preview::run(
                connect().await?,
                arguments.connection.namespace.as_deref(),
                options,
            )
            .await
        }
        Command::Clusters(scope) => list_clusters(&connect().await?, scope).await,
        Command::Kubeconfig(options) => kubeconfig::run(&connect().await?, options).await,
        Command::Doctor(options) => doctor(&connect().await?, options).await,
        Command::Orphans(scope) => list_orphans(&connect().await?, scope).await,
        Command::Site(command) => site::run(&connect().await?, command).await,
        Command::Report {
            archive,
            all_namespaces,
        } => report(&connect().await?, archive, *all_namespaces).await,
        Command::Backup { cluster } => backup::request(&connect().await?, cluster).await,
        Command::Backups { cluster, scope } => {
            backup::list(&connect().await?, cluster.as_deref(), scope).await
        }
        Command::Rotate(options) => rotate::run(&connect().await?, options).await,
        Command::Restore(options) => restore::run(&connect().await?, options).await,
        Command::Images(command) => air_gap::run(command).await.map(|()| 0),
    }
}

async fn doctor(connection: &Target, options: &Doctor) -> Result<u8> {
    let client = &connection.client;
    let namespace = options.scope.namespace(&connection.namespace);
    let listed = read::objects(client, namespace, &read::DOCTOR).await?;
    let installed = read::installation(client).await;
    let mut objects = listed.objects;
    objects.extend(installed.objects);
    let details = read::optional(client, namespace, &read::DOCTOR_DETAILS).await;
    objects.extend(details.objects);
    // Leases are compared with this time, so it is read before the slower checks.
    let server_time = read::server_time(client).await;
    let now = Timestamp::now();
    // It only has annotations that silence checks: without it, more is reported and not less.
    if let Ok(system) = read::management_cluster(client).await {
        objects.push(serde_json::from_value(serde_json::to_value(system)?)?);
    }
    let objects = Objects::new(objects);
    let mut facts = Facts {
        now: server_time.unwrap_or(now),
        clock_difference: server_time.map(|time| now.duration_since(time)),
        missing_rights: rights::missing(client, &objects, namespace).await.ok(),
        list_errors: [listed.errors, installed.errors].concat(),
        missing_details: details.errors,
        add_ons: add_ons::observe(client, objects.of_kind("Cluster")).await,
        ..Facts::default()
    };
    if options.secrets {
        match secrets::read(client, &objects).await {
            Ok(stored) => facts.secrets = Some(stored),
            Err(error) => facts.unreadable.push(format!("{error:#}")),
        }
    }
    if options.sites {
        let checked = sites::check(client, &objects, namespace).await;
        facts.sites = Some(checked.found);
        facts.unreadable.extend(checked.unreadable);
    }
    if options.network {
        let members = workload::members(client, &objects).await;
        facts.members = Some(members.found);
        facts.unreadable.extend(members.unreadable);
    }
    if options.pod_network {
        facts.pod_networks = Some(workload::pod_networks(client, &objects).await);
    }
    let diagnosis = Diagnosis::new(&objects, &facts);
    match options.scope.output {
        Output::Json => println!("{}", serde_json::to_string_pretty(&diagnosis)?),
        Output::Text => print!("{}", diagnosis.to_text()?),
    }
    Ok(if options.strict {
        diagnosis.exit_code_from(Level::Warning)
    } else {
        diagnosis.exit_code()
    })
}

async fn list_clusters(connection: &Target, scope: &Scope) -> Result<u8> {
    let client = &connection.client;
    let namespace = scope.namespace(&connection.namespace);
    let (listed, stopped) = tokio::join!(
        read::objects(client, namespace, &read::OVERVIEW),
        read::stopped_providers(client)
    );
    let listed = listed?;
    let now = Timestamp::now();
    let explainer = Explainer {
        registry: &Registry::load()?,
        now,
    };
    let overview = Overview {
        clusters: overview::lines(&Objects::new(listed.objects), explainer),
        unreadable: listed.errors.iter().map(ToString::to_string).collect(),
        stopped_providers: stopped.found,
    };
    match scope.output {
        Output::Json => println!("{}", serde_json::to_string_pretty(&overview)?),
        Output::Text => print!("{}", overview.to_text(now)),
    }
    Ok(if overview.unreadable.is_empty() {
        0
    } else {
        UNREADABLE
    })
}

async fn list_orphans(connection: &Target, scope: &Scope) -> Result<u8> {
    let report = sites::orphans(&connection.client, scope.namespace(&connection.namespace)).await?;
    match scope.output {
        Output::Json => println!("{}", serde_json::to_string_pretty(&report)?),
        Output::Text => print!("{}", report.to_text()?),
    }
    Ok(report.exit_code())
}

async fn report(target: &Target, path: &Path, all_namespaces: bool) -> Result<u8> {
    let namespace = (!all_namespaces).then_some(target.namespace.as_str());
    let mut archive = Archive::default();
    eprintln!("Reading the management cluster …");
    let objects = support::add_cluster(&mut archive, "cluster", &target.client, namespace).await?;
    eprintln!("Reading the sites …");
    support::add_sites(&mut archive, &target.client, &objects).await;
    archive.write(path)?;
    for unreadable in archive.unreadable() {
        eprintln!("warning: the archive lacks {unreadable}");
    }
    println!(
        "Wrote {}. It has names and addresses, so read it before you share it.",
        path.display()
    );
    Ok(0)
}
