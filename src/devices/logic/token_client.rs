//! How keys refer to an access token. The key `asked` and reports have its name. The rules of a
//! token for single devices are on its lease, whose ID has two halves:
//!
//! ```text
//!   | 63 .. 32  | 31 .. 0                                     |
//!   | LEASE_TAG | the start of the hash of the token's secret |
//! ```
//!
//! So a board can tell without the cluster that such a rule has ended, and a later token with the
//! same name does not adopt it.

use solder_base::types::LeaseId;

const PREFIX: &str = "access ";

/// "Tokn" in ASCII.
const LEASE_TAG: i64 = 0x546f_6b6e;

/// Returns the lease for the rules of the token whose secret has this hash. It never expires, but
/// is revoked when the token ends.
pub fn lease_of_token(hash: &[u8; 32]) -> LeaseId {
    let &[a, b, c, d, ..] = hash;
    LeaseId((LEASE_TAG << 32) | i64::from(u32::from_be_bytes([a, b, c, d])))
}

/// Tells whether this is a result of [`lease_of_token`].
pub fn is_token_lease(lease: LeaseId) -> bool {
    lease.0 >> 32 == LEASE_TAG
}

/// Returns the name of the client that has this access token.
pub fn client_of_token(token: &str) -> String {
    format!("{PREFIX}{token}")
}

/// The inverse of [`client_of_token`]. The name of an anonymous client has more words.
pub fn token_of_client(client: &str) -> Option<&str> {
    client.strip_prefix(PREFIX).filter(|name| !name.contains(' '))
}
