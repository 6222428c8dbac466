//! The errors that end a join permanently. Each is one line that says what to do.

use std::io;
use std::path::PathBuf;

use solder_datadir::board::record::FileError;
use solder_peer::{IdentityError, JoinError, PeerTlsError, PeerUrl};

use super::discovery::DiscoveryFailure;

/// Why a board has given up joining a cluster.
#[derive(Debug, thiserror::Error)]
pub enum JoinFailure {
    /// A member that knows the URL's secret has rejected this board. `why` is that member's text.
    #[error("{why}")]
    Refused { why: String },
    /// A host from the URL was reached, but the join protocol failed.
    #[error(transparent)]
    Untrusted(JoinError),
    #[error(transparent)]
    Discovery(Box<DiscoveryFailure>),
    #[error("--discovery=mdns does not specify a cluster to join")]
    NoCluster,
    #[error(
        "this board already created the cluster for this token, but has lost its data. Clear its \
         whole data directory, including tls/, and start it with a URL from `solder invite` on \
         another member. If there is no other member, create a new token"
    )]
    AlreadyFounded,
    #[error(
        "another board has registered with this board's key, as {name} at {}. This board's disk \
         is a copy of that board's disk. Clear this board's whole data directory, including tls/, \
         and start it again",
        url.as_ref().map(PeerUrl::to_string).unwrap_or_default()
    )]
    ClonedKey { name: String, url: Option<PeerUrl> },
    #[error(transparent)]
    File(#[from] JoinFileError),
    #[error(transparent)]
    Keys(#[from] IdentityError),
    #[error(transparent)]
    Tls(#[from] PeerTlsError),
}

/// A problem with the files that a board writes before it is a member.
#[derive(Debug, thiserror::Error)]
pub enum JoinFileError {
    #[error(transparent)]
    Access(#[from] FileError),
    #[error(
        "{path} is damaged. Remove the file, unless this data directory was copied from another \
         board"
    )]
    DamagedOrigin { path: PathBuf },
    #[error(
        "{path} is damaged. This board was about to create a cluster. Clear its data directory \
         and start again with a new token"
    )]
    DamagedFormation { path: PathBuf },
    #[error("cannot remove {path}: {error}")]
    Remove { path: PathBuf, error: io::Error },
}
