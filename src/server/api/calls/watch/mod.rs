//! The handler of the `Watch` RPC. One stream carries any number of watches, each with its own events.
//!
//! Over HTTP, all requests arrive before the first response. Over a WebSocket, they can arrive at any time. A stream
//! without watches stays open.
//!
//! An event is encoded as JSON once, for all its watchers. A waiting stream holds only the IDs and flags of its
//! watches, and at most one request that arrived while a message was being sent.

#[cfg(feature = "grpc")]
mod grpc;
mod telling;

use std::{collections::BTreeMap, time::Duration};

use futures_lite::future;
use solder_base::{
    signal::{finished, returning},
    types::{Bytes, Error, KeyRange, Revision, limits},
};
use solder_client::rpc::{FilterType, WatchCreateRequest, WatchRequest, WatchResponse};
use solder_node::member::{self, WatchId, WatchMessage, WatchNews, WatchStream};

use self::telling::{Flags, Frame, Telling};
use super::{Api, Caller, Closed, Fault, HandlerResult, Lines, Need, Needs, Refusal, ServeStream};
use crate::http::{Exchange, Room};

/// The maximum number of watches on one stream. A client that needs more can open another stream.
const STREAM_WATCHES_MAX: usize = 4096;

/// The watch ID in responses that refer to no watch, or to a watch that was never created.
const NO_WATCH: i64 = -1;

struct Session {
    stream: WatchStream,
    watches: BTreeMap<i64, (Flags, Box<member::WatchRequest>)>,
    next_id: i64,
    progress_interval: Duration,
    telling: Telling,
}

/// The reason why the stream's loop woke up.
enum Turn {
    /// The client sent a request (true), or will send no more (false).
    Said(Result<bool, Closed>),
    News(Result<WatchMessage, Error>),
    /// The client's timeout expired, or the client requires a leader and there is none.
    Over(Refusal),
}

impl ServeStream for WatchRequest {
    fn needs(&self) -> Needs {
        Needs::of(match self {
            WatchRequest::Create(create) => {
                Need::Read(watch_range(create.key.clone(), create.range_end.clone()))
            }
            WatchRequest::None | WatchRequest::Cancel(_) | WatchRequest::Progress(_) => Need::Known,
        })
    }

    async fn serve(api: &Api, caller: &Caller, lines: &mut Lines<'_, '_>) -> HandlerResult {
        if api.member.health().is_corrupt() {
            return Err(Error::Corrupt.into());
        }
        // Wait for WAL replay. Otherwise a new watch could receive events from before this member started.
        api.member.replayed().await;
        let room = lines.room();
        let mut session = Session {
            stream: api.member.watch_stream(),
            watches: BTreeMap::new(),
            next_id: 0,
            progress_interval: api.options.watch_progress_interval,
            telling: Telling::default(),
        };
        // Created once for the whole stream, so that its timer does not restart with each message.
        let mut end = lines.ending.of_long(api);
        loop {
            // A request that arrives in the middle of a message waits for its end. No other request is read until then.
            let message_open = session.telling.is_open();
            // Short-lived futures are boxed, so that an idle watch does not reserve memory for them.
            if !message_open && lines.has_request() {
                Box::pin(session.requests(api, caller, lines)).await?;
            }
            let may_hear = !lines.has_request();
            let said =
                async { if may_hear { Turn::Said(lines.receive().await) } else { future::pending().await } };
            let news = async { Turn::News(next_message(&mut session.stream, &room).await) };
            let gone = async { Turn::Over(finished(&mut end).await) };
            let turn = future::or(said, future::or(news, gone)).await;
            match turn {
                Turn::Said(more) => match more? {
                    true => {}
                    // An incomplete message must not look complete.
                    false if message_open => return Err(Fault::Closed),
                    false => return Ok(lines.end().await?),
                },
                Turn::Over(_) | Turn::News(Err(_)) if message_open => return Err(Fault::Closed),
                Turn::Over(refusal) => return Err(api.explain(refusal).into()),
                Turn::News(Err(error)) => return Err(error.into()),
                Turn::News(Ok(message)) => Box::pin(session.tell(api, message, lines)).await?,
            }
        }
    }
}

/// Waits for the next watch message, and takes it only when there is memory to send it. Cancel-safe.
/// Returns an error if this member has stopped sending events.
pub(crate) async fn next_message(stream: &mut WatchStream, room: &Room) -> Result<WatchMessage, Error> {
    let mut share = None;
    loop {
        stream.ready().await?;
        if !room.is_free() && stream.is_next_large() {
            room.wait().await;
        }
        if stream.has_memory(&mut share).await
            && let Some(message) = stream.take_with(&mut share)
        {
            return Ok(message);
        }
    }
}

/// Like `next_message`, but returns `None` as soon as the HTTP client disconnects.
pub(crate) async fn next_while_connected(
    stream: &mut WatchStream,
    exchange: &mut Exchange<'_>,
) -> Option<Result<WatchMessage, Error>> {
    let room = exchange.room();
    future::or(returning(exchange.closed(), None), async { Some(next_message(stream, &room).await) }).await
}

impl Session {
    /// Handles the requests that have arrived. Fails if the first request is invalid. As in etcd, an invalid request
    /// after a valid one is ignored, along with everything after it.
    async fn requests(&mut self, api: &Api, caller: &Caller, lines: &mut Lines<'_, '_>) -> HandlerResult {
        let mut is_first = true;
        while let Some(request) = lines.request::<WatchRequest>() {
            match request {
                Ok(request) => {
                    if let Err(refusal) = api.check(caller, || request.needs()).await {
                        let refused = not_created(api, reason(caller, &refusal));
                        // The real revision would show an unauthenticated client when something changes.
                        // Report the revision of an empty store instead.
                        let header = match caller {
                            Caller::Stranger(_) => Some(api.header_at(Revision(1))),
                            _ => refused.header,
                        };
                        lines.respond(WatchResponse { header, ..refused }).await?;
                    } else if let Some(response) = self.request(api, request) {
                        lines.respond(response).await?;
                    }
                }
                Err(refusal) if is_first => return Err(refusal.into()),
                Err(_) => {}
            }
            is_first = false;
        }
        Ok(())
    }

