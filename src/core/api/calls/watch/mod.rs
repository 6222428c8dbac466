//! The handler of the `Watch` RPC. One stream carries any number of watches, each with its own
//! events.
//!
//! Over HTTP/1.1, all requests arrive before the first response. Over a WebSocket or gRPC, they can
//! arrive at any time. A stream without watches stays open.
//!
//! An event is encoded as JSON once, for all its watchers. A waiting stream holds only the IDs and
//! flags of its watches, and at most one request that arrived while a message was being sent.
//!
//! The store delivers a very large revision in several parts, which `sender` writes as one message.
//! Nothing else can be sent in the middle of that message, so an error at that point closes the
//! connection.

mod event;
#[cfg(feature = "grpc")]
mod grpc;
mod json;
mod limit;
mod sender;

use std::collections::BTreeMap;
use std::time::Duration;

use futures_lite::future;
use solder_base::budget::BudgetPermit;
use solder_base::signal::returning;
use solder_base::types::{Error, KeyRange, Revision, limits};
use solder_client::rpc::{FilterType, WatchCreateRequest, WatchRequest, WatchResponse};
use solder_engine::{WatchMessage, WatchUpdate};
use solder_event_loop::WatchStream;
use solder_http::{Backpressure, Exchange};
use solder_mvcc::watch::WatchId;

use self::event::{Envelope, WatchFlags};
pub(crate) use self::limit::WatchLimit;
use self::limit::WatchLimitError;
pub use self::limit::watches_max;
use self::sender::EventSender;
use super::{
    Api, ApiError, Caller, Closed, Code, HandlerError, HandlerResult, Need, Needs, StreamHandler,
    StreamingCall,
};

/// The maximum number of watches on one stream. A client that needs more can open another stream.
const STREAM_WATCHES_MAX: usize = 4096;

/// The watch ID in responses that refer to no watch, or to a watch that was never created.
const NO_WATCH: i64 = -1;

