//! The trait through which the transport reads the member's credentials for a restore.

use solder_base::types::Error;

use super::LocalBoxFuture;
use crate::protocol::StoredCredentials;

/// Passed to [`crate::Peers::set_credential_source`].
pub trait CredentialSource {
    /// Whether the CA with this fingerprint is the newest, and its key was not reported stolen.
    fn is_trusted_ca(&self, fingerprint: &[u8]) -> bool;

    /// Reads the local store, which needs no quorum.
    fn read(&self) -> LocalBoxFuture<'_, Result<StoredCredentials, Error>>;
}
