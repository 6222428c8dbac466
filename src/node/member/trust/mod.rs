//! Manages a member's keys and certificates: distribution of the CA key, key renewal, and the HTTPS
//! certificate and CA.

pub(super) mod ca_key;
pub(super) mod https_ca;
pub(super) mod https_certificate;
mod https_names;
pub(super) mod key_renewal;

/// Why an operation on an invitation, an access token or a member's key failed.
#[derive(Clone, Debug, PartialEq, Eq, derive_more::Display, derive_more::From)]
pub enum InviteError {
    /// One line that says what to do.
    Refused(String),
    #[from]
    Failed(solder_base::types::Error),
}
