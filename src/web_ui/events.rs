//! The server-sent event stream of one open web UI: the current state, and then every change.
//!
//! - `hello`, `{"board":"kitchen","token":"9f86.."}`: always the first event. It is repeated if the
//!   client's permissions change. See `hello.rs`.
//! - `boards`, `{"cluster":{..},"ids":["8e9e..",..],"changed":[{"id":"8e9e..",..}],"status":{..}}`:
//!   the IDs of all boards, the status of those that have changed, and the cluster's summary.
//! - `devices` and `services`, `{"all":true,"items":[..]}`: the whole list, or only changes if
//!   `all` is not set. With `more`, the list continues in the next event.
//! - `singletons`, `[{"code":"singleton-down",..}]`: the conditions of singletons that run nowhere.
//!   It is sent with `boards`.
//! - `troubles`, `[{"host":"hall","why":".."}]`: failing tasks, such as rendered files and mirrors.
//!   It is sent with `boards`.
//! - `denied`, `{"show":"devices","why":".."}`: the client may not read this part, or reading
//!   failed.
//! - `keys`, `{}`: a key under the prefix has changed, so the web UI reloads the keys.
//! - `tokens`, `{}`: the access tokens may have changed. Only clients that manage them get this.
//! - `trouble`, `{"why":".."}`: the error that ends the stream.
//! - `alive`, `{}`: a keep-alive while nothing else happens.
//!
//! A tab can stay open across an upgrade, so the event names must not change.
//!
//! Changes are batched briefly, so that the cost of an open web UI does not depend on how much
//! other clients write.
//!
//! The parameter `show` selects boards, devices and services. The parameter `keys` is the prefix
//! that the key browser displays, in hexadecimal.

use std::rc::Rc;
use std::time::{Duration, Instant};
use std::{future, mem};

use async_io::Timer;
use futures_lite::FutureExt as _;
use serde_json::{Value, json};
use solder_api::calls::next_message;
use solder_api::codec::UNBUFFERED;
use solder_api::codec::text::json_text;
use solder_api::lists::{List, ListKind, SharedList};
use solder_api::overview::{boards, stored};
use solder_api::status::TaskFailure;
use solder_base::signal::{Job, finished, returning};
use solder_base::types::{Bytes, Error, KeyRange, Revision};
use solder_client::rpc::Condition;
use solder_engine::WatchMessage;
use solder_event_loop::WatchStream;
use solder_http::Backpressure;
use solder_member::changes_after;
use solder_mvcc::watch::WatchId;
use solder_service_runtime::SERVICES_PREFIX;
use solder_services::api::singletons;
use solder_services::api::status::down_singletons;

use super::board_feed::{BoardFeed, Outages};
#[cfg(feature = "gpio")]
use super::devices::DeviceFeed;
use super::hello::Hello;
use super::service_feed::ServiceFeed;
use super::{
    Api, ApiError, ApiResult, Caller, Exchange, HandlerError, HandlerResult, NO_SNIFF, NO_STORE,
    Need, ResponseHead, bad_request, decode_hex_key, login, query, status,
};

/// How often the status of the boards is refreshed.
const REFRESH_INTERVAL: Duration = Duration::from_secs(2);

/// The keep-alive interval. After three intervals without an event, the web UI marks its data as
/// outdated.
const KEEP_ALIVE: Duration = Duration::from_secs(1);

/// Changes that follow each other within this time are sent together.
#[cfg(feature = "gpio")]
const BATCH_WINDOW: Duration = Duration::from_millis(100);

/// The minimum time between two `keys` events, each of which makes the web UI reload the displayed
/// keys.
const KEYS_EVENT_INTERVAL: Duration = Duration::from_secs(1);

/// The events that fill an open web UI.
const EVENT_LIST: ListKind = ListKind::paced("events");

/// The `boards` events, which must not wait for another browser's long list.
const BOARDS_LIST: ListKind = ListKind::paced("boards");

const STREAM_HEAD: ResponseHead<'static> = ResponseHead {
    status: status::OK,
    content_type: "text/event-stream",
    headers: &[NO_STORE, UNBUFFERED, NO_SNIFF],
};