/// Why a watch cannot be created. The message is the response's `cancel_reason`.
#[derive(Debug, thiserror::Error)]
enum CreateWatchError {
    #[error("mvcc: watcher range is empty")]
    EmptyRange,
    #[error("etcdserver: too many watches on one stream (limit {STREAM_WATCHES_MAX})")]
    TooManyWatches,
    #[error(transparent)]
    MemberLimit(#[from] WatchLimitError),
    #[error("mvcc: duplicate watch ID provided on the WatchStream")]
    DuplicateId,
    #[error(transparent)]
    Store(#[from] Error),
}

/// The state of one `Watch` stream.
struct WatchSession {
    stream: WatchStream,
    /// The active watches, by ID. Boxed, because the map allocates space for several entries, and
    /// most streams have one watch.
    watches: BTreeMap<i64, Box<ActiveWatch>>,
    /// Where the search for an unused ID starts.
    next_id: i64,
    progress_interval: Duration,
    sender: EventSender,
}

struct ActiveWatch {
    flags: WatchFlags,
    /// Kept for gRPC, where a message starts with its length. `sender` uses the request to measure
    /// the events that are still in the store.
    request: solder_mvcc::watch::WatchRequest,
    /// Counts this watch towards the member's `WatchLimit`.
    _permit: BudgetPermit,
}

/// The reason why the stream's loop woke up.
enum Wakeup {
    /// The client sent a request (true), or will send no more (false).
    Request(Result<bool, Closed>),
    Message(Result<WatchMessage, Error>),
}

impl StreamHandler for WatchRequest {
    fn needs(&self) -> Needs {
        let need = match self {
            WatchRequest::Create(create) => Need::Read(watch_range(create)),
            WatchRequest::None | WatchRequest::Cancel(_) | WatchRequest::Progress(_) => {
                Need::Authenticated
            }
        };
        Needs::of(need)
    }

    async fn serve(api: &Api, caller: &Caller, call: &mut StreamingCall<'_, '_>) -> HandlerResult {
        api.member.health().check_intact()?;

        // Wait for WAL replay. Otherwise a new watch could receive events from before this member
        // started.
        api.member.wait_replayed().await;

        let backpressure = call.backpressure();
        let mut session = WatchSession::new(api);

        loop {
            // A request that arrives in the middle of a message waits for its end. No other request
            // is read until then.
            let message_open = session.sender.is_mid_message();
            // Short-lived futures are boxed, so that an idle watch does not reserve memory for
            // them.
            if !message_open && call.has_request() {
                Box::pin(session.handle_requests(api, caller, call)).await?;
            }

            let can_receive = !call.has_request();
            let request = async {
                if can_receive {
                    Wakeup::Request(call.receive().await)
                } else {
                    future::pending().await
                }
            };
            let message =
                async { Wakeup::Message(next_message(&mut session.stream, &backpressure).await) };
            let wakeup = future::or(request, message).await;

            match wakeup {
                Wakeup::Request(Ok(true)) => {}
                Wakeup::Message(Ok(message)) => {
                    call.is_mid_message = true;
                    Box::pin(session.send_message(api, caller, message, call)).await?;
                    call.is_mid_message = session.sender.is_mid_message();
                }
                // Everything else ends the stream. An incomplete message must not look complete.
                _ if message_open => return Err(HandlerError::Closed),
                Wakeup::Request(Ok(false)) => return Ok(call.finish().await?),
                Wakeup::Request(Err(Closed)) => return Err(HandlerError::Closed),
                Wakeup::Message(Err(error)) => return Err(error.into()),
            }
        }
    }
}

/// Waits for the next watch message, and takes it only when there is memory to send it.
/// Cancel-safe. Returns an error if this member has stopped sending events.
///
/// A large message first waits until slow clients have read their backlog (`backpressure`). It then
/// waits for `share`, its reservation in the memory budget for events. The next message may change
/// during the wait, hence the loop.
pub async fn next_message(
    stream: &mut WatchStream,
    backpressure: &Backpressure,
) -> Result<WatchMessage, Error> {
    let mut share = None;
    loop {
        stream.ready().await?;
        if !backpressure.has_capacity() && stream.is_next_large() {
            backpressure.wait().await;
        }

        let is_reserved = stream.reserve_next(&mut share).await;
        if !is_reserved {
            continue;
        }
        if let Some(message) = stream.take_with(&mut share) {
            return Ok(message);
        }
    }
}

/// Like `next_message`, but returns `None` as soon as the HTTP client disconnects.
pub async fn next_while_connected(
    stream: &mut WatchStream,
    exchange: &mut Exchange<'_>,
) -> Option<Result<WatchMessage, Error>> {
    let backpressure = exchange.backpressure();
    let message = async { Some(next_message(stream, &backpressure).await) };
    future::or(returning(exchange.closed(), None), message).await
}

impl WatchSession {
    fn new(api: &Api) -> WatchSession {
        WatchSession {
            stream: api.member.watch_stream(),
            watches: BTreeMap::new(),
            next_id: 0,
            progress_interval: api.options.watch_progress_interval,
            sender: EventSender::default(),
        }
    }

    /// Handles the requests that have arrived. Fails if the first request is invalid. As in etcd,
    /// an invalid request after a valid one is ignored. `next_request` discards everything after
    /// it.
    async fn handle_requests(
        &mut self,
        api: &Api,
        caller: &Caller,
        call: &mut StreamingCall<'_, '_>,
    ) -> HandlerResult {
        let mut is_first = true;
        while let Some(request) = call.next_request::<WatchRequest>() {
            let request = match request {
                Ok(request) => request,
                Err(error) if is_first => return Err(error.into()),
                Err(_) => continue,
            };
            is_first = false;

            if let Some(response) = self.handle_request(api, caller, request).await {
                call.respond(response).await?;
            }
        }
        Ok(())
    }

    /// Handles one request and returns its response, if it has one.
    async fn handle_request(
        &mut self,
        api: &Api,
        caller: &Caller,
        request: WatchRequest,
    ) -> Option<WatchResponse> {
        // A login that has expired from disuse may still manage the watches that it has.
        let is_exempt = caller.user().is_some() && !matches!(request, WatchRequest::Create(_));
        caller.begin_message();
        if !is_exempt && let Err(error) = api.authorize_with(caller, || request.needs()).await {
            return Some(unauthorized(api, caller, &error));
        }

        let header = Some(api.header());
        match request {
            WatchRequest::None => None,
            WatchRequest::Create(create) => match self.create(api, &create) {
                Ok(watch_id) => {
                    Some(WatchResponse { header, watch_id, created: true, ..Default::default() })
                }
                Err(error) => {
                    caller.release(&Need::Read(watch_range(&create)));
                    Some(rejection(api, error.to_string()))
                }
            },
            WatchRequest::Cancel(cancel) => {
                let watch_id = cancel.watch_id;
                // Canceling an unknown watch has no response.
                let watch = self.watches.remove(&watch_id)?;
                caller.release(&Need::Read(watch.request.range));
                self.stream.cancel(WatchId(watch_id));
                Some(WatchResponse { header, watch_id, canceled: true, ..Default::default() })
            }
            WatchRequest::Progress(_) => {
                self.stream.request_progress(WatchId(NO_WATCH));
                None
            }
        }
    }

    /// Creates a watch and returns its ID.
    fn create(&mut self, api: &Api, create: &WatchCreateRequest) -> Result<i64, CreateWatchError> {
        let range = watch_range(create);
        if range.is_empty() {
            return Err(CreateWatchError::EmptyRange);
        }
        for bytes in [range.key.len(), range.range_end.len()] {
            if bytes > limits::KEY_BYTES_MAX {
                return Err(Error::KeyTooLong { bytes }.into());
            }
        }
        if self.watches.len() >= STREAM_WATCHES_MAX {
            return Err(CreateWatchError::TooManyWatches);
        }
        if create.start_revision < 0 {
            return Err(Error::Compacted(Revision(0)).into());
        }

        let permit = api.watch_limit.admit(&range)?;
        let id = self.pick_id(create.watch_id)?;
        let request = solder_mvcc::watch::WatchRequest {
            range,
            start: Revision(create.start_revision),
            prev_kv: create.prev_kv,
            no_put: create.filters.contains(&FilterType::NoPut),
            no_delete: create.filters.contains(&FilterType::NoDelete),
            progress_notify: create.progress_notify.then_some(self.progress_interval),
        };
        self.stream.create(WatchId(id), request.clone())?;

        let flags = WatchFlags { prev_kv: create.prev_kv, fragment: create.fragment };
        self.watches.insert(id, Box::new(ActiveWatch { flags, request, _permit: permit }));
        Ok(id)
    }

    /// Returns the ID that the client requested, or the next unused ID if `requested` is 0.
    fn pick_id(&mut self, requested: i64) -> Result<i64, CreateWatchError> {
        if requested != 0 {
            if self.watches.contains_key(&requested) {
                return Err(CreateWatchError::DuplicateId);
            }
            return Ok(requested);
        }

        while self.watches.contains_key(&self.next_id) {
            self.next_id += 1;
        }
        let id = self.next_id;
        self.next_id += 1;
        Ok(id)
    }

    /// Returns whether the watch starts after `revision`, or for `NO_WATCH`, whether any does. As in
    /// etcd, it gets no progress message then, because its client would resume before the start.
    fn starts_after(&self, watch_id: i64, revision: Revision) -> bool {
        let ids = if watch_id == NO_WATCH { i64::MIN..=i64::MAX } else { watch_id..=watch_id };
        self.watches.range(ids).any(|(_, watch)| watch.request.start > revision)
    }

    /// Sends an update from the store to the client. Drops the events of a canceled watch.
    async fn send_message(
        &mut self,
        api: &Api,
        caller: &Caller,
        message: WatchMessage,
        call: &mut StreamingCall<'_, '_>,
    ) -> Result<(), Closed> {
        let WatchMessage { watch: WatchId(watch_id), revision, payload } = message;
        let header = api.header_at(revision);

        match payload {
            WatchUpdate::Progress if self.starts_after(watch_id, revision) => Ok(()),
            WatchUpdate::Progress => {
                let response =
                    WatchResponse { header: Some(header), watch_id, ..Default::default() };
                call.respond(response).await
            }
            WatchUpdate::Compacted(_) if self.sender.is_mid_message() => {
                log::warn!(
                    "aborted a watch in mid-message: the rest of revision {revision} was compacted"
                );
                Err(Closed)
            }
            WatchUpdate::Compacted(compacted) => {
                if let Some(watch) = self.watches.remove(&watch_id) {
                    caller.release(&Need::Read(watch.request.range));
                }
                let response = WatchResponse {
                    header: Some(api.header_at(Revision(0))),
                    watch_id,
                    canceled: true,
                    compact_revision: compacted.0,
                    ..Default::default()
                };
                call.respond(response).await
            }
            // A part of a message. The `Events` update that follows completes the message.
            WatchUpdate::Fragment(events) => {
                let Some(watch) = self.watches.get(&watch_id) else { return Ok(()) };
                let envelope = Envelope { header, watch_id, flags: watch.flags };
                api.counters.watch_events.update(|count| count + events.len() as u64);
                self.sender
                    .send_partial(&envelope, &self.stream, &watch.request, events, call)
                    .await
            }
            WatchUpdate::Events(events) => {
                let Some(watch) = self.watches.get(&watch_id) else { return Ok(()) };
                let envelope = Envelope { header, watch_id, flags: watch.flags };
                api.counters.watch_events.update(|count| count + events.len() as u64);
                self.sender.send_final(&envelope, events, call).await
            }
        }
    }
}

/// Returns the response to a request that `caller` may not make.
fn unauthorized(api: &Api, caller: &Caller, error: &ApiError) -> WatchResponse {
    let mut response = rejection(api, rejection_reason(caller, error));

    // The real revision would show an unauthenticated client when something changes. Report the
    // revision of an empty store instead.
    if caller.access_token().is_none() && error.code != Code::PermissionDenied {
        response.header = Some(api.header_at(Revision(1)));
    }
    response
}

/// Returns the `cancel_reason` for a rejected watch. Users and unauthenticated clients get etcd's
/// exact text.
fn rejection_reason(caller: &Caller, error: &ApiError) -> String {
    match caller.access_token() {
        Some(_) => error.text().into_owned(),
        None => format!("rpc error: code = {} desc = {}", error.code, error.message),
    }
}

/// As in etcd, a rejected watch is reported as both created and canceled.
fn rejection(api: &Api, cancel_reason: String) -> WatchResponse {
    WatchResponse {
        header: Some(api.header()),
        watch_id: NO_WATCH,
        created: true,
        canceled: true,
        cancel_reason,
        ..Default::default()
    }
}

/// An empty key stands for the key of one zero byte.
fn watch_range(create: &WatchCreateRequest) -> KeyRange {
    let key = if create.key.is_empty() { b"\0".into() } else { create.key.clone() };
    KeyRange { key, range_end: create.range_end.clone() }
}
