//! Classifies error messages, so that no other code has to look at them.
//!
//! Most kinds are etcd's fixed messages, which are part of its protocol. Whether a request is
//! repeated depends on them only if the server does not name the error's class (see `ErrorClass`).

use solder_client_base::types::{AuthError, Error};

/// Precedes the status in the message for a response that is not an API error.
pub(super) const HTTP_STATUS_PREFIX: &str = "the server answered ";

/// The cause of a failed request, as far as callers act on it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ErrorKind {
    Auth(AuthError),
    /// The keys belong to the cluster itself.
    PrivateKeys,
    /// The member has no space for a write, and has not explained why.
    NoSpace,
    NoLeader,
    NotLeader,
    IsLearner,
    /// The server stopped waiting. The request may still take effect.
    Timeout,
    /// Like `Timeout`, for a leadership transfer.
    TransferTimeout,
    UnhealthyCluster,
    NotEnoughStartedMembers,
    PeerUrlExists,
    TooManyOps,
    /// The request exceeds `max-request-bytes`.
    RequestTooLarge,
    /// Any other error in etcd's wording.
    OtherEtcd,

    /// The request exceeds gRPC's size limit.
    MessageTooLarge,
    /// etcd's JSON gateway rejects client certificates that have a common name.
    CommonNameRejected,
    /// An HTTP error without an API error in its body, such as 404 for an unknown route.
    HttpStatus(u16),

    /// The server's certificate is from a CA that the client does not trust.
    UnknownAuthority,
    /// The server's certificate cannot be verified for any other reason.
    BadServerCertificate,
    ClientCertificateRequired,
    ClientCertificateRejected,
    /// The server ended the connection or sent something other than HTTP/1.1, as a server that
    /// speaks only gRPC does.
    NoHttpResponse,

    Other,
}

/// Parts of the messages of servers, for errors without a fixed text. The first match counts.
const SERVER_PHRASES: &[(&str, ErrorKind)] = &[
    ("received message larger than max", ErrorKind::MessageTooLarge),
    ("etcdserver:", ErrorKind::OtherEtcd),
    ("context deadline", ErrorKind::OtherEtcd),
];

/// Parts of the reasons why a connection failed. The first match counts. The words with capitals
/// are rustls's names for the alerts that a server sends.
const CONNECTION_PHRASES: &[(&str, ErrorKind)] = &[
    ("from another CA", ErrorKind::UnknownAuthority),
    ("certificate", ErrorKind::BadServerCertificate),
    ("matches no board", ErrorKind::BadServerCertificate),
    ("CertificateRequired", ErrorKind::ClientCertificateRequired),
    ("Certificate", ErrorKind::ClientCertificateRejected),
    ("UnknownCA", ErrorKind::ClientCertificateRejected),
    ("DecryptError", ErrorKind::ClientCertificateRejected),
    ("NoApplicationProtocol", ErrorKind::NoHttpResponse),
    ("does not speak HTTP/1.1", ErrorKind::NoHttpResponse),
    ("the server closed the connection", ErrorKind::NoHttpResponse),
    ("reset by peer", ErrorKind::NoHttpResponse),
];

/// Errors with a fixed text, which a server may follow with an explanation. A text comes before any
/// shorter text that it starts with.
const FIXED_ERRORS: [(Error, ErrorKind); 11] = [
    (Error::TransferTimeout, ErrorKind::TransferTimeout),
    (Error::Timeout, ErrorKind::Timeout),
    (Error::PrivateKeys, ErrorKind::PrivateKeys),
    (Error::NoLeader, ErrorKind::NoLeader),
    (Error::NotLeader, ErrorKind::NotLeader),
    (Error::IsLearner, ErrorKind::IsLearner),
    (Error::UnhealthyCluster, ErrorKind::UnhealthyCluster),
    (Error::NotEnoughStartedMembers, ErrorKind::NotEnoughStartedMembers),
    (Error::PeerUrlExists, ErrorKind::PeerUrlExists),
    (Error::TooManyOps, ErrorKind::TooManyOps),
    (Error::RequestTooLarge, ErrorKind::RequestTooLarge),
];

impl ErrorKind {
    /// Classifies a server's error message.
    pub fn of_message(message: &str) -> ErrorKind {
        if let Some(status) = http_status(message) {
            // etcd's gateway sends this error as plain text.
            if message.contains("CommonName of client") {
                return ErrorKind::CommonNameRejected;
            }
            return ErrorKind::HttpStatus(status);
        }
        if message == Error::NoSpace.to_string() {
            return ErrorKind::NoSpace;
        }

        let description = grpc_description(message).unwrap_or(message);
        for (error, kind) in fixed_errors() {
            if description.starts_with(&error.to_string()) {
                return kind;
            }
        }

        find_phrase(SERVER_PHRASES, &[message])
    }

    /// Classifies a server's reason for canceling a watch by the fixed text at its end. If the
    /// server has appended an explanation, the result is `Other`.
    pub fn of_cancel_reason(reason: &str) -> ErrorKind {
        for (error, kind) in fixed_errors() {
            if reason.ends_with(&error.to_string()) {
                return kind;
            }
        }
        ErrorKind::Other
    }

    /// Classifies the reasons why connections to one or more endpoints failed.
    pub(crate) fn of_connections(reasons: &[&str]) -> ErrorKind {
        find_phrase(CONNECTION_PHRASES, reasons)
    }

