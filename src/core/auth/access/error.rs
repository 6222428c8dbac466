//! Errors of creating access tokens and redeeming their login codes.

use solder_base::types::Error;
use solder_join::InviteError;
use solder_join::certificates::CertificateError;

use super::tokens::ACCESS_TOKENS_MAX;
use super::url::NAME_BYTES_MAX;

#[derive(Debug, thiserror::Error)]
pub enum AccessError {
    #[error(
        "invalid access token name {name:?}. Use up to {NAME_BYTES_MAX} letters, digits, '-', '_' \
         and '.', for example laptop"
    )]
    InvalidName { name: String },
    #[error(
        "the access token {name:?} already exists. Choose another name, or run `solder access \
         revoke {name}`"
    )]
    NameTaken { name: String },
    #[error(
        "the limit of {ACCESS_TOKENS_MAX} access tokens is reached. Revoke some with `solder \
         access revoke NAME`"
    )]
    TooManyTokens,
    #[error(
        "this cluster has no CA that clients could trust. Start each member with --cert-file, \
         --key-file and an https:// URL in --listen-client-urls"
    )]
    NoCa,
    /// Anyone can cause this error, so it must not reveal the token's rights.
    #[error(
        "this login code was already used, or has expired. Ask the cluster's owner for a new link \
         with the same rights and lifetime. The owner runs `solder access revoke {name}` on a \
         board, and then the command that it prints. If the token has already ended, the owner \
         repeats the whole command that created it"
    )]
    InvalidCode { name: String },
    /// The first token sets up the cluster's CA like the first invitation, and that has failed.
    #[error(transparent)]
    Setup(InviteError),
    #[error(transparent)]
    Certificate(#[from] CertificateError),
    /// A request to the cluster has failed.
    #[error(transparent)]
    Failed(#[from] Error),
}

impl From<InviteError> for AccessError {
    fn from(error: InviteError) -> AccessError {
        match error {
            InviteError::Failed(error) => AccessError::Failed(error),
            error => AccessError::Setup(error),
        }
    }
}
