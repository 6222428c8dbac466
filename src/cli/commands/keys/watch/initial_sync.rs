//! `watch --now`: handles the current keys first, and then each change.
//!
//! 1. Read all keys at one revision, and handle those that differ from what was handled before.
//! 2. Watch from the next revision, and handle each event.
//! 3. If the history was compacted or the cluster was restored, go back to step 1.
//!
//! To *handle* a change is to print it and pass it to the user's command (the *hook*), if any.
//!
//! This process remembers the revision at which it last handled each key, so that after a new read
//! it handles only the keys that differ. This also lets it detect deleted keys after the board was
//! offline for longer than history is kept.

use std::collections::BTreeMap;

use async_io::Timer;
use solder_base::types::{Bytes, KeyRange};
use solder_client::client::{ClientError, Seen};
use solder_client::rpc::{
    Event, EventType, KeyValue, RangeRequest, RangeResponse, ResponseHeader, WatchCreateRequest,
    WatchResponse,
};

use super::{Watcher, canceled_error};
use crate::support::backoff::RECONNECT;
use crate::{CliResult, Session, store};

/// The number of keys per page. This many values of the maximum size fit into a small board's
/// memory.
const PAGE_KEYS: i64 = 8;

/// The revision at which each key was last handled.
type HandledKeys = BTreeMap<Bytes, i64>;

/// Why a watch has ended without an error.
enum WatchEnd {
    /// With `--once`, the first change was handled.
    Done,
    Compacted,
    HistoryChanged,
}

/// Runs forever, or until the first change if `once` is set.
pub(super) async fn run(
    request: WatchCreateRequest,
    mut watcher: Watcher<'_>,
    once: bool,
    session: &Session,
) -> CliResult {
    let mut handled = HandledKeys::new();
    loop {
        let (revision, seen) = sync_current(&request, &mut handled, &mut watcher, session).await?;
        let request = WatchCreateRequest { start_revision: revision + 1, ..request.clone() };
        // `after` fails the watch with `HISTORY_CHANGED` if the server lacks what was just read, as
        // after a restore. `patient` keeps it retrying while no server is reachable.
        watcher.watch = session.client.watch(request).after(seen).patient(warn_disconnected);

        match follow(&mut handled, &mut watcher, once, session).await? {
            WatchEnd::Done => return watcher.hook.finish().await,
            WatchEnd::Compacted => {}
            WatchEnd::HistoryChanged => {
                // Equal revisions no longer mean equal values. No key has revision 0, so all
                // keys are handled again. Their names stay, to detect deletions.
                for revision in handled.values_mut() {
                    *revision = 0;
                }
            }
        }
        errln!("continuing with the current keys");
    }
}

/// Handles all keys that differ from `handled`. Returns the revision that was read, and a `Seen`
/// that lets the watch detect a changed history.
async fn sync_current(
    request: &WatchCreateRequest,
    handled: &mut HandledKeys,
    watcher: &mut Watcher<'_>,
    session: &Session,
) -> CliResult<(i64, Seen)> {
    let keys = KeyRange::new(request.key.clone(), request.range_end.clone());
    let all = RangeRequest { limit: PAGE_KEYS, ..store::range_at(keys, 0) };
    let mut seen = Seen::default();
    let mut backoff = None;

    loop {
        match sync_pages(all.clone(), handled, &mut seen, watcher, session).await? {
            SyncOutcome::Complete { revision } => return Ok((revision, seen)),
            SyncOutcome::Interrupted(error) => {
                if backoff.is_none() {
                    warn_disconnected(&error);
                }
                Timer::after(backoff.get_or_insert(RECONNECT).next_pause()).await;
            }
        }
    }
}

enum SyncOutcome {
    Complete {
        revision: i64,
    },
    /// A page could not be read, for example because its revision was compacted or the next
    /// endpoint does not have it yet. All pages must be read again.
    Interrupted(ClientError),
}

