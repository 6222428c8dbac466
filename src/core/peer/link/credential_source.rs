//! The trait through which the transport reads the member's credentials for a restore.

use solder_base::types::Error;

use super::LocalBoxFuture;
use crate::protocol::StoredCredentials;

/// Passed to [`crate::Peers::set_credential_source`].
pub trait CredentialSource {
    /// Whether the CA key was reported stolen, and this board does not have the new CA yet.
    fn is_ca_key_stolen(&self) -> bool;

    /// Reads the local store, which needs no quorum.
    fn read(&self) -> LocalBoxFuture<'_, Result<StoredCredentials, Error>>;
}
