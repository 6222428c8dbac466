//! Finds deleted keys whose values may still be in the history. The store has no index of deleted
//! keys, so this scans the history.

use std::cmp::Reverse;
use std::collections::{BTreeMap, VecDeque};
use std::time::{Duration, Instant};

use serde_json::json;
use solder_api::lists::List;
use solder_base::types::{Bytes, KeyRange, Revision, hex};
use solder_engine::WatchUpdate;
use solder_member::{changes_after, into_events};
use solder_mvcc::store::RevRecord;
use solder_mvcc::watch::{WatchId, WatchRequest};

use super::tree::text;
use super::{
    Api, ApiError, ApiResult, Caller, Code, Exchange, HandlerResult, SEARCH_LIST, open_folder,
    query,
};

/// The maximum length of the list. People do not read more.
const ENTRIES_MAX: usize = 100;

/// The time limit for the scan. People do not wait longer, and it is enough for a few hundred
/// thousand changes.
const SCAN_TIMEOUT: Duration = Duration::from_secs(10);

/// The maximum number of deleted keys to track during the scan: about 1 MB for typical key lengths.
const TRACKED_MAX: usize = 10_000;

/// The revisions that a search for one key's deletions reads first, and how fast it widens.
const WINDOW_REVISIONS: i64 = 64;
const WINDOW_GROWTH: i64 = 8;

const WATCH: WatchId = WatchId(0);

/// Sends the deleted keys under the prefix `below`, the most recently deleted first.
pub(super) async fn list(api: &Api, caller: &Caller, exchange: &mut Exchange<'_>) -> HandlerResult {
    let query = query::parse_strict(exchange.query(), &["below"])?;
    let (prefix, readable) = open_folder(api, caller, &query).await?;

    let build = Box::pin(build_list(api, &prefix, &readable));
    api.send_list(SEARCH_LIST, caller, exchange, build).await
}

async fn build_list(api: &Api, prefix: &[u8], readable: &[Bytes]) -> ApiResult<List> {
    let started = Instant::now();
    let mut deleted = Vec::new();
    for part in readable {
        deleted.extend(find_deleted(api, KeyRange::prefix(part), started).await?);
        deleted.sort_by_key(|(_, revision)| Reverse(*revision));
        deleted.truncate(ENTRIES_MAX);
    }

    let mut entries = Vec::new();
    for (key, revision) in &deleted {
        let name = text(&key[prefix.len()..]);
        entries.push(json!({ "key": hex(key), "text": name, "deleted": revision.0 }));
    }
    Ok(List::json(&json!({ "entries": entries })))
}

/// Returns the keys in `range` whose last change is a deletion (a tombstone), each with the
/// revision of that deletion.
async fn find_deleted(
    api: &Api,
    range: KeyRange,
    started: Instant,
) -> ApiResult<BTreeMap<Bytes, Revision>> {
    let mut tombstones = BTreeMap::new();
    let track = |record: &RevRecord| {
        if record.tombstone {
            tombstones.insert(record.key.clone(), record.rev.main);
        } else {
            tombstones.remove(&record.key);
        }

        if started.elapsed() > SCAN_TIMEOUT || tombstones.len() > TRACKED_MAX {
            let reason = "the history is too large to search. Open the key's folder and try again";
            return Err(ApiError::new(Code::ResourceExhausted, reason));
        }
        Ok(())
    };

    replay(api, changes_after(range, Revision(0)), None, track).await?;
    Ok(tombstones)
}

/// Finds the last deletions of a key before a revision, oldest first: at most `count_max`, and at
/// least one if the history has any. Also returns the compacted revision, if the search reached it.
///
/// History can only be read forwards. Starting further and further back keeps the cost in
/// proportion to the distance to the deletion.
pub(super) async fn last_deletions(
    api: &Api,
    key: &Bytes,
    before: Revision,
    count_max: usize,
) -> ApiResult<(VecDeque<Revision>, Revision)> {
    let mut window = WINDOW_REVISIONS;
    loop {
        let mut deletions = VecDeque::new();
        let track = |record: &RevRecord| {
            if record.tombstone && record.rev.main < before {
                deletions.push_back(record.rev.main);
            }
            if deletions.len() > count_max {
                deletions.pop_front();
            }
            Ok(())
        };

        let start = Revision((before.0 - window).max(0));
        let changes = changes_after(KeyRange::single(key.clone()), start);
        let compacted = replay(api, changes, Some(before), track).await?;
        if !deletions.is_empty() || start <= compacted {
            return Ok((deletions, compacted));
        }
        window = window.saturating_mul(WINDOW_GROWTH);
    }
}

/// Replays the history through a watch, at least up to the revision `end`. Returns the revision up
/// to which the history is compacted if the watch starts before that, and otherwise 0.
async fn replay(
    api: &Api,
    request: WatchRequest,
    end: Option<Revision>,
    mut visit: impl FnMut(&RevRecord) -> ApiResult,
) -> ApiResult<Revision> {
    let mut stream = api.member.watch_stream();
    stream.create(WATCH, request.clone())?;

    // The progress message with this ID arrives after all changes.
    let mut end_marker = WatchId(1);
    stream.request_progress(end_marker);

    let mut compacted = Revision(0);
    loop {
        let message = stream.next().await?;

        // The start of the history is compacted. Restart after the compacted revision, with a new
        // end marker, so that a progress message for the old watch cannot end the scan.
        if let WatchUpdate::Compacted(oldest) = message.payload {
            compacted = oldest;
            stream.create(WATCH, WatchRequest { start: oldest.next(), ..request.clone() })?;
            end_marker = WatchId(end_marker.0 + 1);
            stream.request_progress(end_marker);
            continue;
        }
        if message.watch == end_marker {
            return Ok(compacted);
        }

        for event in into_events(message.payload).unwrap_or_default() {
            visit(&event.record)?;
        }
        if message.watch == WATCH && end.is_some_and(|end| message.revision >= end) {
            return Ok(compacted);
        }
    }
}
