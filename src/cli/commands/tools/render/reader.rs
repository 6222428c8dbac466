//! Reads the keys that a template requests, all at one revision, and records the ranges to watch.
//! The reads block, so they run on the template's thread.

use std::collections::{BTreeMap, BTreeSet};

use async_io::block_on;
use solder_base::types::{Bytes, KeyRange};
use solder_client::client::{Client, ClientError};
use solder_client::rpc::MemberListRequest;

use crate::go;
use crate::store::{RangeCursor, range_at};

/// Limits the data that a template reads. All of it is held in memory, along with the output.
const BYTES_MAX: usize = 16 << 20;

/// The memory overhead per key, in addition to the bytes of the key and value.
const KEY_OVERHEAD_BYTES: usize = 128;

/// Limits the number of ranges, because each range costs a request and a watch.
const RANGES_MAX: usize = 2000;

/// Why a template cannot get the data that it asks for.
#[derive(Debug, thiserror::Error)]
pub(super) enum ReadError {
    #[error("cannot read {what}: {error}")]
    Request { what: String, error: ClientError },
    #[error("invalid /self response: {0}")]
    InvalidSelf(serde_json::Error),
    #[error(
        "the template reads more than {RANGES_MAX} keys one by one. Read them together with \
         keys('prefix/')"
    )]
    TooManyRanges,
    #[error(
        "reading {} exceeds the template's limit of {} MiB of keys. Use a longer prefix",
        go::quote(key),
        BYTES_MAX >> 20
    )]
    TooLarge { key: Bytes },
    #[error("the key {} is not valid UTF-8", go::quote(key))]
    NotUtf8 { key: Bytes },
}

/// What one render has read, with any errors and warnings.
#[derive(Default)]
pub(super) struct ReadSet {
    pub(super) ranges: Vec<KeyRange>,
    /// The revision of all reads, or 0 if nothing was read.
    pub(super) revision: i64,
    pub(super) error: Option<ClientError>,
    /// Items that were skipped, and why.
    pub(super) warnings: BTreeSet<String>,
}

pub(super) struct KeyReader {
    client: Client,
    values: BTreeMap<Bytes, Bytes>,
    bytes: usize,
    self_info: Option<serde_json::Value>,
    members: Option<Vec<String>>,
    pub(super) reads: ReadSet,
}

impl KeyReader {
    pub(super) fn new(client: Client) -> KeyReader {
        let reads = ReadSet::default();
        KeyReader {
            client,
            values: BTreeMap::new(),
            bytes: 0,
            self_info: None,
            members: None,
            reads,
        }
    }

    pub(super) fn get(&mut self, key: &str) -> Result<Option<String>, ReadError> {
        if !self.reads.ranges.iter().any(|range| range.contains(key.as_bytes())) {
            self.read(KeyRange::single(key))?;
        }
        self.values.get(&Bytes::from(key)).map(|value| utf8(key.as_bytes(), value)).transpose()
    }

    /// The names and values of the keys under a prefix. The names do not include the prefix.
    pub(super) fn read_strings(
        &mut self,
        prefix: &str,
    ) -> Result<Vec<(String, String)>, ReadError> {
        let pairs = self.read_prefix(prefix)?;
        pairs
            .iter()
            .map(|(key, value)| Ok((utf8(key, &key[prefix.len()..])?, utf8(key, value)?)))
            .collect()
    }

    pub(super) fn read_prefix(&mut self, prefix: &str) -> Result<Vec<(Bytes, Bytes)>, ReadError> {
        let range = KeyRange::prefix(prefix.as_bytes());
        if !self.reads.ranges.iter().any(|read| read.intersection(&range).as_ref() == Some(&range))
        {
            self.read(range)?;
        }
        let from_prefix = self.values.range(Bytes::from(prefix)..);
        let found = from_prefix.take_while(|(key, _)| key.starts_with(prefix.as_bytes()));
        Ok(found.map(|(key, value)| (key.clone(), value.clone())).collect())
    }

    /// Tells whether a member has this name. A client that may not list members gets `false`.
    pub(super) fn is_member(&mut self, name: &str) -> bool {
        let list = || {
            block_on(self.client.member_list(&MemberListRequest::default()))
                .map(|list| list.members)
        };
        let names = || list().into_iter().flatten().map(|member| member.name).collect();
        self.members.get_or_insert_with(names).iter().any(|member| member == name)
    }

    /// Names the keys that a string probably came from, for a message.
    ///
    /// Names up to three keys of the best rank: (0) the value equals the string or the key ends
    /// with it, (1) the value is JSON that contains it as a string, (2) the key or value contains
    /// it.
    pub(super) fn origin_of(&self, string: &str) -> Option<String> {
        let quoted = serde_json::Value::from(string).to_string();
        let is_in_json = |value| {
            serde_json::from_slice::<serde_json::Value>(value)
                .is_ok_and(|json| json.to_string().contains(&quoted))
        };
        let bytes = string.as_bytes();
        let contains = |haystack: &[u8]| memchr::memmem::find(haystack, bytes).is_some();
        let ranked = self.values.iter().filter_map(|(key, value)| match () {
            () if **value == *bytes || !bytes.is_empty() && key.ends_with(bytes) => Some((0, key)),
            () if is_in_json(value) => Some((1, key)),
            () => (contains(key) || contains(value)).then_some((2, key)),
        });
        let ranked = Vec::from_iter(ranked);
        let best = ranked.iter().map(|(rank, _)| *rank).min()?;
        let keys =
            ranked.iter().filter(|(rank, _)| *rank == best).take(3).map(|(_, key)| go::quote(key));
        Some(format!("the key {}", Vec::from_iter(keys).join(" or ")))
    }

    /// Fetches and caches `/self` from the first endpoint.
    pub(super) fn self_info(&mut self) -> Result<&serde_json::Value, ReadError> {
        let info = match self.self_info.take() {
            Some(info) => info,
            None => {
                // Do not fail over: another endpoint would describe a different board.
                let first = self.client.of(&self.client.options().endpoints[0]);
                let body = block_on(first.page("GET", "/self"))
                    .map_err(|error| self.reads.record_error("self", error))?;
                serde_json::from_str(&body).map_err(ReadError::InvalidSelf)?
            }
        };
        Ok(self.self_info.insert(info))
    }

    fn read(&mut self, range: KeyRange) -> Result<(), ReadError> {
        if self.reads.ranges.len() == RANGES_MAX {
            return Err(ReadError::TooManyRanges);
        }
        let name = go::quote(&range.key);
        let mut cursor =
            RangeCursor::new(&self.client, range_at(range.clone(), self.reads.revision));
        while let Some(kv) =
            block_on(cursor.next()).map_err(|error| self.reads.record_error(&name, error))?
        {
            self.bytes += kv.key.len() + kv.value.len() + KEY_OVERHEAD_BYTES;
            if self.bytes > BYTES_MAX {
                return Err(ReadError::TooLarge { key: range.key });
            }
            self.values.insert(kv.key, kv.value);
        }
        self.reads.revision = cursor.revision();
        self.reads.ranges.push(range);
        Ok(())
    }
}

impl ReadSet {
    fn record_error(&mut self, what: &str, error: ClientError) -> ReadError {
        self.error = Some(error.clone());
        ReadError::Request { what: what.to_owned(), error }
    }
}

fn utf8(key: &[u8], bytes: &[u8]) -> Result<String, ReadError> {
    String::from_utf8(bytes.to_vec()).map_err(|_| ReadError::NotUtf8 { key: key.into() })
}
