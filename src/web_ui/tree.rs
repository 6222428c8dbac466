//! The web UI's key browser. It lists the keys under a prefix as a tree, with `/` separating
//! folders, one screen at a time. It also searches key names.
//!
//! A folder costs one short read however many keys it contains, because the next read starts after
//! the folder.

use memchr::memmem;
use serde_json::{Value, json};
use solder_api::lists::List;
use solder_base::types::{Bytes, Error, KeyRange, RangeRequest, hex};
use solder_mvcc::store::RecordRef;

use super::{
    Api, Caller, Exchange, HandlerResult, SEARCH_LIST, bad_request, key_param, open_folder, query,
    send_json,
};

/// A screenful on a desktop.
const ENTRIES_MAX: usize = 100;

/// The number of rows per read. More rows would be wasted when one folder follows another.
const ROWS_PER_READ: i64 = 50;

/// The limit on the bytes read for one response, including values. Large values end a response
/// early.
const BYTES_MAX: u64 = 1 << 20;

/// The length of the value preview in the list.
const PREVIEW_BYTES: usize = 120;

/// The number of keys that one search request scans. The web UI requests the rest automatically.
const SCANNED_MAX: usize = 20_000;

/// The number of matches in one search response.
const MATCHES_MAX: usize = 50;

/// The entries of one response, and the key at which the next response starts.
#[derive(Default)]
struct Listing {
    entries: Vec<Value>,
    next: Option<Bytes>,
}

/// The result of one search request.
#[derive(Default)]
struct SearchResult {
    matches: Vec<Value>,
    /// The number of keys that were examined.
    scanned: usize,
    /// The key at which to continue, if the search has stopped at a limit.
    next: Option<Bytes>,
}

/// Sends the keys and folders directly under the prefix `below`, starting at the key `from`.
pub(super) async fn list(api: &Api, caller: &Caller, exchange: &mut Exchange<'_>) -> HandlerResult {
    let query = query::parse_strict(exchange.query(), &["below", "from"])?;
    let (prefix, readable) = open_folder(api, caller, &query).await?;
    let from = key_param(&query, "from")?;

    let listing = read_listing(api, &prefix, ranges_from(&readable, &from)).await?;
    let response = json!({
        "below": hex(&prefix),
        "text": text(&prefix),
        "entries": listing.entries,
        "next": listing.next.map(hex),
    });
    send_json(exchange, response).await
}

/// Returns the ranges of the keys under `prefixes` that do not sort before `from`.
fn ranges_from(prefixes: &[Bytes], from: &Bytes) -> Vec<KeyRange> {
    let whole = prefixes.iter().map(|prefix| KeyRange::prefix(prefix));
    let remaining = whole.map(|range| KeyRange { key: from.clone().max(range.key), ..range });
    remaining.filter(|range| !range.is_empty()).collect()
}

/// Lists the keys and folders directly under `prefix`, within `ranges`, from this board's local
/// data. The listing ends with the last range, or at a limit, which sets `next`.
async fn read_listing(api: &Api, prefix: &[u8], ranges: Vec<KeyRange>) -> Result<Listing, Error> {
    let mut scan = FolderScan {
        prefix,
        remaining: KeyRange::default(),
        folder: None,
        bytes_read: 0,
        listing: Listing::default(),
    };

    for range in ranges {
        scan.read_range(api, range).await?;
        if scan.listing.next.is_some() {
            break;
        }
    }
    Ok(scan.listing)
}

/// The progress of `read_listing`.
struct FolderScan<'a> {
    prefix: &'a [u8],
    /// The keys of the current range that have not been read yet.
    remaining: KeyRange,
    /// The folder that contains the last key read, if any.
    folder: Option<Bytes>,
    bytes_read: u64,
    listing: Listing,
}

impl FolderScan<'_> {
    async fn read_range(&mut self, api: &Api, range: KeyRange) -> Result<(), Error> {
        self.remaining = range;
        while !self.remaining.is_empty() && self.read_batch(api).await? {
            // If the read has ended inside a folder, the next read starts after that folder.
            if let Some(folder) = &self.folder {
                let Some(folder_end) = key_after_folder(folder) else { break };
                self.remaining.key = folder_end.max(self.remaining.key.clone());
            }
        }
        Ok(())
    }

    /// Reads up to `ROWS_PER_READ` rows into the listing. Returns false if the listing is full or
    /// the range has ended.
    async fn read_batch(&mut self, api: &Api) -> Result<bool, Error> {
        let range = self.remaining.clone();
        let request = RangeRequest { range, limit: ROWS_PER_READ, ..RangeRequest::default() };
        let serializable = true;
        let mut reader = api.member.range(request, serializable).await?;

        let mut row_count = 0;
        loop {
            let slice = reader.next().await?;
            for row in slice.rows.iter() {
                row_count += 1;
                self.add_row(&row);
                if self.listing.next.is_some() {
                    return Ok(false);
                }
            }
            // `end` marks the last slice of this read. If the read has reached its row limit, more
            // keys may follow.
            if slice.end.is_some() {
                return Ok(row_count >= ROWS_PER_READ);
            }
        }
    }

    /// Adds the entry for `row`. If the listing is full, sets its `next` instead.
    fn add_row(&mut self, row: &RecordRef<'_>) {
        self.bytes_read += row.weight_bytes();
        self.remaining.key = KeyRange::key_after(row.key);

        // The first key in a folder produces the folder's entry, and its other keys are skipped.
        if self.folder.as_ref().is_some_and(|folder| row.key.starts_with(folder)) {
            return;
        }

        // A single value can exceed the limit, so always return at least one entry.
        let is_full = self.listing.entries.len() >= ENTRIES_MAX || self.bytes_read > BYTES_MAX;
        if is_full && !self.listing.entries.is_empty() {
            self.listing.next = Some(row.key.into());
            return;
        }

        self.folder = folder_of(self.prefix, row.key);
        let entry = match &self.folder {
            Some(folder) => folder_entry(self.prefix, folder),
            None => key_entry(self.prefix, row),
        };
        self.listing.entries.push(entry);
    }
}

