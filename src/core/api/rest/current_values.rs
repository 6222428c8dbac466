//! The events with which `?watch&now` starts: the values at one revision.
//!
//! A single key is one `put`, or one `delete` if it does not exist. The server cannot know which
//! keys of a prefix a client remembers, so `reset` tells the client to forget them all:
//!
//! ```text
//! event: reset
//! data: {"rev":9}
//!
//! event: put
//! data: {"key":"heating/hall","value":"21","rev":4}
//!
//! event: synced
//! data: {"rev":9}
//! id: 9
//! ```

use std::time::Duration;

use solder_base::signal::within;
use solder_base::types::{KeyRange, KeyRev, LeaseId, RangeRequest, Revision};
use solder_event_loop::RangeReader;
use solder_http::Exchange;
use solder_mvcc::store::RecordRef;

use crate::Api;
use crate::codec::{HandlerResult, event_stream};
use crate::rest::events;
use crate::rest::listing::ListingFormat;
use crate::rest::stale_keys::StaleKeys;

/// How long to wait for a quorum before using the local copy. It allows for an election.
const QUORUM_TIMEOUT: Duration = Duration::from_secs(3);

const PUT_EVENTS: ListingFormat =
    ListingFormat { head: event_stream::HEAD, prefix: events::PUT_PREFIX, suffix: b"\n\n" };

/// Sends the values in `range` on a stream that has started. Returns their revision, and the keys
/// that it has omitted.
///
/// Without a quorum they come from the local copy, as in `solder watch --now`. The changes that
/// this board lacks then follow as events once it has caught up.
pub(super) async fn send<'a>(
    api: &'a Api,
    range: &KeyRange,
    exchange: &mut Exchange<'_>,
) -> HandlerResult<(Revision, StaleKeys<'a>)> {
    let barrier = within(QUORUM_TIMEOUT, api.member.read_barrier()).await;
    if !matches!(barrier, Some(Ok(()))) {
        event_stream::send_comment(exchange, "no quorum, so these values may be out of date")
            .await?;
    }

    let stale = StaleKeys::read(api, range).await;
    let request = RangeRequest { range: range.clone(), ..RangeRequest::default() };
    let serializable = true;
    let reader = api.member.range(request, serializable).await?;
    let revision = reader.revision();

    if range.is_single() {
        send_key(reader, &range.key, &stale, exchange).await?;
    } else {
        send_prefix(reader, &stale, exchange).await?;
    }

    // The stream may stay open for a long time.
    exchange.hold_memory(None);
    Ok((revision, stale))
}

async fn send_key(
    mut reader: RangeReader,
    key: &[u8],
    stale: &StaleKeys<'_>,
    exchange: &mut Exchange<'_>,
) -> HandlerResult {
    let slice = reader.next().await?;
    exchange.hold_memory(reader.take_share());

    let row = slice.rows.iter().find(|row| !stale.contains(row));
    let record = row.unwrap_or_else(|| absent(key, reader.revision()));
    Ok(events::send_event(exchange, &record, Some(record.rev.main)).await?)
}

fn absent(key: &[u8], revision: Revision) -> RecordRef<'_> {
    RecordRef {
        rev: KeyRev::new(revision.0, 0),
        key,
        value: b"",
        create: Revision(0),
        version: 0,
        lease: LeaseId::NONE,
        tombstone: true,
    }
}

async fn send_prefix(
    reader: RangeReader,
    stale: &StaleKeys<'_>,
    exchange: &mut Exchange<'_>,
) -> HandlerResult {
    let revision = reader.revision();
    let data = format!("data: {{\"rev\":{revision}}}");
    exchange.chunk(format!("event: reset\n{data}\n\n").as_bytes()).await?;

    let mut rest = PUT_EVENTS.send_rows(reader, stale, exchange).await?;
    rest.extend_from_slice(format!("event: synced\n{data}\nid: {revision}\n\n").as_bytes());
    Ok(exchange.chunk(&rest).await?)
}
