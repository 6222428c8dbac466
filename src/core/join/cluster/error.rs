//! Errors of inviting and admitting boards.

use solder_base::types::{Error, NodeId};
use solder_event_loop::NoPeers;
use solder_peer::{JoinResponse, ListenError, token_label};

use super::admission::NAME_BYTES_MAX;
use super::tokens::TOKENS_MAX;
use crate::certificates::CertificateError;

/// Why this member cannot invite boards.
#[derive(Debug, thiserror::Error)]
pub enum InviteError {
    #[error(
        "the limit of {TOKENS_MAX} invitations is reached. Revoke some with `solder invite remove \
         ID`"
    )]
    TooManyInvitations,
    #[error(
        "no reachable voter has the CA key, so new boards cannot join: {0}. If the key is \
         permanently lost, start one board with --force-new-cluster. This creates a new cluster \
         from that board's data, which other boards can join"
    )]
    NoSigner(CertificateError),
    #[error(
        "this cluster was set up with --initial-cluster, so its members have no keys that a new \
         board can trust. Add the board with `solder member add` and start it with \
         --initial-cluster-state existing"
    )]
    StaticCluster,
    #[error(
        "this board uses certificates from --peer-cert-file. Add boards with `solder member add`, \
         or restart this board without that flag so that it generates its own keys"
    )]
    CannotCreateKeys,
    /// The board has keys of its own, but was started with other certificates.
    #[error("this board uses certificates from --peer-cert-file")]
    KeysNotInUse,
    #[error(
        "this board has no address that other boards can reach. Connect it to a network, or set \
         --initial-advertise-peer-urls"
    )]
    NoAddress,
    #[error("{0}. Nothing was changed")]
    Listen(ListenError),
    #[error(transparent)]
    NoPeers(#[from] NoPeers),
    #[error(transparent)]
    Certificate(#[from] CertificateError),
    /// A request to the cluster has failed.
    #[error(transparent)]
    Failed(#[from] Error),
}

/// Why a board is not admitted. The message is sent to that board.
#[derive(Debug, thiserror::Error)]
pub(super) enum AdmissionError {
    #[error(
        "the cluster has no valid token {}. The token has expired, is used up or was revoked. Run \
         `solder invite` on a member to create a new invitation",
        token_label(.0)
    )]
    UnknownToken(String),
    #[error("token {} is used up. Create a new invitation with `solder invite`", token_label(.0))]
    TokenUsedUp(String),
    #[error(
        "invalid member name {0:?}. Use at most {NAME_BYTES_MAX} bytes, without commas, slashes or \
         equals signs"
    )]
    InvalidName(String),
    #[error("invalid name suffix {0:?}. Use at most 8 letters and digits")]
    InvalidSuffix(String),
    #[error("invalid peer URLs {0:?}. Use the form https://HOST:PORT")]
    InvalidPeerUrls(Vec<String>),
    #[error("the board's hardware ID is too long")]
    InvalidHardwareId,
    #[error(
        "member {0} already has this board's key. Either this board lost its data and its voting \
         record, or its disk is a copy of that member's disk. Clear this board's whole data \
         directory, including tls/, to join with a new ID"
    )]
    KeyInUse(NodeId),
    #[error(
        "the cluster uses feature level {level}, but this board only supports levels up to \
         {supported}. Upgrade Solder on this board"
    )]
    BoardTooOld { level: u32, supported: u32 },
    #[error(
        "a member runs a version that does not support joining by URL. Upgrade that member first"
    )]
    MemberTooOld,
    #[error(
        "a member named {0:?} already exists. Change or omit --name on this board. If that member \
         no longer exists, run `solder member remove ID` first"
    )]
    NameTaken(String),
    #[error(
        "this board joined as member {0}, which was removed. To join again with a new key, clear \
         the whole data directory, including tls/. If the invitation had a limited number of uses, \
         create a new invitation"
    )]
    Removed(NodeId),
    #[error(
        "the cluster has reached its --max-learners limit. Remove a learner with `solder member \
         remove`, or raise the limit with `solder cluster set --max-learners`"
    )]
    TooManyLearners,
    #[error("this member is stopping")]
    Stopping,
    #[error(transparent)]
    Certificate(CertificateError),
    /// A request to the cluster has failed.
    #[error(transparent)]
    Unavailable(Error),
}

impl AdmissionError {
    /// Returns whether a retry would fail too.
    pub(super) fn is_permanent(&self) -> bool {
        match self {
            AdmissionError::Stopping | AdmissionError::Unavailable(_) => false,
            AdmissionError::Certificate(error) => matches!(error, CertificateError::Signing(_)),
            _ => true,
        }
    }

    pub(super) fn to_response(&self) -> JoinResponse {
        let why = self.to_string();
        if self.is_permanent() {
            JoinResponse::Refused { why }
        } else {
            JoinResponse::Later { why }
        }
    }
}

impl From<Error> for AdmissionError {
    fn from(error: Error) -> AdmissionError {
        match error {
            Error::TooManyLearners => AdmissionError::TooManyLearners,
            Error::NotCapable => AdmissionError::MemberTooOld,
            error => AdmissionError::Unavailable(error),
        }
    }
}
