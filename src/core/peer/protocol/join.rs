//! The frames that a new board and a member exchange when the board joins the cluster.
//!
//! Each side first sends a [proof](super::join_proof) that it knows the secret of an invitation.
//! The board then sends a `JoinRequest`, and receives a `JoinResponse`. See `exchange::join` for
//! the whole protocol.

use serde::{Deserialize, Serialize};
use solder_base::types::{Bytes, ClusterId, NodeId};

use super::member_list::MemberList;

/// What a joining board says about itself.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct JoinRequest {
    pub name: String,
    /// The name is a default: if it is taken, the member changes it.
    pub is_default_name: bool,
    /// Four digits that identify the board, appended to a default name that is taken.
    pub suffix: String,
    /// SubjectPublicKeyInfo, DER.
    pub public_key: Bytes,
    pub peer_urls: Vec<String>,
    pub client_urls: Vec<String>,
    /// Identifies the board's hardware (`MemberRow::board`).
    pub board: Bytes,
    /// The highest feature level that the board's version supports.
    pub level: u32,
}

/// A member's response to a `JoinRequest`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum JoinResponse {
    /// The board is now a member.
    Welcome {
        cluster: ClusterId,
        member: NodeId,
        /// The name in the member table.
        name: String,
        /// The CA certificate, DER.
        ca: Bytes,
        /// The new member's certificate, DER.
        certificate: Bytes,
        member_list: MemberList,
    },
    /// Other members can admit the board, at these peer URLs.
    Elsewhere { urls: Vec<String> },
    /// The board should ask again later.
    Later { why: String },
    /// Asking again does not help.
    Refused { why: String },
}

/// Returns a token as messages show it. An invitation's ID is public. A discovery token is longer,
/// and is cut because it serves as the secret if the URL has no other.
pub fn token_label(token: &str) -> String {
    const INVITATION_ID_DIGITS: usize = 16;
    const SHOWN_DIGITS: usize = 8;

    if token.len() <= INVITATION_ID_DIGITS {
        return token.to_owned();
    }
    token.chars().take(SHOWN_DIGITS).chain("...".chars()).collect()
}

/// The frames of a joining connection.
#[derive(Clone, derive_more::Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum JoinFrame {
    Proof {
        #[debug("{}", token_label(token))]
        token: String,
        /// An HMAC or a signature, see `join_proof`.
        mac: Bytes,
    },
    /// Sent instead of the member's proof, so it is not authenticated.
    Refused {
        reason: ProofRejection,
        why: String,
    },
    Request(JoinRequest),
    Answer(JoinResponse),
}

/// Why a member declines to send its proof.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ProofRejection {
    /// It cannot admit boards now.
    Later,
    /// The token is unknown, expired or used up.
    Token,
    /// The joining board's proof is wrong.
    Secret,
}
