//! The two clusters of a mirror, and the errors that they can cause.
//!
//! A `Route` leads from the *source*, which is read, to the *target*, which is written. The result
//! of each request passes through `on(side)`, which names the cluster in any error and decides
//! whether the mirror retries.

use std::cell::Cell;

use solder_base::types::{AuthError, Bytes, KeyRange};
use solder_cli_base::{CliError, ErrorCode, store};
use solder_client::client::{Client, ClientError, Options};
use solder_client::internal::ErrorKind;
use solder_client::rpc::{RangeRequest, ResponseHeader};

use super::remote;

/// The maximum size of a response. A larger page of keys is read again in smaller pages. A watch
/// message can have 2 MiB, and several times that as JSON.
const RESPONSE_BYTES_MAX: usize = 24 << 20;

/// Why an attempt to mirror stopped.
pub(super) enum MirrorError {
    /// A transient error. The mirror reports it and retries after a delay.
    Retry(CliError),
    /// A second mirror, or a write whose response was lost, changed the checkpoint: the key on the
    /// target that records the mirror's progress. The mirror restarts silently.
    Conflict,
    /// A permanent error. The command exits.
    Fatal(CliError),
}

impl MirrorError {
    pub(super) fn retry(message: String) -> MirrorError {
        MirrorError::Retry(CliError::other(message).with_code(ErrorCode::Unavailable))
    }

    pub(super) fn fatal(message: String) -> MirrorError {
        MirrorError::Fatal(CliError::other(message).with_code(ErrorCode::Rejected))
    }
}

pub(super) type MirrorResult<T = ()> = Result<T, MirrorError>;

/// One of the two clusters.
pub(super) struct Side {
    pub(super) client: Client,
    /// As in "the source (etcd:2379)".
    pub(super) name: String,
    /// This is the cluster whose URL is the argument of the command.
    pub(super) is_remote: bool,
    /// A request has succeeded, which rules out some causes of later errors.
    pub(super) has_responded: Cell<bool>,
}

impl Side {
    pub(super) fn new(role: &str, options: Options) -> Side {
        let name = format!("the {role} ({})", options.endpoints[0]);
        let options = Options { answer_bytes_max: RESPONSE_BYTES_MAX, ..options };
        let client = Client::new(options).for_bulk_transfers();
        Side { client, name, is_remote: false, has_responded: Cell::new(false) }
    }

    /// Decides whether `error` is worth a retry, and adds the cluster's name and any matching
    /// advice to its message.
    pub(super) fn classify(&self, error: ClientError) -> MirrorError {
        let kind = store::error_kind(&error);
        let message = match self.advice(kind) {
            Some(advice) => format!("{}: {error}. {advice}", self.name),
            None => format!("{}: {error}", self.name),
        };

        // These errors are transient: a full store may get free space, a lease can be granted
        // again, and a new login gives a new token. UNKNOWN stands for any response from a proxy.
        let codes = [store::RESOURCE_EXHAUSTED, ClientError::NOT_FOUND, store::UNKNOWN];
        let is_transient = store::is_retryable(&error)
            || codes.iter().any(|code| store::has_code(&error, *code))
            || matches!(kind, ErrorKind::Auth(AuthError::InvalidToken | AuthError::OldRevision))
            // The server had ignored the credential, and then authentication was enabled.
            || (kind == ErrorKind::Auth(AuthError::UserNameEmpty)
                && self.client.options().authorization.is_some());

        let error = CliError::other(message).caused_by(error);
        if is_transient { MirrorError::Retry(error) } else { MirrorError::Fatal(error) }
    }

    fn advice(&self, kind: ErrorKind) -> Option<&'static str> {
        match kind {
            ErrorKind::TooManyOps => Some("That cluster needs --max-txn-ops 128"),
            _ if self.is_remote => remote::advice(kind, self.has_responded.get()),
            _ => None,
        }
    }

    /// Returns the cluster's ID and newest revision, using a linearizable read.
    pub(super) async fn header(&self, range: &KeyRange) -> MirrorResult<ResponseHeader> {
        let request = RangeRequest {
            count_only: true,
            ..store::range_at(KeyRange::single(range.key.clone()), 0)
        };
        let response = self.client.range(&request).await.on(self)?;
        Ok(response.header.unwrap_or_default())
    }
}

/// Converts a client error into a `MirrorError` that names the cluster it came from.
pub(super) trait OnSide<T> {
    fn on(self, side: &Side) -> MirrorResult<T>;
}

impl<T> OnSide<T> for Result<T, ClientError> {
    fn on(self, side: &Side) -> MirrorResult<T> {
        let value = self.map_err(|error| side.classify(error))?;
        side.has_responded.set(true);
        Ok(value)
    }
}

/// What is copied, and between which clusters.
pub(super) struct Route {
    pub(super) source: Side,
    pub(super) target: Side,
    pub(super) prefix: Bytes,
    pub(super) range: KeyRange,
}
