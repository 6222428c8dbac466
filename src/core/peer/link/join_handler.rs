//! The trait through which the transport passes join requests to the member, which decides whether
//! to admit a board.

use std::error::Error;
use std::pin::Pin;

use crate::protocol::join_proof::JoinVerifier;
use crate::protocol::{JoinRequest, JoinResponse};

pub type LocalBoxFuture<'a, T> = Pin<Box<dyn Future<Output = T> + 'a>>;

/// Knows the tokens and admits boards. Passed to [`crate::Peers::set_join_handler`].
pub trait JoinHandler {
    /// Returns the stored secret or public key of this token. If the token is unusable, the joining
    /// board receives the text of the error.
    fn verifier(&self, token: &str) -> LocalBoxFuture<'_, Result<JoinVerifier, Box<dyn Error>>>;

    /// Admits a board that has proven that it knows the secret. The token may have expired since,
    /// and the request may be a retry. Each key is admitted only once.
    fn admit(&self, token: &str, request: JoinRequest) -> LocalBoxFuture<'_, JoinResponse>;
}
