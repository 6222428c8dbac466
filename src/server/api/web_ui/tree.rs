//! The web UI's key browser. It lists the keys under a prefix as a tree, with `/` separating
//! folders, one screen at a time. It also searches key names.
//!
//! A folder costs one short read however many keys it contains, because the next read starts after
//! the folder.

use memchr::memmem;
use serde_json::{Value, json};
use solder_base::types::{Bytes, Error, KeyRange, RangeRequest, hex};
use solder_core::store::RecordRef;

use super::{
    Api, Caller, Exchange, HandlerResult, authorize_prefix, bad_request, key_param, query,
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
const MATCHES_MAX: usize = 50;

/// The entries of one response, and the key at which the next response starts.
#[derive(Default)]
struct Listing {
    entries: Vec<Value>,
    next: Option<Bytes>,
}

pub(super) async fn list(api: &Api, caller: &Caller, exchange: &mut Exchange<'_>) -> HandlerResult {
    let query = query::parse_strict(exchange.query(), &["below", "from"])?;
    let prefix = authorize_prefix(api, caller, key_param(&query, "below")?).await?;
    let range = KeyRange::prefix(&prefix);
    let from = key_param(&query, "from")?;
    let listing =
        read_listing(api, &prefix, KeyRange { key: from.max(range.key), ..range }).await?;
    let next = listing.next.map(hex);
    let json = json!({ "below": hex(&prefix), "text": text(&prefix), "entries": listing.entries, "next": next });
    send_json(exchange, json).await
}

/// Lists the keys and folders directly under `prefix`, within `range`, from this board's local
/// data.
///
/// The outer loop makes reads of `ROWS_PER_READ` rows, and the inner loop receives the slices of
/// one read. The first key in a folder produces the folder's entry, and its other keys are skipped.
/// If a read ends inside a folder, the next read starts after that folder. The listing ends with
/// the range, or at a limit, which sets `next`.
async fn read_listing(api: &Api, prefix: &[u8], mut range: KeyRange) -> Result<Listing, Error> {
    let (mut listing, mut bytes) = (Listing::default(), 0);
    loop {
        let request =
            RangeRequest { range: range.clone(), limit: ROWS_PER_READ, ..RangeRequest::default() };
        let serializable = true;
        let mut reader = api.member.range(request, serializable).await?;
        let (mut rows, mut folder): (i64, Option<Bytes>) = (0, None);
        loop {
            let slice = reader.next().await?;
            for row in slice.rows.iter() {
                rows += 1;
                bytes += row.weight_bytes();
                range.key = KeyRange::key_after(row.key);
                if folder.as_ref().is_some_and(|folder| row.key.starts_with(folder)) {
                    continue;
                }
                if listing.entries.len() >= ENTRIES_MAX || bytes > BYTES_MAX {
                    listing.next = Some(row.key.into());
                    // A single value can exceed the limit, so always return at least one entry.
                    if !listing.entries.is_empty() {
                        return Ok(listing);
                    }
                }
                folder = folder_of(prefix, row.key);
                listing.entries.push(entry(prefix, folder.as_deref(), &row));
                listing.next = None;
            }
            if slice.end.is_some() {
                break;
            }
        }
        if rows < ROWS_PER_READ {
            return Ok(listing);
        }
        if let Some(folder) = folder {
            let folder_end = KeyRange::prefix(&folder).range_end;
            // A range end of one zero byte means "no upper bound": no key sorts after this folder.
            if folder_end[..] == [0] {
                return Ok(listing);
            }
            range.key = range.key.max(folder_end);
        }
        if range.is_empty() {
            return Ok(listing);
        }
    }
}

/// Returns the folder directly under `prefix` that contains `key`, including the trailing `/`.
fn folder_of(prefix: &[u8], key: &[u8]) -> Option<Bytes> {
    let end = key[prefix.len()..].iter().position(|&byte| byte == b'/')?;
    Some(Bytes::from(&key[..=prefix.len() + end]))
}

fn entry(prefix: &[u8], folder: Option<&[u8]>, row: &RecordRef<'_>) -> Value {
    match folder {
        Some(folder) => json!({ "folder": hex(folder), "text": text(&folder[prefix.len()..]) }),
        None => {
            let value = &row.value[..row.value.len().min(PREVIEW_BYTES)];
            json!({
                "key": hex(row.key),
                "text": text(&row.key[prefix.len()..]),
                "value": text(value),
                "isCut": value.len() < row.value.len(),
                "hasLease": !row.lease.is_none(),
            })
        }
    }
}

/// Converts bytes to text. Invalid UTF-8 becomes replacement characters.
pub(super) fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

/// Finds the keys whose names contain `text`, ignoring case. If the search stops at `MATCHES_MAX`
/// or `SCANNED_MAX`, the response's `next` is the `from` parameter with which to continue.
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
    let range = KeyRange::prefix(&authorize_prefix(api, caller, Bytes::new()).await?);
    let range = KeyRange { key: key_param(&query, "from")?.max(range.key), ..range };
    let request = RangeRequest {
        range,
        keys_only: true,
        limit: SCANNED_MAX as i64,
        ..RangeRequest::default()
    };
    let serializable = true;
    let mut reader = api.member.range(request, serializable).await?;
    let finder = memmem::Finder::new(needle.as_bytes());
    let (mut entries, mut searched, mut next) = (Vec::new(), 0, None);
    'all: loop {
        let slice = reader.next().await?;
        for row in slice.rows.iter() {
            searched += 1;
            let key = text(row.key);
            if finder.find(key.to_lowercase().as_bytes()).is_some() {
                entries.push(json!({ "key": hex(row.key), "text": key }));
            }
            next = Some(hex(KeyRange::key_after(row.key)));
            if entries.len() == MATCHES_MAX {
                break 'all;
            }
        }
        if slice.end.is_some() {
            next = next.filter(|_| searched == SCANNED_MAX);
            break;
        }
    }
    send_json(exchange, json!({ "entries": entries, "searched": searched, "next": next })).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn folders() {
        let of = |prefix: &str, key: &str| {
            folder_of(prefix.as_bytes(), key.as_bytes()).map(|folder| text(&folder))
        };
        assert_eq!(of("", "a/b/c").as_deref(), Some("a/"));
        assert_eq!(of("a/", "a/b/c").as_deref(), Some("a/b/"));
        assert_eq!(of("", "/boards/a").as_deref(), Some("/"));
        assert_eq!((of("a/b/", "a/b/c"), of("", "lamp")), (None, None));
    }
}
