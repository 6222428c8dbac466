//! The protocol with which a new board joins a cluster.
//!
//! An invitation URL gives the board a token, a secret, and usually the fingerprint of the
//! cluster's CA. The board connects to a member over TLS, without a client certificate. After the
//! greetings:
//!
//! ```text
//! board                          member
//!   Proof (knows the secret)  ->
//!                             <-  Proof (knows the token), or Refused
//!   Request (name, key, URLs) ->
//!                             <-  Answer (Welcome, Elsewhere, Later or Refused)
//! ```

mod admission;
mod authentication;
mod fixture;
mod limits;
mod versions;