/// Returns the first key that sorts after all keys in `folder`, if there is one.
fn key_after_folder(folder: &[u8]) -> Option<Bytes> {
    let end = KeyRange::prefix(folder).range_end;
    // A range end of one zero byte means "no upper bound".
    if end[..] == [0] { None } else { Some(end) }
}

/// Returns the folder directly under `prefix` that contains `key`, including the trailing `/`.
fn folder_of(prefix: &[u8], key: &[u8]) -> Option<Bytes> {
    let end = key[prefix.len()..].iter().position(|&byte| byte == b'/')?;
    Some(Bytes::from(&key[..=prefix.len() + end]))
}

fn folder_entry(prefix: &[u8], folder: &[u8]) -> Value {
    json!({ "folder": hex(folder), "text": text(&folder[prefix.len()..]) })
}

fn key_entry(prefix: &[u8], row: &RecordRef<'_>) -> Value {
    let preview = &row.value[..row.value.len().min(PREVIEW_BYTES)];
    json!({
        "key": hex(row.key),
        "text": text(&row.key[prefix.len()..]),
        "value": text(preview),
        "isCut": preview.len() < row.value.len(),
        "hasLease": !row.lease.is_none(),
    })
}

/// Converts bytes to text. Invalid UTF-8 becomes replacement characters.
pub(super) fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

/// Finds the keys whose names contain `text`, ignoring case. If the search stops at `MATCHES_MAX`,
/// at `SCANNED_MAX` or between two prefixes of a token, the response's `next` is the `from`
/// parameter with which to continue.
pub(super) async fn search(
    api: &Api,
    caller: &Caller,
    exchange: &mut Exchange<'_>,
) -> HandlerResult {
    let query = query::parse_strict(exchange.query(), &["text", "from"])?;
    let needle = query.first("text").unwrap_or_default().to_lowercase();
    if needle.is_empty() {
        return Err(bad_request("the parameter `text` must not be empty").into());
    }

    let readable = api.readable_under(caller, b"").await?;
    let mut ranges = ranges_from(&readable, &key_param(&query, "from")?).into_iter();

    let build = async {
        let result = match ranges.next() {
            Some(range) => find_keys(api, range, &needle).await?,
            None => SearchResult::default(),
        };
        let next = result.next.or_else(|| ranges.next().map(|range| range.key));
        Ok(List::json(&json!({
            "entries": result.matches,
            "searched": result.scanned,
            "next": next.map(hex),
        })))
    };
    api.send_list(SEARCH_LIST, caller, exchange, build).await
}

/// Scans `range` for keys that contain `needle`, which must be in lowercase.
async fn find_keys(api: &Api, range: KeyRange, needle: &str) -> Result<SearchResult, Error> {
    let request = RangeRequest {
        range,
        keys_only: true,
        limit: SCANNED_MAX as i64,
        ..RangeRequest::default()
    };
    let serializable = true;
    let mut reader = api.member.range(request, serializable).await?;

    let finder = memmem::Finder::new(needle.as_bytes());
    let mut result = SearchResult::default();
    loop {
        let slice = reader.next().await?;
        for row in slice.rows.iter() {
            result.scanned += 1;
            result.next = Some(KeyRange::key_after(row.key));

            let key = text(row.key);
            if finder.find(key.to_lowercase().as_bytes()).is_some() {
                result.matches.push(json!({ "key": hex(row.key), "text": key }));
            }
            if result.matches.len() == MATCHES_MAX {
                return Ok(result);
            }
        }

        if slice.end.is_some() {
            // A read that ends before its limit has reached the end of the range.
            if result.scanned < SCANNED_MAX {
                result.next = None;
            }
            return Ok(result);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_the_folder_directly_under_the_prefix() {
        let folder = |prefix: &str, key: &str| {
            folder_of(prefix.as_bytes(), key.as_bytes()).map(|folder| text(&folder))
        };

        assert_eq!(folder("", "a/b/c").as_deref(), Some("a/"));
        assert_eq!(folder("a/", "a/b/c").as_deref(), Some("a/b/"));
        assert_eq!(folder("", "/boards/a").as_deref(), Some("/"));
        assert_eq!(folder("a/b/", "a/b/c"), None);
        assert_eq!(folder("", "lamp"), None);
    }
}
