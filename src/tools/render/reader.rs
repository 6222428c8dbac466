//! Reads the keys that a template requests, all at one revision, and records the ranges to watch.
//! The reads block, so they run on the template's thread.

use std::collections::{BTreeMap, BTreeSet};

use async_io::block_on;
use memchr::memmem;
use solder_base::types::{Bytes, KeyRange};
use solder_cli_base::go;
use solder_cli_base::store::{RangeCursor, range_at};
use solder_client::client::{Client, ClientError};
use solder_client::rpc::RangeRequest;

/// Limits the data that a template reads. All of it is held in memory, along with the output.
const BYTES_MAX: usize = 16 << 20;

/// The memory overhead per key, in addition to the bytes of the key and value.
const KEY_OVERHEAD_BYTES: usize = 128;

/// Limits the number of ranges, because each range costs a request and a watch.
const RANGES_MAX: usize = 2000;

/// A message names at most this many keys as the possible origin of a string.
const ORIGIN_KEYS_MAX: usize = 3;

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

impl ReadSet {
    pub(super) fn print_warnings(&self, already_printed: &BTreeSet<String>) {
        for warning in self.warnings.difference(already_printed) {
            errln!("Warning: {warning}");
        }
    }

    /// Whether all of `range` has been read.
    fn covers(&self, range: &KeyRange) -> bool {
        self.ranges.iter().any(|read| read.intersection(range).as_ref() == Some(range))
    }

    fn record_error(&mut self, what: &str, error: ClientError) -> ReadError {
        self.error = Some(error.clone());
        ReadError::Request { what: what.to_owned(), error }
    }
}

/// Fetches data for one render, and caches it so that nothing is requested twice.
pub(super) struct KeyReader {
    client: Client,
    /// Read the board's own copy, which needs no quorum.
    is_serializable: bool,
    values: BTreeMap<Bytes, Bytes>,
    /// The estimated memory use of `values`.
    bytes: usize,
    self_info: Option<serde_json::Value>,
    member_names: Option<Vec<String>>,
    pub(super) reads: ReadSet,
}

impl KeyReader {
    pub(super) fn new(client: Client, is_serializable: bool) -> KeyReader {
        KeyReader {
            client,
            is_serializable,
            values: BTreeMap::new(),
            bytes: 0,
            self_info: None,
            member_names: None,
            reads: ReadSet::default(),
        }
    }

    pub(super) fn get(&mut self, key: &str) -> Result<Option<String>, ReadError> {
        let is_cached = self.reads.ranges.iter().any(|range| range.contains(key.as_bytes()));
        if !is_cached {
            self.read(KeyRange::single(key))?;
        }

        let Some(value) = self.values.get(&Bytes::from(key)) else { return Ok(None) };
        Ok(Some(utf8(key.as_bytes(), value)?))
    }

    /// The names and values of the keys under a prefix. The names do not include the prefix.
    pub(super) fn read_strings(
        &mut self,
        prefix: &str,
    ) -> Result<Vec<(String, String)>, ReadError> {
        let mut pairs = Vec::new();
        for (key, value) in self.read_prefix(prefix)? {
            let name = utf8(&key, &key[prefix.len()..])?;
            pairs.push((name, utf8(&key, &value)?));
        }
        Ok(pairs)
    }

    /// The full keys under a prefix, with their values.
    pub(super) fn read_prefix(&mut self, prefix: &str) -> Result<Vec<(Bytes, Bytes)>, ReadError> {
        let range = KeyRange::prefix(prefix.as_bytes());
        if !self.reads.covers(&range) {
            self.read(range)?;
        }

        let from_prefix = self.values.range(Bytes::from(prefix)..);
        let found = from_prefix.take_while(|(key, _)| key.starts_with(prefix.as_bytes()));
        Ok(found.map(|(key, value)| (key.clone(), value.clone())).collect())
    }

