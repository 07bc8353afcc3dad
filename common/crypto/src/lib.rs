//! Certificates, private keys, ciphers and random numbers. It performs no I/O.

pub mod aes;
pub mod pki;
pub mod random;
pub mod request;
