//! The errors that keep a board from serving, and how soon each is worth another attempt.

use std::io;
use std::path::PathBuf;
use std::time::Duration;

use solder_base::input::UrlError;
use solder_base::tls::{SelfSignError, TlsFileError};
use solder_datadir::board::OpenError;
use solder_datadir::offline::BootstrapError;
use solder_engine::FatalError;
use solder_engine::remedy::{self, Card, Responders};
use solder_http::BindError;
use solder_join::{JoinFailure, JoinFileError, V3DiscoveryError};
use solder_peer::{ExchangeError, IdentityError, ListenError, PeerTlsError};

use super::etcd_guard::EtcdGuardError;

/// The pause after a problem that needs a manual fix on this board.
const OPERATOR_RETRY_DELAY: Duration = Duration::from_secs(1800);

/// The pause if the cluster does not know this board. The operator may be about to run
/// `solder member add` elsewhere.
const UNKNOWN_MEMBER_RETRY_DELAY: Duration = Duration::from_secs(60);

/// Why the board cannot serve. The message is one line that includes the fix.
#[derive(Debug, thiserror::Error)]
pub enum ServeError {
    #[error(transparent)]
    BindHttp(#[from] BindError),
    /// An extension cannot start.
    #[error("{0}")]
    Extension(String),
    #[error(transparent)]
    BindPeer(#[from] ListenError),
    #[error(transparent)]
    HttpsFile(#[from] TlsFileError),
    #[error("{} and {} cannot be used together: {source}", cert.display(), key.display())]
    HttpsKeyMismatch { cert: PathBuf, key: PathBuf, source: Box<rustls::Error> },
    #[error(transparent)]
    SelfSign(#[from] SelfSignError),
    #[error("cannot write {} for --auto-tls: {source}", path.display())]
    SaveCertificate { path: PathBuf, source: io::Error },
    #[error(transparent)]
    PeerTls(#[from] PeerTlsError),
    #[error(transparent)]
    PeerUrl(#[from] UrlError),
    #[error(transparent)]
    Identity(#[from] IdentityError),
    #[error(transparent)]
    Open(#[from] OpenError),
    #[error(transparent)]
    EtcdGuard(#[from] EtcdGuardError),
    #[error(
        "cannot fetch cluster info from peer urls: --initial-cluster lists no other member. Use \
         the value that `solder member add` printed"
    )]
    NoOtherMember,
    #[error(
        "cannot fetch cluster info from peer urls: {}. Check that a member is running, and that \
         the URLs in --initial-cluster are correct",
        MemberListError::join(.0)
    )]
    NoMemberList(Vec<MemberListError>),
    #[error(transparent)]
    Bootstrap(#[from] BootstrapError),
    #[error(transparent)]
    JoinFile(#[from] JoinFileError),
    #[error(transparent)]
    Join(#[from] JoinFailure),
    #[error(transparent)]
    V3Discovery(#[from] V3DiscoveryError),
    #[error("cannot join, because {} has less than {needed_bytes} bytes free. Free some space", dir.display())]
    NoSpaceToJoin { dir: PathBuf, needed_bytes: u64 },
    #[error(
        "--name={name} conflicts with --replace={replaces}. A replacement board inherits the old \
         board's name, so remove --name"
    )]
    ReplacementHasName { name: String, replaces: String },
    /// An older `solder join` matches "was removed from the cluster".
    #[error(
        "this board was removed from the cluster or rejected by it, so its devices stay stopped. \
         To join again, {} here",
        remedy::choose(Card::Unusable, None, Responders::Quorum("a member"))
    )]
    Rejected,
    #[error(transparent)]
    Fatal(#[from] FatalError),
}

impl ServeError {
    /// Whether the cluster will never accept this board as the member that it was.
    pub(super) fn is_rejection(&self) -> bool {
        match self {
            Self::Rejected
            | Self::Bootstrap(
                BootstrapError::Removed { .. } | BootstrapError::AlreadyBootstrapped { .. },
            ) => true,
            Self::Fatal(error) => error.is_rejection,
            _ => false,
        }
    }

    /// How long to wait for the operator before the next attempt. With `None`, the process exits
    /// immediately.
    pub(super) fn retry_delay(&self) -> Option<Duration> {
        match self {
            Self::Bootstrap(_) | Self::V3Discovery(_) | Self::Rejected => {
                Some(UNKNOWN_MEMBER_RETRY_DELAY)
            }
            Self::Join(_) | Self::ReplacementHasName { .. } => Some(OPERATOR_RETRY_DELAY),
            Self::Identity(IdentityError::LostKey { .. })
            | Self::Open(OpenError::DamagedIdentity { .. })
            | Self::Open(OpenError::IdentityRepairOff { .. }) => Some(OPERATOR_RETRY_DELAY),
            Self::Open(error) if error.is_damage() => Some(OPERATOR_RETRY_DELAY),
            Self::Fatal(error) if error.is_permanent => Some(OPERATOR_RETRY_DELAY),
            _ => None,
        }
    }
}

/// Why one board of --initial-cluster has not supplied the list of members.
#[derive(Debug, thiserror::Error)]
pub enum MemberListError {
    #[error("a member has not received the member list yet")]
    NotReceived,
    #[error(transparent)]
    Request(ExchangeError),
}

impl MemberListError {
    /// Describes the errors of several boards in one line.
    pub(super) fn join(errors: &[MemberListError]) -> String {
        let messages: Vec<String> = errors.iter().map(ToString::to_string).collect();
        messages.join("; ")
    }
}