/// The parts that the parameter `show` selects.
#[derive(Clone, Copy, Default)]
struct ShownParts {
    boards: bool,
    devices: bool,
    services: bool,
}

impl ShownParts {
    /// Parses a list such as `boards,devices`.
    fn parse(list: &str) -> ApiResult<ShownParts> {
        let mut shown = ShownParts::default();
        for name in list.split(',') {
            match name {
                "" => {}
                "boards" => shown.boards = true,
                "devices" => shown.devices = true,
                "services" => shown.services = true,
                _ => {
                    let reason = format!("cannot show {name:?}. Use boards, devices or services");
                    return Err(bad_request(reason));
                }
            }
        }
        Ok(shown)
    }
}

/// The state of one event stream.
struct EventStream<'a, 'x> {
    api: &'a Api,
    caller: &'a Caller,
    exchange: &'a mut Exchange<'x>,
    stream: WatchStream,
    backpressure: Backpressure,
    /// The last `hello` that was sent.
    hello: Option<Hello>,
    /// The number of changes to users and tokens that `hello` accounts for.
    access_changes: u64,
    key_watch: Option<KeyWatch>,
    #[cfg(feature = "gpio")]
    devices: DeviceFeed,
    /// `None` if the web UI does not show boards.
    boards: Option<BoardFeed>,
    may_read_task_failures: bool,
    /// The task failures that were last sent. `None` until the first refresh.
    task_failures: Option<Vec<TaskFailure>>,
    /// The conditions of singletons that were last sent. `None` if the client may not read them.
    down_singletons: Option<Vec<Condition>>,
    services: Option<ServiceFeed>,
    /// The running poll of the other boards' status, if this stream has started it.
    peer_poll: Option<Job<()>>,
    /// When the status of the boards is refreshed next.
    refresh_at: Instant,
    /// When the last event was sent.
    sent_at: Instant,
}

/// What an idle event stream waits for.
enum UiWakeup {
    Disconnected,
    #[cfg(feature = "gpio")]
    Devices,
    Services,
    Keys(Result<WatchMessage, Error>),
    PeersPolled,
    TimerFired,
}

/// Sends the initial state of everything that the query selects, and then the changes until the
/// client disconnects.
pub(super) async fn stream(
    api: &Api,
    caller: &Caller,
    exchange: &mut Exchange<'_>,
) -> HandlerResult {
    let query = query::parse_strict(exchange.query(), &["show", "keys"])?;
    let shown = ShownParts::parse(query.first("show").unwrap_or_default())?;
    api.require(caller, Need::Authenticated).await?;
    api.member.wait_replayed().await;
    let key_prefix = query.first("keys").map(decode_hex_key).transpose()?;

    start_response(caller, exchange).await?;
    let mut events = EventStream::new(api, caller, exchange);
    if shown.boards {
        events.boards = Some(BoardFeed::default());
    }
    events.may_read_task_failures = stored::may_read_task_failures(api, caller).await;
    if shown.services && singletons::authorize(api, caller).await.is_ok() {
        events.down_singletons = Some(Vec::new());
    }
    events.send_hello().await?;

    match events.run(shown, key_prefix).await {
        Ok(()) => {}
        // The web UI reconnects, and gets the error again if it persists.
        Err(HandlerError::Api(error)) => {
            events.send("trouble", &json!({ "why": api.explain(error).text() })).await?;
        }
        Err(HandlerError::Closed) => return Err(HandlerError::Closed),
    }
    Ok(events.exchange.finish().await?)
}

/// Sends the head of the response, which also renews the browser's cookie.
async fn start_response(caller: &Caller, exchange: &mut Exchange<'_>) -> HandlerResult {
    let cookie = login::renewed_cookie(caller, exchange);
    let mut headers = STREAM_HEAD.headers.to_vec();
    if let Some(cookie) = &cookie {
        headers.push(("Set-Cookie", cookie.as_str()));
    }

    Ok(exchange.start(ResponseHead { headers: &headers, ..STREAM_HEAD }).await?)
}

