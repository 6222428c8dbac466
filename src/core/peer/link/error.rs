//! Why an attempt to connect to a peer failed, in full for the log and in brief for status reports.

use std::io;

use solder_base::input::Url;
use solder_base::types::NodeId;

use crate::protocol::{Refusal, version};
use crate::tls::verifier::describe_filter_error;

/// Why an attempt to connect failed.
#[derive(Debug, derive_more::From)]
pub(crate) enum DialError {
    #[from]
    Io(io::Error),
    /// The greetings, the first message of each side, were not exchanged in time.
    TimedOut,
    /// The peer has the member's ID, but not the data directory recorded for that member. The peer
    /// learns this from its own connection attempts.
    WipedDisk,
    /// The other board did not present the member's key, so nothing that it sends is trusted, not
    /// even a refusal.
    WrongKey,
    /// Like `WrongKey`, but the presented key belongs to this other member.
    OtherMember(NodeId),
    /// The member was *recovered*: an operator has made a new cluster from its data.
    LeftCluster,
    /// The other board says that it was restored from a backup of this cluster.
    Restored,
    /// The member runs a version that this board refuses.
    TooOld,
    Rejected(Refusal),
}

impl DialError {
    /// Describes a failed attempt to connect to `url`.
    pub(crate) fn describe(&self, url: &Url) -> String {
        match self {
            Self::Io(error) => describe_io_error(url, error),
            Self::TimedOut => format!("{url}: timed out"),
            Self::WipedDisk => format!(
                "{url}: the remote board no longer has this member's data. Its disk may have been \
                 wiped"
            ),
            Self::WrongKey => format!(
                "{url}: the remote board did not present the key recorded for this member. It may \
                 be a different board"
            ),
            Self::OtherMember(id) => format!("{url} belongs to member {id}"),
            Self::LeftCluster => {
                format!("{url}: this member was recovered, and now belongs to another cluster")
            }
            Self::Restored => {
                format!("{url}: this member was restored, and now belongs to another cluster")
            }
            Self::TooOld => format!("{url}: {}", version::TOO_OLD),
            Self::Rejected(refusal) => refusal.to_string(),
        }
    }

    /// The reason in a few words, without the address.
    pub(super) fn summary(&self, url: &Url) -> String {
        match self {
            DialError::Io(error) => summarize_io_error(url.is_tls, error),
            DialError::TimedOut => "timed out".to_owned(),
            DialError::WipedDisk => "the board no longer has this member's data".to_owned(),
            DialError::WrongKey => "the address belongs to another board".to_owned(),
            DialError::OtherMember(id) => format!("the address belongs to member {id}"),
            DialError::LeftCluster | DialError::Restored => {
                "the member now belongs to another cluster".to_owned()
            }
            DialError::TooOld => version::TOO_OLD.to_owned(),
            DialError::Rejected(refusal) => refusal.to_string(),
        }
    }
}

fn summarize_io_error(is_tls: bool, error: &io::Error) -> String {
    match error.kind() {
        io::ErrorKind::ConnectionRefused => "connection refused".to_owned(),
        io::ErrorKind::TimedOut => "timed out".to_owned(),
        io::ErrorKind::HostUnreachable | io::ErrorKind::NetworkUnreachable => {
            "no route to host".to_owned()
        }
        io::ErrorKind::UnexpectedEof | io::ErrorKind::ConnectionReset => {
            "the peer closed the connection".to_owned()
        }
        kind => {
            // The error number means nothing to users.
            let text = error_text(error);
            let text = text.split(" (os error").next().unwrap_or(&text);

            let is_handshake = is_tls && kind == io::ErrorKind::InvalidData;
            if is_handshake { format!("TLS: {text}") } else { text.to_owned() }
        }
    }
}

/// Returns the error's text. Replaces rustls's message for a missing `close_notify`, which is a
/// link to its manual.
pub(crate) fn error_text(error: &io::Error) -> String {
    if let Some(description) = describe_filter_error(error) {
        return description.into();
    }

    match error.kind() {
        io::ErrorKind::UnexpectedEof => "the peer closed the connection".into(),
        _ => error.to_string(),
    }
}

/// Describes a connection error for users, with advice.
fn describe_io_error(url: &Url, error: &io::Error) -> String {
    let is_handshake = url.is_tls && error.kind() == io::ErrorKind::InvalidData;
    let advice = if is_handshake && describe_filter_error(error).is_none() {
        ". Both boards need certificates from the same CA. With --peer-trusted-ca-file, the \
         certificates must match the names in the peer URLs. Without that flag, both boards must \
         have joined the same cluster"
    } else {
        ""
    };

    format!("{url}: {}{advice}", error_text(error))
}
