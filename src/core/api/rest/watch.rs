//! `GET /kv/KEY?watch`: decides where a stream of `events` starts, and what follows a compaction.
//!
//! | Request | Starts with | If its history is compacted |
//! |---|---|---|
//! | `?watch` | The next change | It ends with `compacted` |
//! | `?watch&rev=8`, `Last-Event-ID: 7` | Revision 8 | The same, unless the key's ETag is 7 |
//! | `?watch&now` | The `current_values` | It sends them again |
//!
//! A browser reconnects with the original URL, so `Last-Event-ID` takes precedence over `rev`. But
//! `now` ignores that header. Only the current values are right whatever has happened in between,
//! such as a restore that kept the history.
//!
//! `now` also sends the current values again when a board whose reports it watches goes offline or
//! comes back. See `stale_keys`.
//!
//! A client that has seen the put that a key still has at the compacted revision has missed
//! nothing, so its watch continues from there. It is not enough that the put is *older* than the
//! client's position, because a restore brings back old puts. Nothing proves that an absent key or
//! a prefix is unchanged, because a compaction removes all traces of a deleted key.
//!
//! While there are no events, the server sends a comment and an id every 15 seconds. They keep the
//! connection open and the client's position valid. For a single key that exists, the id is its
//! ETag, which outlasts every compaction. Otherwise it is the current revision.

use futures_lite::future::or;
use solder_base::signal::returning;
use solder_base::types::{Error, KeyRange, RangeRequest, Revision, limits};
use solder_engine::{WatchMessage, WatchUpdate};
use solder_event_loop::WatchStream;
use solder_http::Exchange;
use solder_mvcc::watch::{WatchId, WatchRequest};

use crate::Api;
use crate::calls::next_while_connected;
use crate::codec::query::Query;
use crate::codec::text::bad_request;
use crate::codec::{ApiError, ApiResult, HandlerError, HandlerResult, event_stream};
use crate::rest::stale_keys::StaleKeys;
use crate::rest::{current_values, events};

/// In a read, this stands for the newest revision.
const NEWEST: Revision = Revision(0);

/// What a stream begins with.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Start {
    NextChange,
    At(Revision),
    CurrentValues,
}

impl Start {
    pub(super) fn from_request(query: &Query, exchange: &Exchange<'_>) -> ApiResult<Start> {
        let rev = query.first("rev").map(parse_revision).transpose()?;
        if query.flag("now")? {
            return match rev {
                Some(_) => Err(bad_request("now and rev cannot be combined. Remove one of them")),
                None => Ok(Start::CurrentValues),
            };
        }

        match resume_revision(exchange)?.or(rev) {
            Some(revision) if revision < Revision(1) => Err(ApiError::bad_revision()),
            Some(revision) => Ok(Start::At(revision)),
            None => Ok(Start::NextChange),
        }
    }
}

fn parse_revision(text: &str) -> ApiResult<Revision> {
    text.parse().map(Revision).map_err(|_| ApiError::bad_revision())
}

/// Returns the revision after the one in `Last-Event-ID`, if the client sent that header.
fn resume_revision(exchange: &Exchange<'_>) -> ApiResult<Option<Revision>> {
    let Some(id) = exchange.header("last-event-id").filter(|id| !id.is_empty()) else {
        return Ok(None);
    };

    let id = str::from_utf8(id).map_err(|_| ApiError::bad_revision())?;
    let last_seen = parse_revision(id.trim())?;
    let start = last_seen.0.checked_add(1).ok_or_else(ApiError::bad_revision)?;
    Ok(Some(Revision(start)))
}

/// Streams the changes in `range`.
pub(super) async fn serve(
    api: &Api,
    range: KeyRange,
    start: Start,
    exchange: &mut Exchange<'_>,
) -> HandlerResult {
    // After a restart, the current revision is too low until the WAL has been replayed.
    api.member.wait_replayed().await;
    check_watch(api, &range)?;

    let mut watch = KeyWatch { api, range, start, stale: StaleKeys::default() };
    match watch.run(exchange).await {
        Ok(()) => {}
        // When the client reconnects, it gets a lasting error as an HTTP status.
        Err(HandlerError::Api(error)) => {
            event_stream::send_comment(exchange, &error.text()).await?
        }
        Err(HandlerError::Closed) => return Err(HandlerError::Closed),
    }
    Ok(exchange.finish().await?)
}

/// Rejects a watch that cannot work, while the error can still have an HTTP status.
fn check_watch(api: &Api, range: &KeyRange) -> ApiResult {
    if range.key.is_empty() {
        return Err(Error::EmptyKey.into());
    }
    if range.key.len() > limits::KEY_BYTES_MAX {
        return Err(Error::KeyTooLong { bytes: range.key.len() }.into());
    }
    range.visible()?;
    api.member.health().check_intact()?;
    Ok(())
}

