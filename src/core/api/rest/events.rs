//! Encodes changes of keys as server-sent events (`text/event-stream`), for browsers and curl.
//!
//! ```text
//! : watching from revision 8
//!
//! event: put
//! data: {"key":"a","value":"1","rev":8}
//! id: 8
//!
//! event: delete
//! data: {"key":"a","rev":9}
//! id: 9
//! ```
//!
//! - The last event of a revision carries the revision as its id. A client that reconnects with
//!   that id in `Last-Event-ID` misses nothing.
//! - `event: compacted` ends the stream: the events before the revision in its data no longer
//!   exist. To receive the remaining events, reconnect with its id.

use solder_base::types::Revision;
use solder_engine::{SharedEvent, WatchMessage, WatchUpdate};
use solder_http::{Closed, Exchange};
use solder_mvcc::store::RecordRef;

use crate::LARGE_VALUE_BYTES;
use crate::rest::ndjson;

/// What precedes the data of a `put` event.
pub(super) const PUT_PREFIX: &[u8] = b"event: put\ndata: ";

pub(super) async fn send_update(
    message: WatchMessage,
    exchange: &mut Exchange<'_>,
) -> Result<(), Closed> {
    match &message.payload {
        WatchUpdate::Fragment(events) if has_large(events) => {
            send_large(exchange, events, Some(message.revision)).await
        }
        WatchUpdate::Events(events) if has_large(events) => {
            send_large(exchange, events, None).await
        }
        _ => {
            let text = encode_update(message.revision, &message.payload);
            // Free the events before waiting for a client that may be slow.
            drop(message);
            exchange.chunk(&text).await
        }
    }
}

/// Encodes one watch update. A large revision arrives as `Fragment`s followed by one `Events`, and
/// gets its id only at the end.
fn encode_update(revision: Revision, payload: &WatchUpdate) -> Vec<u8> {
    match payload {
        WatchUpdate::Progress => format!(": still here\nid: {revision}\n\n").into_bytes(),
        WatchUpdate::Compacted(compacted) => {
            // A client resumes after the id, so this id resumes at the oldest revision that still
            // exists.
            let before = compacted.0 - 1;
            format!("event: compacted\ndata: {{\"rev\":{compacted}}}\nid: {before}\n\n")
                .into_bytes()
        }
        WatchUpdate::Fragment(events) => encode_events(events, Some(revision)),
        // The events sent before did not have the id of their revision, because more could follow.
        WatchUpdate::Events(events) if events.is_empty() => {
            format!("id: {revision}\n\n").into_bytes()
        }
        WatchUpdate::Events(events) => encode_events(events, None),
    }
}

/// Encodes events. `open` is the revision of which more events may follow, if any.
fn encode_events(events: &[SharedEvent], open: Option<Revision>) -> Vec<u8> {
    let mut out = Vec::new();
    for (event, id) in with_ids(events, open) {
        write_event(&event.record.as_record(), id, &mut out);
    }
    out
}

fn write_event(record: &RecordRef<'_>, id: Option<Revision>, out: &mut Vec<u8>) {
    out.extend_from_slice(event_prefix(record));
    ndjson::write(record, out);
    out.extend(event_suffix(id));
}

/// Pairs each event with its id. Only the last event of a revision has one.
fn with_ids(
    events: &[SharedEvent],
    open: Option<Revision>,
) -> impl Iterator<Item = (&SharedEvent, Option<Revision>)> {
    events.iter().enumerate().map(move |(index, event)| {
        let revision = event.record.rev.main;
        let next_revision = match events.get(index + 1) {
            Some(next) => Some(next.record.rev.main),
            None => open,
        };

        let id = if next_revision == Some(revision) { None } else { Some(revision) };
        (event, id)
    })
}

