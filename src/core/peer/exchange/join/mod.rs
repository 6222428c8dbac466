//! The join protocol, with which a member authenticates and admits a new board.
//!
//! ```text
//!   joining board                              a member
//!   TLS, no certificate  ------------------>   shows member.crt, ca.crt
//!   checks ca.crt against the URL's fingerprint, if it has one
//!   greeting: join; no ids  ---------------->
//!                         <-----------------   greeting
//!   Proof: token, signature  --------------->  checks it against the secret of that token
//!   checks it with the public key     <-----   Proof: HMAC, or Refused
//!   JoinRequest  --------------------------->  admits the board, through Raft
//!                         <-----------------   JoinResponse                            both close
//! ```
//!
//! - The URL's secret is never sent, and a proof is valid only on its own connection
//!   (`join_proof`). So a man in the middle, which needs two separate connections, gains nothing.
//! - The joining board reveals nothing about itself until the member has proven that it knows the
//!   secret. The member does nothing for the board until the board has proven the same.
//! - The connection counts as pending (see `accept`) until the board's proof is verified. It then
//!   takes one of a few slots reserved for joins, so that it does not evict other pending
//!   connections.
//! - Every step has a size limit and a timeout (`limits`).
//! - A board does not join through a member that is too old (`protocol::version`), and a member
//!   does not admit a board that is too old.
//!
//! Tokens, IDs and the member table are handled behind the `JoinHandler` trait.

mod client;
mod error;
mod server;

use solder_base::secret::Secret;
use solder_base::types::Bytes;

pub use self::client::{JoinClient, JoinConnection};
pub use self::error::{JoinError, JoinErrorKind};
pub(crate) use self::server::JoinSession;
use crate::protocol::token_label;

/// The credentials in a join URL.
#[derive(Clone, PartialEq, Eq, derive_more::Debug)]
pub struct JoinCredentials {
    /// Tells members which secret is meant.
    #[debug("{}", token_label(token))]
    pub token: String,
    pub secret: Secret<[u8; 16]>,
    /// SHA-256 of the CA certificate. `None`: the URL was made before the CA existed.
    pub ca_fingerprint: Option<Bytes>,
}
