//! Helpers for paged reads, watches and transactions, for commands such as `render`, `mirror` and
//! `queue`.

use std::collections::VecDeque;

use solder_base::types::{Bytes, KeyRange};
use solder_client::client::{Client, ClientError, ErrorKind, Stream, equal};
use solder_client::rpc::{
    self, Compare, CompareOperand, CompareTarget, DeleteRangeRequest, KeyValue, PutRequest,
    RangeRequest, RequestOp, ResponseHeader, StreamCall as _, WatchCreateRequest, WatchRequest,
    WatchResponse,
};

/// The target size of a page. Value sizes are not known in advance, so pages start small and grow
/// until they reach it.
const PAGE_BYTES: usize = 256 << 10;
const PAGE_KEYS_FIRST: i64 = 8;
const PAGE_KEYS_MAX: i64 = 2048;

/// gRPC status codes that `ClientError` has no constant for. `RESOURCE_EXHAUSTED` is a full store
/// or too many requests.
pub const UNKNOWN: u32 = 2;
pub const DEADLINE_EXCEEDED: u32 = 4;
pub const PERMISSION_DENIED: u32 = 7;
pub const RESOURCE_EXHAUSTED: u32 = 8;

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

/// Whether a retry can succeed, on another member or at a newer revision. `OUT_OF_RANGE` means that
/// the requested revision is compacted or does not exist yet.
pub fn is_retryable(error: &ClientError) -> bool {
    error.is_transient()
        || has_code(error, ClientError::OUT_OF_RANGE)
        || has_code(error, DEADLINE_EXCEEDED)
}

/// Iterates over a range in key order, at a single revision, with one page in memory at a time.
pub struct RangeCursor<'a> {
    client: &'a Client,
    request: RangeRequest,
    page: VecDeque<KeyValue>,
    has_more: bool,
    /// The number of keys in the range. It is known after the first `next`.
    pub total: Option<i64>,
}

impl<'a> RangeCursor<'a> {
    pub fn new(client: &'a Client, request: RangeRequest) -> RangeCursor<'a> {
        let limit = if request.keys_only { PAGE_KEYS_MAX } else { PAGE_KEYS_FIRST };
        let request = RangeRequest { limit, ..request };
        RangeCursor { client, request, page: VecDeque::new(), has_more: true, total: None }
    }

    /// The revision that is read. It is known after the first `next`.
    pub fn revision(&self) -> i64 {
        self.request.revision
    }

    pub async fn next(&mut self) -> Result<Option<KeyValue>, ClientError> {
        self.next_if(|_| true).await
    }

    /// Returns the next key only if `is_wanted` accepts it, and otherwise leaves it for a later
    /// call. A page that is too large or times out is read again with a single key.
    pub async fn next_if(
        &mut self,
        is_wanted: impl FnOnce(&Bytes) -> bool,
    ) -> Result<Option<KeyValue>, ClientError> {
        while self.page.is_empty() && self.has_more {
            match self.read_page().await {
                Err(ClientError::TooLarge { .. } | ClientError::DeadlineExceeded)
                    if self.request.limit > 1 =>
                {
                    self.request.limit = 1
                }
                read => read?,
            }
        }

        match self.page.front() {
            Some(kv) if is_wanted(&kv.key) => Ok(self.page.pop_front()),
            _ => Ok(None),
        }
    }

    async fn read_page(&mut self) -> Result<(), ClientError> {
        let page = self.client.range(&self.request).await?;
        self.total.get_or_insert(page.count);

        // The next page continues after this one, at the same revision.
        let request = &mut self.request;
        if request.revision == 0 {
            request.revision = revision_of(&page.header);
        }
        if let Some(last) = page.kvs.last() {
            request.key = KeyRange::key_after(&last.key);
        }

        let bytes: usize = page.kvs.iter().map(|kv| kv.key.len() + kv.value.len()).sum();
        let limit = if bytes < PAGE_BYTES { request.limit * 2 } else { request.limit / 2 };
        request.limit = limit.clamp(1, PAGE_KEYS_MAX);

        self.has_more = page.more && !page.kvs.is_empty();
        self.page = page.kvs.into();
        Ok(())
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

        // `led_stream` asks the member to end the stream when it has no leader.
        let stream = client.led_stream(WatchRequest::TARGET.path, &body).await?;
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
