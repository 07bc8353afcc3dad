//! Library for kubeadm: its configuration in both API versions of Cluster API, the documents that
//! kubeadm reads, bootstrap data, certificates, kubeconfigs and bootstrap tokens. It performs no
//! I/O.

pub mod api;
pub mod config;
pub mod copies;
pub mod encryption;
pub mod kubeconfig;
pub mod leaving;
pub mod pki;
pub mod restore;
pub mod rotation;
pub mod template;
pub mod token;
pub mod userdata;
