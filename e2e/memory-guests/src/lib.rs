//! Memory guests: virtual machines that exist only in the process of the simulated DCS site. At
//! power-on, a machine reads its boot medium, takes files and the kubeadm command out of the
//! Ignition or cloud-config document, and then simulates kubeadm, the kubelet and the control
//! plane. It executes no other programs. It shares no code with the providers that generate the
//! documents, so that a mistake there is noticed here.
//!
//! A module uses only those that follow it:
//!
//! | Modules | Content |
//! |---|---|
//! | `platform` | power, disks and faults of all machines |
//! | `kubeadm` | init and join, discovery over TLS |
//! | `boot`, `network`, `document` | the first boot: strict reading of the medium |
//! | `guest` | starts and stops the kubelet of a machine |
//! | `cluster` | kubelets, static pods, controllers |
//! | `api_server` | TLS, authentication, port-forward |
//! | `etcd`, `api` | members and quorum; the objects of a cluster |
//! | `vm`, `registries` | the hardware of a machine, and the images that it can pull |
//! | `tls`, `pki`, `tokens`, `manifest`, `cidr`, `version` | formats |
//! | `files`, `link`, `clock`, `console` | the parts of a machine |

mod api;
mod api_server;
mod boot;
mod cidr;
mod clock;
mod cluster;
mod console;
mod document;
mod etcd;
mod files;
mod guest;
mod kubeadm;
mod leaving;
mod link;
mod manifest;
mod network;
mod pki;
mod platform;
mod registries;
mod tls;
mod tokens;
mod version;
mod vm;

pub use self::{
    cluster::{Around, Pace},
    platform::MemoryGuests,
    registries::Registries,
    version::Version,
    vm::Settings,
};