    /// Tells whether a member has this name. A client that may not list members gets `false`.
    pub(super) fn is_member(&mut self, name: &str) -> bool {
        let names = self.member_names.get_or_insert_with(|| fetch_member_names(&self.client));
        names.iter().any(|member| member == name)
    }

    /// Names the keys that a string most probably came from, for a message.
    pub(super) fn origin_of(&self, string: &str) -> Option<String> {
        let as_json = serde_json::Value::from(string).to_string();
        let mut candidates = BTreeMap::<OriginMatch, Vec<&Bytes>>::new();
        for (key, value) in &self.values {
            if let Some(rank) = match_origin(key, value, string.as_bytes(), &as_json) {
                candidates.entry(rank).or_default().push(key);
            }
        }

        let (_, best) = candidates.pop_first()?;
        let names: Vec<_> = best.iter().take(ORIGIN_KEYS_MAX).map(|key| go::quote(key)).collect();
        Some(format!("the key {}", names.join(" or ")))
    }

    /// Fetches and caches `/self` from the first endpoint.
    pub(super) fn self_info(&mut self) -> Result<&serde_json::Value, ReadError> {
        let info = match self.self_info.take() {
            Some(info) => info,
            None => self.fetch_self_info()?,
        };
        Ok(self.self_info.insert(info))
    }

    fn fetch_self_info(&mut self) -> Result<serde_json::Value, ReadError> {
        // Do not fail over: another endpoint would describe a different board.
        let first = self.client.for_endpoint(&self.client.options().endpoints[0]);
        let body = block_on(first.request_text("GET", "/self"))
            .map_err(|error| self.reads.record_error("self", error))?;
        serde_json::from_str(&body).map_err(ReadError::InvalidSelf)
    }

    /// Reads `range` into the cache. The first read determines the revision of all others.
    fn read(&mut self, range: KeyRange) -> Result<(), ReadError> {
        if self.reads.ranges.len() == RANGES_MAX {
            return Err(ReadError::TooManyRanges);
        }

        let request = RangeRequest {
            serializable: self.is_serializable,
            ..range_at(range.clone(), self.reads.revision)
        };
        let mut cursor = RangeCursor::new(&self.client, request);
        loop {
            let kv = match block_on(cursor.next()) {
                Ok(Some(kv)) => kv,
                Ok(None) => break,
                Err(error) => return Err(self.reads.record_error(&go::quote(&range.key), error)),
            };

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

fn fetch_member_names(client: &Client) -> Vec<String> {
    match block_on(client.known_members()) {
        Ok(list) => list.members.into_iter().map(|member| member.name).collect(),
        Err(_) => Vec::new(),
    }
}

/// The evidence that a string came from a key, from strongest to weakest.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum OriginMatch {
    /// The value equals the string, or the key ends with it.
    Exact,
    /// The value is JSON that contains it as a whole string.
    InJson,
    /// The key or the value contains it.
    Substring,
}

/// Looks for `string` in a key and its value. `as_json` is the string as a JSON literal.
fn match_origin(key: &[u8], value: &[u8], string: &[u8], as_json: &str) -> Option<OriginMatch> {
    let is_key_name = !string.is_empty() && key.ends_with(string);
    if value == string || is_key_name {
        return Some(OriginMatch::Exact);
    }

    // Serializing the value again gives it the same escapes as `as_json`.
    let json = serde_json::from_slice::<serde_json::Value>(value);
    if json.is_ok_and(|json| json.to_string().contains(as_json)) {
        return Some(OriginMatch::InJson);
    }

    if memmem::find(key, string).is_some() || memmem::find(value, string).is_some() {
        return Some(OriginMatch::Substring);
    }
    None
}

/// Decodes the name or the value of `key`.
fn utf8(key: &[u8], bytes: &[u8]) -> Result<String, ReadError> {
    String::from_utf8(bytes.to_vec()).map_err(|_| ReadError::NotUtf8 { key: key.into() })
}