impl<'a, 'x> EventStream<'a, 'x> {
    /// Returns a stream that follows nothing yet.
    fn new(
        api: &'a Api,
        caller: &'a Caller,
        exchange: &'a mut Exchange<'x>,
    ) -> EventStream<'a, 'x> {
        let now = Instant::now();
        EventStream {
            api,
            caller,
            backpressure: exchange.backpressure(),
            exchange,
            stream: api.member.watch_stream(),
            hello: None,
            access_changes: api.member.auth().change_count(),
            key_watch: None,
            #[cfg(feature = "gpio")]
            devices: DeviceFeed::default(),
            boards: None,
            may_read_task_failures: false,
            task_failures: None,
            down_singletons: None,
            services: None,
            peer_poll: None,
            refresh_at: now,
            sent_at: now,
        }
    }

    /// Sends the initial state of the selected parts, and then their changes.
    async fn run(&mut self, shown: ShownParts, key_prefix: Option<Bytes>) -> HandlerResult {
        #[cfg(feature = "gpio")]
        if shown.devices {
            let events = build_events(
                self.api,
                self.exchange,
                EVENT_LIST,
                self.devices.start(self.api, self.caller),
            )
            .await?;
            self.send_list(&events).await?;
        }
        if shown.services {
            self.watch_services().await?;
        }
        if let Some(prefix) = key_prefix {
            self.watch_keys(prefix).await?;
        }

        self.follow_changes().await
    }

    /// Sends changes until the client disconnects.
    async fn follow_changes(&mut self) -> HandlerResult {
        loop {
            if self.boards.is_some() && Instant::now() >= self.refresh_at {
                self.refresh_boards().await?;
            }
            self.refresh_access().await?;

            match self.next_wakeup().await {
                UiWakeup::Disconnected => return Ok(()),
                UiWakeup::Keys(message) => {
                    let WatchMessage { watch, revision, .. } = message?;
                    self.keys_changed(watch, revision).await?;
                }
                UiWakeup::Services => self.update_services().await?,
                #[cfg(feature = "gpio")]
                UiWakeup::Devices => self.update_devices().await?,
                UiWakeup::PeersPolled => self.refresh_at = Instant::now(),
                UiWakeup::TimerFired => self.on_timer().await?,
            }
        }
    }

    async fn next_wakeup(&mut self) -> UiWakeup {
        let deadline = self.next_deadline();
        let EventStream { api, exchange, peer_poll, stream, backpressure, services, .. } = self;

        let disconnected = returning(exchange.closed(), UiWakeup::Disconnected);
        let polled = returning(finished(peer_poll), UiWakeup::PeersPolled);
        let key_change = async { UiWakeup::Keys(next_message(stream, backpressure).await) };
        let part_change = async {
            match services {
                Some(feed) => returning(feed.changed(api), UiWakeup::Services).await,
                None => future::pending().await,
            }
        };
        #[cfg(feature = "gpio")]
        let part_change = part_change.or(returning(self.devices.changed(), UiWakeup::Devices));
        let timer = returning(Timer::at(deadline), UiWakeup::TimerFired);

        // If several are ready, the first in this order wins.
        disconnected.or(polled).or(key_change).or(part_change).or(timer).await
    }

    /// Returns when the next keep-alive, restart of the key watch or refresh is due.
    fn next_deadline(&self) -> Instant {
        let mut deadline = self.sent_at + KEEP_ALIVE;
        if let Some(KeyWatch { pause: Some(pause), .. }) = &self.key_watch {
            deadline = deadline.min(pause.until);
        }
        if self.boards.is_some() {
            deadline = deadline.min(self.refresh_at);
        }
        deadline
    }

    /// Restarts the key watch if its pause is over, and sends a keep-alive if one is due.
    async fn on_timer(&mut self) -> HandlerResult {
        let now = Instant::now();
        if let Some(key_watch) = &mut self.key_watch {
            key_watch.resume_if_due(&mut self.stream, now)?;
        }

        if self.sent_at + KEEP_ALIVE <= now {
            self.send("alive", &json!({})).await?;
        }
        Ok(())
    }
}

/// Writing events.
impl EventStream<'_, '_> {
    async fn send(&mut self, name: &str, data: &Value) -> HandlerResult {
        self.send_text(name, &data.to_string()).await
    }

