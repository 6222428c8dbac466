//! Formats the hub's messages and scans for the golden scripts and for failure messages. `script`
//! explains the notation.
//!
//! The *hub* sends the store's changes to watches. It sends the store *scans*, which name the
//! watched keys (the *interest*), may request a slice of history, and say which compacted history
//! is still needed (`pinned_from`). `7.2 a=x` is an event: the third change of revision 7. A
//! *fragment* is a message that ends inside a revision.

use solder_base::types::KeyRange;
use solder_mvcc::watch::{HubMessage, HubPayload, KeyInterest, Scan, ScanSlice};

use super::event::{Event, previous};

/// Longer values are shown by their size.
const SHOWN_BYTES_MAX: usize = 20;

pub(super) fn message(message: &HubMessage<Event>) -> String {
    let payload = match &message.payload {
        HubPayload::Events(list) => events(list),
        HubPayload::Fragment(list) => format!("{} fragment", events(list)),
        HubPayload::Progress => "progress".to_owned(),
        HubPayload::Compacted(revision) => format!("compacted={revision}"),
    };
    format!("watch={} rev={} {payload}", message.watch.0, message.revision)
}

fn events(events: &[Event]) -> String {
    let items: Vec<String> = events.iter().map(event).collect();
    format!("[{}]", items.join(", "))
}

fn event(event: &Event) -> String {
    let key = event.change.key.escape_ascii();
    let change = match &event.change.value {
        Some(value) if value.len() > SHOWN_BYTES_MAX => format!("{key}=<{} bytes>", value.len()),
        Some(value) => format!("{key}={value}"),
        None => format!("{key} deleted"),
    };
    match &event.prev_value {
        Some(prev) => format!("{} {change} (was {prev})", event.rev),
        None => format!("{} {change}", event.rev),
    }
}

/// `scan=KEYS from=POSITION` is the history that the store must read, and is omitted if there is
/// none. `watched=KEYS` are the keys whose new changes the store must pass on from now on.
pub(super) fn scan(scan: &Scan) -> String {
    let mut text = String::new();
    if scan.read.events.is_some() {
        let from = scan.from;
        let from = if from.sub == 0 { from.main.to_string() } else { from.to_string() };
        text += &format!("scan={} from={from} ", interest(&scan.read));
    }
    text += &format!("watched={}", interest(&scan.interest));
    if let Some(revision) = scan.pinned_from {
        text += &format!(" pinned_from={revision}");
    }
    text
}

/// `slice.next` is the position at which reading continues. A slice that ends with a whole revision
/// shows that revision as `through`. A slice that ends inside a revision shows `next`.
pub(super) fn slice(slice: &ScanSlice<Event>) -> String {
    let count = slice.events.len();
    if slice.next.sub == 0 {
        format!("events={count} through={}", previous(slice.next.main))
    } else {
        format!("events={count} next={}", slice.next)
    }
}

/// Formats the watched keys, and after `prev_kv=` the keys whose previous values are needed too.
fn interest(interest: &KeyInterest) -> String {
    match (&interest.events, &interest.prev) {
        (None, _) => "none".to_owned(),
        (Some(keys), None) => range(keys),
        (Some(keys), Some(prev_keys)) => format!("{} prev_kv={}", range(keys), range(prev_keys)),
    }
}

/// Formats a single key, a range without its end (`a..c`), or a range with its end (`a..=b`).
fn range(range: &KeyRange) -> String {
    let start = range.key.escape_ascii();
    if range.is_single() {
        return start.to_string();
    }
    match range.range_end.strip_suffix(b"\0") {
        Some(last) => format!("{start}..={}", last.escape_ascii()),
        None => format!("{start}..{}", range.range_end.escape_ascii()),
    }
}