/// Makes one attempt to read and handle all pages, at the revision of the first page.
async fn sync_pages(
    mut range: RangeRequest,
    handled: &mut HandledKeys,
    seen: &mut Seen,
    watcher: &mut Watcher<'_>,
    session: &Session,
) -> CliResult<SyncOutcome> {
    // Keys that still exist move from `handled` to `current`, page by page.
    let mut current = HandledKeys::new();
    let mut first_header = None;

    let header = loop {
        let page = match read(&range, session).await {
            Ok(page) => page,
            Err(error) if store::is_retryable(&error) => {
                // Remember what this attempt has handled, so that the command does not run twice.
                handled.append(&mut current);
                return Ok(SyncOutcome::Interrupted(error));
            }
            Err(error) => return Err(error.into()),
        };
        seen.note(page.header.as_ref(), page.kvs.iter());
        let header = first_header.get_or_insert(page.header.unwrap_or_default()).clone();
        let last = page.kvs.last().map(|kv| kv.key.clone());

        for kv in page.kvs {
            let before = handled.remove(&kv.key);
            current.insert(kv.key.clone(), kv.mod_revision);
            if before != Some(kv.mod_revision) {
                watcher.handle(event(&header, EventType::Put, kv), session).await?;
            }
        }

        match last {
            Some(last) if page.more => {
                range.revision = header.revision;
                range.key = KeyRange::key_after(&last);
            }
            _ => break header,
        }
    };

    // The keys that are left in `handled` were not found, so they have been deleted.
    for key in std::mem::replace(handled, current).into_keys() {
        let kv = KeyValue { key, mod_revision: header.revision, ..KeyValue::default() };
        watcher.handle(event(&header, EventType::Delete, kv), session).await?;
    }
    Ok(SyncOutcome::Complete { revision: header.revision })
}

/// Handles the watch's events until it ends.
async fn follow(
    handled: &mut HandledKeys,
    watcher: &mut Watcher<'_>,
    once: bool,
    session: &Session,
) -> CliResult<WatchEnd> {
    loop {
        let response = match watcher.next().await? {
            Ok(response) => watcher.handle(response, session).await?,
            Err(error) if store::has_code(&error, ClientError::HISTORY_CHANGED) => {
                errln!("{error}");
                return Ok(WatchEnd::HistoryChanged);
            }
            Err(error) => return Err(error.into()),
        };

        record_events(handled, &response);
        if response.canceled && response.compact_revision > 0 {
            return Ok(WatchEnd::Compacted);
        }
        if response.canceled {
            return Err(canceled_error(&response));
        }
        if once && !response.events.is_empty() {
            return Ok(WatchEnd::Done);
        }
    }
}

fn record_events(handled: &mut HandledKeys, response: &WatchResponse) {
    for event in &response.events {
        let Some(kv) = &event.kv else { continue };
        match event.kind {
            EventType::Delete => handled.remove(&kv.key),
            _ => handled.insert(kv.key.clone(), kv.mod_revision),
        };
    }
}

/// Tries a linearizable read, and falls back to a serializable read without a quorum. That way a
/// command that switches a lamp need not wait for other boards.
async fn read(range: &RangeRequest, session: &Session) -> Result<RangeResponse, ClientError> {
    match session.client.range(range).await {
        Err(error) if error.is_transient() => {
            session.client.range(&RangeRequest { serializable: true, ..range.clone() }).await
        }
        response => response,
    }
}

fn event(header: &ResponseHeader, kind: EventType, kv: KeyValue) -> WatchResponse {
    let event = Event { kind, kv: Some(kv), prev_kv: None };
    WatchResponse { header: Some(header.clone()), events: vec![event], ..WatchResponse::default() }
}

/// Printed once each time the connection is lost.
fn warn_disconnected(error: &ClientError) {
    errln!("{error}. Retrying until it succeeds");
}