    async fn send_text(&mut self, name: &str, json: &str) -> HandlerResult {
        self.sent_at = Instant::now();
        self.backpressure.wait().await;

        Ok(self.exchange.chunk(encode_event(name, json).as_bytes()).await?)
    }

    /// Sends `hello`, unless the client already has the same.
    async fn send_hello(&mut self) -> HandlerResult {
        let hello = Hello::new(self.api, self.caller).await;
        if self.hello.as_ref() != Some(&hello) {
            self.send_text("hello", &json_text(&hello)).await?;
            self.hello = Some(hello);
        }
        Ok(())
    }

    /// Announces a change to the users or the tokens.
    async fn refresh_access(&mut self) -> HandlerResult {
        let changes = self.api.member.auth().change_count();
        if mem::replace(&mut self.access_changes, changes) == changes {
            return Ok(());
        }

        self.send_hello().await?;
        if self.hello.as_ref().is_some_and(Hello::is_admin) {
            self.send("tokens", &json!({})).await?;
        }
        Ok(())
    }

    async fn send_denied(&mut self, name: &str, error: &ApiError) -> HandlerResult {
        self.send("denied", &json!({ "show": name, "why": error.text() })).await
    }

    async fn send_list(&mut self, events: &SharedList) -> HandlerResult {
        if !events.is_empty() {
            self.sent_at = Instant::now();
            events.send(self.exchange).await?;
        }
        Ok(())
    }
}

/// `json` must not contain line breaks, because it is sent as one `data` line.
fn encode_event(name: &str, json: &str) -> String {
    format!("event: {name}\ndata: {json}\n\n")
}

fn encode_events(events: Vec<(&str, String)>) -> String {
    events.into_iter().map(|(name, json)| encode_event(name, &json)).collect()
}

