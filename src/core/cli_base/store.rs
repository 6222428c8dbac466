//! Helpers for reads, watches and transactions, for commands such as `render`, `mirror` and
//! `queue`.

use solder_base::types::{Bytes, KeyRange};
use solder_client::client::{Client, ClientError, Stream};
use solder_client::internal::{ErrorKind, equal};
pub use solder_client::internal::{RangeCursor, is_retryable};
use solder_client::rpc::{
    self, Compare, CompareOperand, CompareTarget, DeleteRangeRequest, KeyValue, PutRequest,
    RangeRequest, RequestOp, ResponseHeader, StreamCall as _, WatchCreateRequest, WatchRequest,
    WatchResponse,
};

/// gRPC status codes that `ClientError` has no constant for. `RESOURCE_EXHAUSTED` is a full store
/// or too many requests.
pub const UNKNOWN: u32 = 2;
pub const DEADLINE_EXCEEDED: u32 = 4;
pub const PERMISSION_DENIED: u32 = 7;
pub const RESOURCE_EXHAUSTED: u32 = 8;
pub const FAILED_PRECONDITION: u32 = 9;

/// A request to read `range` at `revision`, where 0 means the newest revision.
pub fn range_at(range: KeyRange, revision: i64) -> RangeRequest {
    RangeRequest { key: range.key, range_end: range.range_end, revision, ..RangeRequest::default() }
}

/// Like `range_at`, but reads no values.
pub fn keys_at(range: KeyRange, revision: i64) -> RangeRequest {
    RangeRequest { keys_only: true, ..range_at(range, revision) }
}

/// A request to watch `range`. If `start_revision` is 0, the watch starts with the next change.
pub fn watch(range: KeyRange, start_revision: i64) -> WatchCreateRequest {
    let KeyRange { key, range_end } = range;
    WatchCreateRequest { key, range_end, start_revision, ..WatchCreateRequest::default() }
}

/// Appends a `/` to a prefix, unless the prefix is empty or already ends with one.
pub fn directory(prefix: &[u8]) -> Vec<u8> {
    if prefix.is_empty() || prefix.ends_with(b"/") {
        prefix.to_vec()
    } else {
        [prefix, b"/"].concat()
    }
}

pub fn revision_of(header: &Option<ResponseHeader>) -> i64 {
    header.as_ref().map_or(0, |header| header.revision)
}

pub async fn get(
    client: &Client,
    key: &Bytes,
    revision: i64,
) -> Result<Option<KeyValue>, ClientError> {
    let request = range_at(KeyRange::single(key.clone()), revision);
    let mut response = client.range(&request).await?;
    Ok(response.kvs.pop())
}

/// Grants a lease, and returns its ID.
pub async fn grant(client: &Client, ttl_s: i64) -> Result<i64, ClientError> {
    Ok(client.lease_grant(&rpc::LeaseGrantRequest { ttl: ttl_s, id: 0 }).await?.id)
}

pub fn put_request(key: impl Into<Bytes>, value: impl Into<Bytes>) -> PutRequest {
    PutRequest { key: key.into(), value: value.into(), ..PutRequest::default() }
}

pub fn put(key: Bytes, value: impl Into<Bytes>, lease: i64) -> RequestOp {
    RequestOp::Put(PutRequest { lease, ..put_request(key, value) })
}

pub fn delete(key: Bytes) -> RequestOp {
    RequestOp::DeleteRange(DeleteRangeRequest { key, ..DeleteRangeRequest::default() })
}

/// A condition that the key's mod revision is `revision`. With 0, the key must not exist.
pub fn mod_revision_is(key: &Bytes, revision: i64) -> Compare {
    equal(key, CompareTarget::Mod, CompareOperand::ModRevision(revision))
}

pub fn has_code(error: &ClientError, wanted: u32) -> bool {
    matches!(error, ClientError::Refused { code, .. } if *code == wanted)
}

/// Like `ClientError::kind`, but also classifies why a server has canceled a `ChangeStream`.
pub fn error_kind(error: &ClientError) -> ErrorKind {
    match (error.kind(), error) {
        (ErrorKind::Other, ClientError::Broken { what, .. }) => ErrorKind::of_message(what),
        (kind, _) => kind,
    }
}

/// Watches several ranges on one connection. Unlike `Watch`, it does not reconnect, because the
/// next server may have different data, for example after a restore.
pub struct ChangeStream {
    stream: Stream,
    /// The last message was a fragment, so the next message continues or ends it.
    is_mid_revision: bool,
}

impl ChangeStream {
    /// Watches `ranges` for the changes after `revision`. The stream ends if the member loses its
    /// leader.
    pub async fn after(
        client: &Client,
        ranges: &[KeyRange],
        revision: i64,
    ) -> Result<ChangeStream, ClientError> {
        let mut body = Vec::new();
        for range in ranges {
            let request = WatchCreateRequest {
                fragment: true,
                ..watch(range.clone(), revision.saturating_add(1))
            };
            rpc::encode_into(&WatchRequest::Create(request), &mut body);
        }

        // `stream_requiring_leader` asks the member to end the stream when it has no leader.
        let stream = client.stream_requiring_leader(WatchRequest::TARGET.path, &body).await?;
        Ok(ChangeStream { stream, is_mid_revision: false })
    }

    /// Returns the next message with events, or an empty message that ends a fragmented revision.
    /// Returns `None` if the required history was compacted. Cancel-safe.
    pub async fn next(&mut self) -> Result<Option<WatchResponse>, ClientError> {
        let reason = loop {
            match self.stream.next::<WatchResponse>().await? {
                Some(response) if response.compact_revision > 0 => return Ok(None),
                Some(response) if response.canceled => break response.cancel_reason,
                Some(response) if response.events.is_empty() && !self.is_mid_revision => {}
                Some(response) => {
                    self.is_mid_revision = response.fragment;
                    return Ok(Some(response));
                }
                None => break "the watch ended".to_owned(),
            }
        };

        let endpoint = self.stream.endpoint().to_string();
        Err(ClientError::Broken { endpoint, what: reason, unknown: false })
    }
}
