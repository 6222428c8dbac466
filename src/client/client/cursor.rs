//! Reads a range page by page, at one revision.

use std::collections::VecDeque;

use solder_common::types::{Bytes, KeyRange};

use super::{Client, ClientError};
use crate::rpc::{KeyValue, RangeRequest};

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
            request.revision = page.header.as_ref().map_or(0, |header| header.revision);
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