    /// Returns whether the error has etcd's wording, unlike the result of a device command.
    pub fn is_etcd_error(self) -> bool {
        matches!(
            self,
            ErrorKind::Auth(_)
                | ErrorKind::PrivateKeys
                | ErrorKind::NoSpace
                | ErrorKind::NoLeader
                | ErrorKind::NotLeader
                | ErrorKind::IsLearner
                | ErrorKind::Timeout
                | ErrorKind::TransferTimeout
                | ErrorKind::UnhealthyCluster
                | ErrorKind::NotEnoughStartedMembers
                | ErrorKind::PeerUrlExists
                | ErrorKind::TooManyOps
                | ErrorKind::RequestTooLarge
                | ErrorKind::OtherEtcd
        )
    }

    /// Returns whether the cluster has a leader, but too few reachable voters for the request.
    pub fn lacks_voters(self) -> bool {
        matches!(
            self,
            ErrorKind::UnhealthyCluster
                | ErrorKind::NotEnoughStartedMembers
                | ErrorKind::TransferTimeout
        )
    }

    /// Returns whether the client could not verify the server.
    pub fn is_server_certificate(self) -> bool {
        matches!(self, ErrorKind::UnknownAuthority | ErrorKind::BadServerCertificate)
    }

    /// Returns whether the server could not verify the client.
    pub fn is_client_certificate(self) -> bool {
        matches!(self, ErrorKind::ClientCertificateRequired | ErrorKind::ClientCertificateRejected)
    }
}

/// Returns whether a server has rejected a request because it cannot serve any for now.
pub(super) fn is_unavailable(message: &str) -> bool {
    let errors = [Error::NoLeader, Error::NotReady, Error::IsLearner, Error::TooManyRequests];
    errors.iter().any(|error| message.starts_with(&error.to_string()))
        || message.ends_with("too many connections")
}

fn fixed_errors() -> impl Iterator<Item = (Error, ErrorKind)> {
    let auth_errors = AuthError::ALL.map(|error| (Error::Auth(error), ErrorKind::Auth(error)));
    FIXED_ERRORS.into_iter().chain(auth_errors)
}

/// Extracts the three-digit status from a message that starts with `HTTP_STATUS_PREFIX`.
fn http_status(message: &str) -> Option<u16> {
    let rest = message.strip_prefix(HTTP_STATUS_PREFIX)?;
    let digits = rest.get(..3)?;
    digits.parse().ok()
}

/// Extracts the text from Go's `rpc error: code = CODE desc = TEXT`.
fn grpc_description(message: &str) -> Option<&str> {
    let (_code, description) = message.strip_prefix("rpc error: ")?.split_once(" desc = ")?;
    Some(description)
}

/// Returns the kind of the first phrase that occurs in any of the texts.
fn find_phrase(phrases: &[(&str, ErrorKind)], texts: &[&str]) -> ErrorKind {
    for &(phrase, kind) in phrases {
        if texts.iter().any(|text| text.contains(phrase)) {
            return kind;
        }
    }
    ErrorKind::Other
}

#[cfg(test)]
mod tests {
    use rustls::AlertDescription;

    use super::*;

    #[test]
    fn recognizes_fixed_texts_in_every_form() {
        for (error, kind) in fixed_errors() {
            for message in [
                error.to_string(),
                format!("{error}: an explanation"),
                format!("rpc error: code = Unknown desc = {error}"),
            ] {
                assert_eq!(ErrorKind::of_message(&message), kind, "{message}");
            }
        }
    }

    #[test]
    fn classifies_only_unexplained_cancel_reasons() {
        let bare = "rpc error: code = PermissionDenied desc = etcdserver: permission denied";
        assert_eq!(ErrorKind::of_cancel_reason(bare), ErrorKind::Auth(AuthError::Denied));

        let explained = "etcdserver: permission denied: the token can only read lamps/";
        assert_eq!(ErrorKind::of_cancel_reason(explained), ErrorKind::Other);
    }

    #[test]
    fn classifies_other_messages() {
        for (message, kind) in [
            ("the server answered 404: 404 page not found", ErrorKind::HttpStatus(404)),
            ("the server answered 503 (try again in 3 s): down", ErrorKind::HttpStatus(503)),
            ("grpc: received message larger than max (3 vs. 2)", ErrorKind::MessageTooLarge),
            ("etcdserver: leader changed", ErrorKind::OtherEtcd),
            ("the board ignored the command", ErrorKind::Other),
            ("", ErrorKind::Other),
        ] {
            assert_eq!(ErrorKind::of_message(message), kind, "{message}");
        }
    }

    #[test]
    fn recognizes_tls_alerts_as_rustls_words_them() {
        for (alert, kind) in [
            (AlertDescription::CertificateRequired, ErrorKind::ClientCertificateRequired),
            (AlertDescription::BadCertificate, ErrorKind::ClientCertificateRejected),
            (AlertDescription::UnknownCA, ErrorKind::ClientCertificateRejected),
            (AlertDescription::DecryptError, ErrorKind::ClientCertificateRejected),
            (AlertDescription::NoApplicationProtocol, ErrorKind::NoHttpResponse),
        ] {
            let reason = rustls::Error::AlertReceived(alert).to_string();
            assert_eq!(ErrorKind::of_connections(&["connection refused", &reason]), kind);
        }
    }
}