fn event_prefix(record: &RecordRef<'_>) -> &'static [u8] {
    if record.tombstone { b"event: delete\ndata: " } else { PUT_PREFIX }
}

fn event_suffix(id: Option<Revision>) -> Vec<u8> {
    match id {
        Some(revision) => format!("\nid: {revision}\n\n").into_bytes(),
        None => b"\n\n".to_vec(),
    }
}

fn has_large(events: &[SharedEvent]) -> bool {
    events.iter().any(|event| event.record.value.len() >= LARGE_VALUE_BYTES)
}

/// Sends events one at a time.
async fn send_large(
    exchange: &mut Exchange<'_>,
    events: &[SharedEvent],
    open: Option<Revision>,
) -> Result<(), Closed> {
    for (event, id) in with_ids(events, open) {
        send_event(exchange, &event.record.as_record(), id).await?;
    }
    Ok(())
}

/// Sends one event. A large value is sent in chunks, so that its text is never in memory whole.
pub(super) async fn send_event(
    exchange: &mut Exchange<'_>,
    record: &RecordRef<'_>,
    id: Option<Revision>,
) -> Result<(), Closed> {
    if record.value.len() < LARGE_VALUE_BYTES {
        let mut out = Vec::new();
        write_event(record, id, &mut out);
        return exchange.chunk(&out).await;
    }

    exchange.chunk(event_prefix(record)).await?;
    for chunk in ndjson::chunks(record) {
        exchange.chunk(&chunk).await?;
    }
    exchange.chunk(&event_suffix(id)).await
}

#[cfg(test)]
mod tests {
    use solder_base::types::{KeyRev, LeaseId};
    use solder_engine::WatchEvent;
    use solder_mvcc::store::RevRecord;

    use super::*;

    fn event(main: i64, sub: u32, tombstone: bool) -> SharedEvent {
        let record = RevRecord {
            rev: KeyRev::new(main, sub),
            key: b"a".into(),
            value: b"1".into(),
            create: Revision(main),
            version: 1,
            lease: LeaseId::NONE,
            tombstone,
        };
        SharedEvent::from(WatchEvent::new(record, None))
    }

    #[test]
    fn only_the_last_event_of_a_revision_has_an_id() {
        let events =
            WatchUpdate::Events(vec![event(8, 0, false), event(8, 1, true), event(9, 0, true)]);

        let expected = concat!(
            "event: put\ndata: {\"key\":\"a\",\"value\":\"1\",\"rev\":8}\n\n",
            "event: delete\ndata: {\"key\":\"a\",\"rev\":8}\nid: 8\n\n",
            "event: delete\ndata: {\"key\":\"a\",\"rev\":9}\nid: 9\n\n",
        );
        assert_eq!(String::from_utf8(encode_update(Revision(9), &events)).unwrap(), expected);
    }

    #[test]
    fn a_fragmented_revision_gets_its_id_with_the_last_part() {
        let part =
            WatchUpdate::Fragment(vec![event(7, 0, false), event(8, 0, true), event(8, 1, true)]);

        let expected = concat!(
            "event: put\ndata: {\"key\":\"a\",\"value\":\"1\",\"rev\":7}\nid: 7\n\n",
            "event: delete\ndata: {\"key\":\"a\",\"rev\":8}\n\n",
            "event: delete\ndata: {\"key\":\"a\",\"rev\":8}\n\n",
        );
        assert_eq!(String::from_utf8(encode_update(Revision(8), &part)).unwrap(), expected);

        assert_eq!(encode_update(Revision(8), &WatchUpdate::Events(Vec::new())), b"id: 8\n\n");
        let last = "event: delete\ndata: {\"key\":\"a\",\"rev\":8}\nid: 8\n\n";
        assert_eq!(
            encode_update(Revision(8), &WatchUpdate::Events(vec![event(8, 2, true)])),
            last.as_bytes()
        );
    }

    #[test]
    fn encodes_progress_and_compaction() {
        assert_eq!(encode_update(Revision(9), &WatchUpdate::Progress), b": still here\nid: 9\n\n");

        let compacted = b"event: compacted\ndata: {\"rev\":7}\nid: 6\n\n";
        assert_eq!(encode_update(Revision(9), &WatchUpdate::Compacted(Revision(7))), compacted);
    }
}
