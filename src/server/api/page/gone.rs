//! Lists deleted keys whose values may still be in the history. The store has no index of deleted keys, so this scans
//! the history.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use serde_json::json;
use solder_base::types::{Bytes, KeyRange, Revision, hex};
use solder_node::member::{WatchId, WatchNews, changes_after, changes_in};

use super::{
    Api, Caller, Code, Exchange, HandlerResult, Refusal, authorize_prefix, key_in, query, send_json,
    tree::text,
};

/// The maximum length of the list. People do not read more.
const ENTRIES_MAX: usize = 100;

/// The time limit for the scan. People do not wait longer, and it is enough for a few hundred thousand changes.
const PATIENCE: Duration = Duration::from_secs(10);

/// The maximum number of deleted keys to track during the scan: about 1 MB for typical key lengths.
const REMEMBERED_MAX: usize = 10_000;

const WATCH: WatchId = WatchId(0);

pub(super) async fn list(api: &Api, caller: &Caller, exchange: &mut Exchange<'_>) -> HandlerResult {
    let query = query::strict(exchange.query(), &["below"])?;
    let prefix = authorize_prefix(api, caller, key_in(&query, "below")?).await?;
    let range = KeyRange::prefix(&prefix);
    let begun = Instant::now();
    let mut stream = api.member.watch_stream();
    let mut gone: BTreeMap<Bytes, Revision> = BTreeMap::new();
    stream.create(WATCH, changes_after(range.clone(), Revision(0)))?;
    // The progress message with this ID arrives after all changes.
    let mut end = WatchId(1);
    stream.request_progress(end);
    loop {
        let message = stream.next().await?;
        if let WatchNews::Compacted(oldest) = message.what {
            stream.create(WATCH, changes_after(range.clone(), oldest))?;
            end = WatchId(end.0 + 1);
            stream.request_progress(end);
            continue;
        }
        if message.watch == end {
            break;
        }
        for event in changes_in(message.what).unwrap_or_default() {
            let record = &event.record;
            if record.tombstone {
                gone.insert(record.key.clone(), record.rev.main);
            } else {
                gone.remove(&record.key);
            }
        }
        if begun.elapsed() > PATIENCE || gone.len() > REMEMBERED_MAX {
            let why = "there are too many changes to look through: open the folder in which the key was";
            return Err(Refusal::told(Code::ResourceExhausted, why).into());
        }
    }
    let mut newest: Vec<(Bytes, Revision)> = gone.into_iter().collect();
    newest.sort_by_key(|(_, deleted)| std::cmp::Reverse(*deleted));
    let entry = |(key, deleted): &(Bytes, Revision)| json!({ "key": hex(key), "text": text(&key[prefix.len()..]), "deleted": deleted.0 });
    let entries: Vec<_> = newest.iter().take(ENTRIES_MAX).map(entry).collect();
    send_json(exchange, json!({ "entries": entries })).await
}