/// Produces events that may list all devices or services, within the memory for lists.
async fn build_events(
    api: &Api,
    exchange: &Exchange<'_>,
    kind: ListKind,
    events: impl Future<Output = ApiResult<Vec<(&'static str, String)>>>,
) -> ApiResult<Rc<SharedList>> {
    let build = Box::pin(async {
        // A client that has left the queue must not delay the others, or keep its memory for long.
        let events = if exchange.is_abandoned() { Vec::new() } else { events.await? };
        Ok(List::new(STREAM_HEAD, encode_events(events)))
    });
    api.build_list(kind, build).await
}

/// Devices, services and keys, which are watched.
impl EventStream<'_, '_> {
    /// A device's new state does not queue behind lists. It is sent as one chunk, so that the
    /// server's limit on unsent data covers all of it.
    #[cfg(feature = "gpio")]
    async fn update_devices(&mut self) -> HandlerResult {
        Timer::after(BATCH_WINDOW).await;
        self.backpressure.wait().await;

        let events = encode_events(self.devices.drain(self.api));
        if !events.is_empty() {
            self.sent_at = Instant::now();
            self.exchange.chunk(events.as_bytes()).await?;
        }
        Ok(())
    }

    /// Sends all services, and starts watching for later changes.
    async fn watch_services(&mut self) -> HandlerResult {
        let prefixes = match self.api.readable_under(self.caller, SERVICES_PREFIX.as_bytes()).await
        {
            Ok(prefixes) => prefixes,
            Err(error) => return self.send_denied("services", &error).await,
        };

        self.services = Some(ServiceFeed::new(prefixes));
        self.update_services().await
    }

    async fn update_services(&mut self) -> HandlerResult {
        let Some(feed) = &mut self.services else { return Ok(()) };

        let update = async { Ok(feed.update(self.api).await) };
        let events = build_events(self.api, self.exchange, EVENT_LIST, update).await?;
        self.send_list(&events).await
    }

    async fn watch_keys(&mut self, prefix: Bytes) -> HandlerResult {
        let prefixes = match self.api.readable_under(self.caller, &prefix).await {
            Ok(prefixes) => prefixes,
            Err(error) => return self.send_denied("keys", &error).await,
        };

        let mut key_watch =
            KeyWatch { prefixes, watches: Vec::new(), next_id: WatchId(0), pause: None };
        key_watch.start(&mut self.stream, self.api.member.header().revision)?;
        self.key_watch = Some(key_watch);
        Ok(())
    }

    /// Sends a `keys` event and pauses the watch, because one change is enough to make the web UI
    /// reload the keys.
    async fn keys_changed(&mut self, watch: WatchId, revision: Revision) -> HandlerResult {
        let Some(key_watch) = &mut self.key_watch else { return Ok(()) };
        if !key_watch.is_active(watch) {
            return Ok(());
        }

        key_watch.pause(&mut self.stream, revision);
        self.send("keys", &json!({})).await
    }
}

/// The status of the boards, which is polled.
impl EventStream<'_, '_> {
    /// Sends what has changed since the last refresh: the task failures, the singletons, and the
    /// status of the boards. Also starts a poll of the other boards if one is due.
    async fn refresh_boards(&mut self) -> HandlerResult {
        self.refresh_at = Instant::now() + REFRESH_INTERVAL;
        if self.peer_poll.is_none() {
            self.peer_poll = self.api.overview.peers.poll(&self.api.member);
        }

        self.refresh_task_failures().await?;
        self.refresh_singletons().await?;

        let current = boards::snapshot(self.api).await?;
        let outages = Outages::of(self.api, &current);
        if self.services.as_mut().is_some_and(|feed| feed.set_boards(&current, &outages)) {
            self.update_services().await?;
        }

        let Some(feed) = &mut self.boards else { return Ok(()) };
        let update = async { Ok(feed.update(self.api, self.caller, current, outages).await) };
        let events = build_events(self.api, self.exchange, BOARDS_LIST, update).await?;
        self.send_list(&events).await
    }

    async fn refresh_task_failures(&mut self) -> HandlerResult {
        if !self.may_read_task_failures {
            return Ok(());
        }

        let current = stored::task_failures(self.api).await?;
        if self.task_failures.as_ref() != Some(&current) {
            self.send_text("troubles", &json_text(&current)).await?;
            self.task_failures = Some(current);
        }
        Ok(())
    }

    async fn refresh_singletons(&mut self) -> HandlerResult {
        let Some(previous) = &self.down_singletons else { return Ok(()) };
        // Clients can write more keys than this board reads at once. That must not end the stream.
        let Ok(states) = singletons::read(self.api).await else { return Ok(()) };

        let current = down_singletons(&states);
        if current != *previous {
            self.send("singletons", &json!(current)).await?;
            self.down_singletons = Some(current);
        }
        Ok(())
    }
}

/// The key prefix that the web UI displays. Its watch is canceled at the first change and restarted
/// after a pause.
struct KeyWatch {
    /// The parts of the prefix that the client may read.
    prefixes: Vec<Bytes>,
    /// One watch for each part, or none during the pause.
    watches: Vec<WatchId>,
    /// Each restart uses new IDs, so that late messages from the canceled watches are ignored.
    next_id: WatchId,
    /// Set while the watch is canceled.
    pause: Option<WatchPause>,
}

struct WatchPause {
    until: Instant,
    /// The restarted watch reports the changes after this revision.
    resume_after: Revision,
}

impl KeyWatch {
    fn is_active(&self, watch: WatchId) -> bool {
        self.watches.contains(&watch)
    }

    fn start(&mut self, stream: &mut WatchStream, after: Revision) -> Result<(), Error> {
        for prefix in &self.prefixes {
            stream.create(self.next_id, changes_after(KeyRange::prefix(prefix), after))?;
            self.watches.push(self.next_id);
            self.next_id.0 += 1;
        }
        Ok(())
    }

    fn pause(&mut self, stream: &mut WatchStream, resume_after: Revision) {
        for watch in self.watches.drain(..) {
            stream.cancel(watch);
        }
        let until = Instant::now() + KEYS_EVENT_INTERVAL;
        self.pause = Some(WatchPause { until, resume_after });
    }

    fn resume_if_due(&mut self, stream: &mut WatchStream, now: Instant) -> Result<(), Error> {
        let Some(pause) = self.pause.take_if(|pause| pause.until <= now) else { return Ok(()) };
        self.start(stream, pause.resume_after)
    }
}
