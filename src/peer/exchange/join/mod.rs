//! Joining: how members admit a board that they do not know yet.
//!
//! ```text
//!   joining board                              a member
//!   TLS, no certificate  ------------------>   shows member.crt, ca.crt
//!   checks ca.crt against the URL's fingerprint, if it has one
//!   greeting: join; no ids  ---------------->
//!                         <-----------------   greeting
//!   Proof: token, signature  --------------->  checks that it was made with the secret of that token
//!   checks it with the public half    <-----   Proof: HMAC, or Refused
//!   JoinRequest  --------------------------->  admits the board, through the log
//!                         <-----------------   JoinAnswer                              both close
//! ```
//!
//! - The secret of the URL is never sent, and what is sent is worthless on another connection (`join_proof`). So a relay between
//!   the two sides, which has two connections, gains nothing.
//! - A joining board says nothing about itself before the member has proven that it knows the secret, and a member does nothing
//!   for the board before that has.
//! - A joining board counts as a stranger until its proof. After it, the board takes one of a few places of its own, so that it
//!   displaces no strangers.
//! - Everything is limited in bytes and time (`limits`).
//!
//! Not here: tokens, ids and the member table (`Reception`).

mod member;
mod newcomer;

use crate::types::Bytes;

pub(in crate::peer) use self::member::Joining;
pub use self::newcomer::{Joiner, Reached};

/// The parts of a join URL that prove something.
#[derive(Clone, PartialEq, Eq, derive_more::Debug)]
#[debug("Pass({token})")]
pub struct Pass {
    /// Names the secret to the members. It is not secret itself.
    pub token: String,
    pub secret: [u8; 16],
    /// SHA-256 of the CA certificate. `None`: the URL was made before the CA existed.
    pub pin: Option<Bytes>,
}

/// Why there is no trustworthy answer. Each text is one line that says what is wrong and what to do.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub enum JoinError {
    /// There is no answer, or none about joining. A retry may help.
    Unreachable(String),
    /// The board there belongs to another cluster than the URL.
    WrongPin(String),
    /// One side does not know the secret.
    NotProven(String),
    /// Joining this way will not work.
    Refused(String),
}
