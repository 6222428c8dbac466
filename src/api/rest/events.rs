//! A watch as server-sent events (`text/event-stream`), for browsers and curl.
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
//! - `?rev=8` starts at a past revision. `Last-Event-ID` takes precedence, because a browser
//!   reconnects with the original URL.
//! - While there are no events, the server sends a comment and an id every 15 seconds. They keep
//!   the connection open and the client's position up to date.
//! - `event: compacted` ends the stream: the events before the revision in its data no longer
//!   exist. To receive the remaining events, reconnect with its id.

use std::time::Duration;

use solder_base::types::{Error, KeyRange, Revision, limits};
use solder_cluster::member::{
    SharedEvent, WatchEvent, WatchId, WatchMessage, WatchRequest, WatchStream, WatchUpdate,
};
use solder_http::{Closed, Exchange, ResponseHead};

use crate::calls::next_while_connected;
use crate::codec::text::NO_SNIFF;
use crate::codec::{ApiError, ApiResult, HandlerResult, UNBUFFERED, status};
use crate::rest::ndjson;
use crate::{Api, LARGE_VALUE_BYTES};

const KEEP_ALIVE: Duration = Duration::from_secs(15);

const EVENT_STREAM_HEAD: ResponseHead<'static> = ResponseHead {
    status: status::OK,
    content_type: "text/event-stream",
    headers: &[
        ("Cache-Control", "no-cache"),
        UNBUFFERED,
        NO_SNIFF,
        ("Content-Security-Policy", "sandbox"),
    ],
};

/// Streams the changes in `range`. Without `start`, the stream begins with the next change.
pub(crate) async fn watch(
    api: &Api,
    range: KeyRange,
    start: Option<Revision>,
    exchange: &mut Exchange<'_>,
) -> HandlerResult {
    // After a restart, the current revision is too low until the WAL has been replayed.
    api.member.wait_replayed().await;
    let requested_start = resume_revision(exchange)?.or(start);
    let start = requested_start.unwrap_or_else(|| api.member.header().revision.next());
    check_watch(api, &range, start)?;

    let mut stream = api.member.watch_stream();
    let progress_notify = Some(KEEP_ALIVE);
    let request = WatchRequest { range, start, progress_notify, ..WatchRequest::default() };
    stream.create(WatchId(0), request)?;

    exchange.start(EVENT_STREAM_HEAD).await?;
    exchange.chunk(format!(": watching from revision {start}\n\n").as_bytes()).await?;
    send_updates(&mut stream, exchange).await?;
    Ok(exchange.finish().await?)
}

/// Rejects a watch that cannot work, while the error can still have an HTTP status.
fn check_watch(api: &Api, range: &KeyRange, start: Revision) -> ApiResult {
    if range.key.is_empty() {
        return Err(Error::EmptyKey.into());
    }
    if range.key.len() > limits::KEY_BYTES_MAX {
        return Err(Error::KeyTooLong { bytes: range.key.len() }.into());
    }
    if start < Revision(1) {
        return Err(ApiError::bad_revision());
    }
    api.member.health().check_intact()?;
    Ok(())
}

/// Sends updates until the client disconnects, the watch fails or its history is compacted.
async fn send_updates(stream: &mut WatchStream, exchange: &mut Exchange<'_>) -> Result<(), Closed> {
    while let Some(next) = next_while_connected(stream, exchange).await {
        let message = match next {
            Ok(message) => message,
            // When the client reconnects, it gets the error as an HTTP status.
            Err(error) => return exchange.chunk(format!(": {error}\n\n").as_bytes()).await,
        };

        let is_last = matches!(message.payload, WatchUpdate::Compacted(_));
        send_update(message, exchange).await?;
        if is_last {
            break;
        }
    }
    Ok(())
}

async fn send_update(message: WatchMessage, exchange: &mut Exchange<'_>) -> Result<(), Closed> {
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

/// Returns the revision after the one in `Last-Event-ID`, if the client sent that header.
fn resume_revision(exchange: &Exchange<'_>) -> ApiResult<Option<Revision>> {
    let Some(id) = exchange.header("last-event-id").filter(|id| !id.is_empty()) else {
        return Ok(None);
    };

    let id = str::from_utf8(id).map_err(|_| ApiError::bad_revision())?;
    let last_seen: i64 = id.trim().parse().map_err(|_| ApiError::bad_revision())?;
    let start = last_seen.checked_add(1).ok_or_else(ApiError::bad_revision)?;
    Ok(Some(Revision(start)))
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
        out.extend_from_slice(event_prefix(event));
        ndjson::write(&event.record.as_record(), &mut out);
        out.extend(event_suffix(id));
    }
    out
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

fn event_prefix(event: &WatchEvent) -> &'static [u8] {
    if event.record.tombstone { b"event: delete\ndata: " } else { b"event: put\ndata: " }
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

/// Sends events in chunks, so that the text of a large event is never in memory whole.
async fn send_large(
    exchange: &mut Exchange<'_>,
    events: &[SharedEvent],
    open: Option<Revision>,
) -> Result<(), Closed> {
    for (event, id) in with_ids(events, open) {
        exchange.chunk(event_prefix(event)).await?;
        for chunk in ndjson::chunks(&event.record.as_record()) {
            exchange.chunk(&chunk).await?;
        }
        exchange.chunk(&event_suffix(id)).await?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use solder_base::types::{KeyRev, LeaseId};
    use solder_raft_store::store::RevRecord;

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
