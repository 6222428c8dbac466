//! Reads a range page by page, at one revision.

use std::collections::VecDeque;
use std::mem;

use solder_client_base::types::{Bytes, KeyRange};

use super::{Client, ClientError};
use crate::rpc::{KeyValue, RangeRequest, RangeResponse};

/// The target size of a page. Value sizes are not known in advance, so pages start small and grow
/// until they reach it.
const PAGE_BYTES: usize = 256 << 10;
const PAGE_KEYS_FIRST: i64 = 8;
const PAGE_KEYS_MAX: i64 = 2048;

/// Whether a new read can succeed, on another member or at a newer revision. `OUT_OF_RANGE` means
/// that the requested revision is compacted or does not exist yet.
pub fn is_retryable(error: &ClientError) -> bool {
    error.is_transient()
        || matches!(
            error,
            ClientError::Refused {
                code: ClientError::OUT_OF_RANGE | ClientError::DEADLINE_EXCEEDED,
                ..
            }
        )
}

/// Chooses the request for each page of a range.
pub(super) struct Pager {
    request: RangeRequest,
    has_more: bool,
}

impl Pager {
    pub(super) fn new(request: RangeRequest) -> Pager {
        let limit = if request.keys_only { PAGE_KEYS_MAX } else { PAGE_KEYS_FIRST };
        Pager { request: RangeRequest { limit, ..request }, has_more: true }
    }

    /// Returns `None` after the last page.
    pub(super) fn next_request(&self) -> Option<&RangeRequest> {
        self.has_more.then_some(&self.request)
    }

    /// Continues after this page, at the same revision.
    pub(super) fn advance(&mut self, page: &RangeResponse) {
        let request = &mut self.request;
        if request.revision == 0 {
            request.revision = page.header.as_ref().map_or(0, |header| header.revision);
        }
        if let Some(last) = page.kvs.last() {
            request.key = KeyRange::key_after(&last.key);
        }

        let bytes: usize = page.kvs.iter().map(|kv| kv.key.len() + kv.value.len()).sum();
        let limit = if bytes < PAGE_BYTES { request.limit * 2 } else { request.limit / 2 };
        request.limit = limit.clamp(1, PAGE_KEYS_MAX);

        self.has_more = page.more && !page.kvs.is_empty();
    }

    /// Reduces the next page to a single key. Returns false if it is that small already.
    pub(super) fn shrink(&mut self) -> bool {
        mem::replace(&mut self.request.limit, 1) > 1
    }
}

/// Iterates over a range in key order, at a single revision, with one page in memory at a time.
pub struct RangeCursor<'a> {
    client: &'a Client,
    pager: Pager,
    page: VecDeque<KeyValue>,
    /// The number of keys in the range. It is known after the first `next`.
    pub total: Option<i64>,
}

impl<'a> RangeCursor<'a> {
    pub fn new(client: &'a Client, request: RangeRequest) -> RangeCursor<'a> {
        RangeCursor { client, pager: Pager::new(request), page: VecDeque::new(), total: None }
    }

    /// The revision that is read. It is known after the first `next`.
    pub fn revision(&self) -> i64 {
        self.pager.request.revision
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
        while self.page.is_empty()
            && let Some(request) = self.pager.next_request()
        {
            let page = match self.client.range(request).await {
                Err(ClientError::TooLarge { .. } | ClientError::DeadlineExceeded)
                    if self.pager.shrink() =>
                {
                    continue;
                }
                page => page?,
            };

            self.total.get_or_insert(page.count);
            self.pager.advance(&page);
            self.page = page.kvs.into();
        }

        match self.page.front() {
            Some(kv) if is_wanted(&kv.key) => Ok(self.page.pop_front()),
            _ => Ok(None),
        }
    }
}