/// The watch of one request. Its reads are boxed, so that an idle watch needs no memory for them.
struct KeyWatch<'a> {
    api: &'a Api,
    range: KeyRange,
    start: Start,
    /// The keys that the last current values have omitted.
    stale: StaleKeys<'a>,
}

impl KeyWatch<'_> {
    /// Starts the response, and sends events until the client disconnects or misses a change.
    async fn run(&mut self, exchange: &mut Exchange<'_>) -> HandlerResult {
        // A change that the client makes once it has the head must not precede the watch.
        let next_change = self.api.member.header().revision.next();
        let mut stream = self.api.member.watch_stream();
        exchange.start(event_stream::HEAD).await?;

        let first = match self.start {
            Start::NextChange => next_change,
            Start::At(revision) => revision,
            Start::CurrentValues => self.send_current_values(exchange).await?.next(),
        };
        stream.create(WatchId(0), self.request(first))?;
        event_stream::send_comment(exchange, &format!("watching from revision {first}")).await?;

        // The revision of the last change that the client has seen.
        let mut seen = Revision(first.0 - 1);
        while let Some(mut message) = self.next_message(&mut stream, exchange).await? {
            match &message.payload {
                WatchUpdate::Events(changes) | WatchUpdate::Fragment(changes) => {
                    seen = changes.last().map_or(seen, |change| change.record.rev.main);
                }
                // With this revision as its event ID, a client would resume before its start.
                WatchUpdate::Progress if message.revision.next() < first => {
                    event_stream::send_comment(exchange, "still here").await?;
                    continue;
                }
                WatchUpdate::Progress => {
                    if let Ok(Some(etag)) = self.etag_at(message.revision).await {
                        message.revision = etag;
                    }
                }
                &WatchUpdate::Compacted(compacted) => {
                    let Some(position) = self.recover(seen, compacted, exchange).await? else {
                        return Ok(events::send_update(message, exchange).await?);
                    };
                    stream.create(WatchId(0), self.request(position.next()))?;
                    continue;
                }
            }
            events::send_update(message, exchange).await?;
        }
        Ok(())
    }

    /// Returns `None` if the client has disconnected.
    async fn next_message(
        &mut self,
        stream: &mut WatchStream,
        exchange: &mut Exchange<'_>,
    ) -> HandlerResult<Option<WatchMessage>> {
        loop {
            let message = async { Some(next_while_connected(stream, exchange).await) };
            if let Some(message) = or(returning(self.stale.expired(), None), message).await {
                return Ok(message.transpose()?);
            }

            let stale = Box::pin(StaleKeys::read(self.api, &self.range)).await;
            if stale.differs_from(&self.stale) {
                *stream = self.api.member.watch_stream();
                let revision = self.send_current_values(exchange).await?;
                stream.create(WatchId(0), self.request(revision.next()))?;
            } else {
                self.stale = stale;
            }
        }
    }

    fn request(&self, start: Revision) -> WatchRequest {
        WatchRequest {
            range: self.range.clone(),
            start,
            progress_notify: Some(event_stream::KEEP_ALIVE),
            ..WatchRequest::default()
        }
    }

    async fn send_current_values(
        &mut self,
        exchange: &mut Exchange<'_>,
    ) -> HandlerResult<Revision> {
        let (revision, stale) =
            Box::pin(current_values::send(self.api, &self.range, exchange)).await?;
        self.stale = stale;
        Ok(revision)
    }

    /// Handles the loss of the history before `compacted`. Returns a revision up to which the
    /// client is up to date, or `None` if it may have missed a change.
    async fn recover(
        &mut self,
        seen: Revision,
        compacted: Revision,
        exchange: &mut Exchange<'_>,
    ) -> HandlerResult<Option<Revision>> {
        if self.start == Start::CurrentValues {
            return Ok(Some(self.send_current_values(exchange).await?));
        }

        let etag = match self.etag_at(compacted).await {
            // Another compaction has followed. A key that is unchanged now was unchanged then too.
            Err(Error::Compacted(_)) => self.etag_at(NEWEST).await?,
            result => result?,
        };
        Ok((etag == Some(seen)).then_some(compacted))
    }

    /// Returns the revision of the put that the key had at `revision`. Returns `None` if the key
    /// did not exist, or if this watches a prefix.
    async fn etag_at(&self, revision: Revision) -> Result<Option<Revision>, Error> {
        if !self.range.is_single() {
            return Ok(None);
        }

        let range = self.range.clone();
        let request = RangeRequest { range, revision, keys_only: true, ..RangeRequest::default() };
        let serializable = true;
        let read = async { self.api.member.range(request, serializable).await?.next().await };
        let slice = Box::pin(read).await?;
        Ok(slice.rows.iter().next().map(|row| row.rev.main))
    }
}