    /// Handles one request and returns its response, if it has one.
    fn request(&mut self, api: &Api, request: WatchRequest) -> Option<WatchResponse> {
        let header = Some(api.header());
        match request {
            WatchRequest::None => None,
            WatchRequest::Create(create) => Some(match self.create(create) {
                Ok(watch_id) => WatchResponse { header, watch_id, created: true, ..Default::default() },
                Err(cancel_reason) => not_created(api, cancel_reason),
            }),
            WatchRequest::Cancel(cancel) => {
                let watch_id = cancel.watch_id;
                self.watches.remove(&watch_id)?;
                self.stream.cancel(WatchId(watch_id));
                Some(WatchResponse { header, watch_id, canceled: true, ..Default::default() })
            }
            WatchRequest::Progress(_) => {
                self.stream.request_progress(WatchId(NO_WATCH));
                None
            }
        }
    }

    /// Returns the watch's id, or the reason for refusing it.
    fn create(&mut self, create: WatchCreateRequest) -> Result<i64, String> {
        let range = watch_range(create.key, create.range_end);
        if range.is_empty() {
            return Err("mvcc: watcher range is empty".to_owned());
        }
        if let Some(bytes) =
            [range.key.len(), range.range_end.len()].into_iter().find(|&len| len > limits::KEY_BYTES_MAX)
        {
            return Err(Error::KeyTooLong { bytes }.to_string());
        }
        if self.watches.len() >= STREAM_WATCHES_MAX {
            return Err(format!("etcdserver: too many watches on one stream (limit {STREAM_WATCHES_MAX})"));
        }
        if create.start_revision < 0 {
            return Err(Error::Compacted(Revision(0)).to_string());
        }
        let id = self.pick_id(create.watch_id)?;
        let request = member::WatchRequest {
            range,
            start: Revision(create.start_revision),
            prev_kv: create.prev_kv,
            no_put: create.filters.contains(&FilterType::NoPut),
            no_delete: create.filters.contains(&FilterType::NoDelete),
            progress_notify: create.progress_notify.then_some(self.progress_interval),
        };
        self.stream.create(WatchId(id), request.clone()).map_err(|error| error.to_string())?;
        let flags = Flags { prev_kv: create.prev_kv, fragment: create.fragment };
        self.watches.insert(id, (flags, Box::new(request)));
        Ok(id)
    }

    fn pick_id(&mut self, wanted: i64) -> Result<i64, String> {
        if wanted != 0 {
            let duplicate = || "mvcc: duplicate watch ID provided on the WatchStream".to_owned();
            return if self.watches.contains_key(&wanted) { Err(duplicate()) } else { Ok(wanted) };
        }
        while self.watches.contains_key(&self.next_id) {
            self.next_id += 1;
        }
        self.next_id += 1;
        Ok(self.next_id - 1)
    }

    async fn tell(
        &mut self,
        api: &Api,
        message: WatchMessage,
        lines: &mut Lines<'_, '_>,
    ) -> Result<(), Closed> {
        let WatchMessage { watch: WatchId(watch_id), revision, what } = message;
        let header = api.header_at(revision);
        match what {
            WatchNews::Progress => {
                lines.respond(WatchResponse { header: Some(header), watch_id, ..Default::default() }).await
            }
            WatchNews::Compacted(_) if self.telling.is_open() => {
                log::warn!(
                    "ended a watch in the middle of a message: the rest of revision {revision} is compacted"
                );
                Err(Closed)
            }
            WatchNews::Compacted(compacted) => {
                self.watches.remove(&watch_id);
                let response = WatchResponse {
                    header: Some(api.header_at(Revision(0))),
                    watch_id,
                    canceled: true,
                    compact_revision: compacted.0,
                    ..Default::default()
                };
                lines.respond(response).await
            }
            WatchNews::Part(events) => {
                let Some(&(flags, ref watch)) = self.watches.get(&watch_id) else { return Ok(()) };
                self.telling
                    .part(&Frame { header, watch_id, flags }, (&self.stream, watch), events, lines)
                    .await
            }
            WatchNews::Events(events) => {
                let Some(&(flags, _)) = self.watches.get(&watch_id) else { return Ok(()) };
                self.telling.last(&Frame { header, watch_id, flags }, events, lines).await
            }
        }
    }
}

/// Returns the `cancel_reason` for a rejected watch. Users and unauthenticated clients get etcd's exact text.
fn reason(caller: &Caller, refusal: &Refusal) -> String {
    match caller {
        Caller::User(_) | Caller::Stranger(_) => {
            format!("rpc error: code = {} desc = {}", refusal.code, refusal.message)
        }
        _ => refusal.text().into_owned(),
    }
}

/// As in etcd, a rejected watch is reported as both created and canceled.
fn not_created(api: &Api, cancel_reason: String) -> WatchResponse {
    let header = Some(api.header());
    WatchResponse {
        header,
        watch_id: NO_WATCH,
        created: true,
        canceled: true,
        cancel_reason,
        ..Default::default()
    }
}

/// An empty key stands for the key of one zero byte.
fn watch_range(key: Bytes, range_end: Bytes) -> KeyRange {
    KeyRange { key: if key.is_empty() { b"\0".into() } else { key }, range_end }
}
