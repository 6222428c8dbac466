//! Support for peers that run an older version of Solder.
//!
//! - Early 0.2.0 and older lack `PeerRequest::Conditions`. This board replies on the peer's behalf
//!   (`fallback_reply`).
//! - 0.2 and older lack `PeerRequest::HasRetention`. This board replies on the peer's behalf that
//!   it has none.
//! - 0.2 and older lack `PeerRequest::BoardCall`. This board replies on the peer's behalf
//!   that the request is not supported.
//! - 0.2 and older omit the last fields of the greeting. This board reads them as 0
//!   (`Greeting::decode`).
//! - 0.1 lacks relay messages, so this board drops them.
//! - Early 0.1 lacks `Frame::Reminder`, so this board does not send it.
//! - Early 0.1 lacks join proofs by signature, so both sides use an HMAC of the secret.
//!
//! Later builds of 0.1 already have the last two features. So the code never compares version
//! numbers: it detects each feature from the greeting or, for join proofs, with ALPN (RFC 7301).

use solder_base::types::{Bytes, ProcessStart};
use solder_raft_store::raft::{Envelope, Message};
use solder_raft_store::replica::{PeerMessage, PeerRequest, PeerResponse};

use super::Greeting;
use super::join_proof::{self, Exporter, JoinVerifier, Role};

/// The optional parts of the protocol that a peer can decode. A peer closes the connection on any
/// other frame.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Capabilities {
    pub(crate) relay: bool,
    pub(crate) reminders: bool,
    conditions: bool,
    retention: bool,
    board_calls: bool,
}

impl Capabilities {
    pub(crate) fn new(theirs: &Greeting) -> Capabilities {
        Capabilities {
            relay: theirs.memory.relays,
            reminders: theirs.start != ProcessStart::NONE,
            conditions: theirs.reports_conditions,
            retention: theirs.reports_retention,
            board_calls: theirs.serves_board_calls,
        }
    }

    pub(crate) fn supports(self, message: &PeerMessage) -> bool {
        match message {
            PeerMessage::Raft(Envelope { message: Message::Relay(_), .. }) => self.relay,
            PeerMessage::Request { request: PeerRequest::Conditions { .. }, .. } => self.conditions,
            PeerMessage::Request { request: PeerRequest::HasRetention, .. } => self.retention,
            PeerMessage::Request { request: PeerRequest::BoardCall { .. }, .. } => self.board_calls,
            _ => true,
        }
    }
}

/// Returns the reply to a request that the peer does not support, so that the sender need not wait
/// for a timeout.
pub(crate) fn fallback_reply(unsupported: &PeerMessage) -> Option<PeerMessage> {
    let &PeerMessage::Request { from, to, number, ref request } = unsupported else { return None };

    let response = match request {
        PeerRequest::HasRetention => PeerResponse::HasRetention(false),
        _ => PeerResponse::NotLeading,
    };
    Some(PeerMessage::Response { from: to, to: from, number, response })
}

/// Returns a joining board's proof for a member of version 0.1, and the HMAC key of the member's
/// proof.
pub(crate) fn hmac_join_proof(
    secret: &[u8; 16],
    token: &str,
    exporter: &Exporter,
) -> (Bytes, Vec<u8>) {
    let proof = join_proof::compute_mac(secret, Role::Joiner, token, exporter);
    (proof, secret.to_vec())
}

/// Returns the HMAC key for both proofs when a board of version 0.1 joins. That key is the secret
/// itself, so there is none if the cluster stores only the public key.
pub(crate) fn hmac_join_key(verifier: JoinVerifier) -> Option<[u8; 16]> {
    match verifier {
        JoinVerifier::Secret(secret) => Some(secret),
        JoinVerifier::PublicKey(_) => None,
    }
}
