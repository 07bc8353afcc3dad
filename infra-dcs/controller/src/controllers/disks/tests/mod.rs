//! Tests the state machine of persistent disks against a model of a site: in each phase, after a
//! crash in each phase, and with random events.

mod fixture;
mod invariant;
mod ownership;
mod phases;
mod replacement;
mod site;

use dcs_proto::v1;

use super::decide::DesiredAttachment;
use crate::api::pool::PersistentDisk;
use fixture::{CrashPoint, Fixture};
use site::Model;

const NAME: &str = "pool-48fbf301";
const DATA_DISKS: u32 = 2;

fn mark() -> v1::Owner {
    v1::Owner {
        resource: "ns/pool/10.0.0.7/0".into(),
        uid: "pool-uid".into(),
        management_cluster: "mc".into(),
        cluster: "ns/c".into(),
        ..v1::Owner::default()
    }
}

fn declared() -> PersistentDisk {
    PersistentDisk {
        slot: 0,
        quantity_gb: 40,
        datastore_cluster_name: Some("dsc".into()),
        ..PersistentDisk::default()
    }
}

fn attach(vm: &str) -> DesiredAttachment {
    DesiredAttachment::Attach {
        vm: vm.into(),
        used: false,
    }
}

fn detach(vm: &str) -> DesiredAttachment {
    DesiredAttachment::Detach { vm: vm.into() }
}
