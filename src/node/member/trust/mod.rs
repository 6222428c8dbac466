//! Manages a member's keys and certificates: distribution of the CA key, key renewal, and the HTTPS certificate and CA.

pub(super) mod ca_key;
pub(super) mod https_ca;
pub(super) mod https_certificate;
pub(super) mod key_renewal;
