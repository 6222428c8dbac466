//! The server-sent event stream of one open web UI: the current state, and then every change.
//!
//! ```text
//!   event: hello      {"board":"kitchen","token":"9f86.."}
//!   event: boards     {"cluster":{..},"ids":["8e9e..",..],"changed":[{"id":"8e9e..",..}]}
//!   event: devices    {"all":true,"items":[..]}          all devices, or only changes if `all` is not set;
//!                                                        with `more`, the list continues in the next event
//!   event: services   like `devices`
//!   event: offline    [{"service":"web","board":"hall",..}]   services of offline boards, whose keys may have expired
//!   event: troubles   [{"host":"hall","why":".."}]       failing rendered files and mirrors; sent with `boards`
//!   event: denied     {"show":"devices","why":".."}
//!   event: keys       {}                                 a key under the prefix has changed, so the UI reloads them
//!   event: trouble    {"why":".."}                       the error that ends the stream
//!   event: alive      {}                                 a keep-alive while nothing else happens
//! ```
//!
//! A tab can stay open across an upgrade, so the event names must not change.
//!
//! Changes are batched briefly, so that the cost of an open web UI does not depend on how much
//! other clients write.
//!
//! The parameter `show` selects boards, devices and services. The parameter `keys` is the prefix
//! that the key browser displays, in hexadecimal. `hello` carries the CSRF token and the client's
//! limits. An error ends the stream.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::{Duration, Instant};

use async_io::Timer;
use futures_lite::future;
use serde_json::{Value, json};
use solder_base::signal::{Job, finished, returning};
use solder_base::types::{Bytes, Error, KeyRange, RangeRequest, Revision};
use solder_control::device::ChangeSet;
use solder_core::store::RevRecord;
use solder_edge::services::SERVICES_PREFIX;
use solder_node::member::{WatchId, WatchMessage, WatchStream, changes_after, into_events};

use super::overview::boards::{self, ClusterStatus};
use super::overview::{self, services};
use super::{
    Api, ApiError, Caller, Exchange, HandlerError, HandlerResult, NO_SNIFF, NO_STORE, Need,
    ResponseHead, authorize_prefix, bad_request, decode_hex_key, login, query, status,
};
use crate::api::calls::next_message;
use crate::api::codec::UNBUFFERED;
use crate::api::devices::DeviceFeed;
use crate::http::Backpressure;

/// How often the status of the boards is refreshed.
const REFRESH_INTERVAL: Duration = Duration::from_secs(2);

/// The keep-alive interval. After three intervals without an event, the web UI shows that it is
/// disconnected.
const KEEP_ALIVE: Duration = Duration::from_secs(5);

/// Changes that follow each other within this time are sent together.
const BATCH_WINDOW: Duration = Duration::from_millis(100);

/// The minimum time between two `keys` events, each of which makes the web UI reload the displayed
/// keys.
const KEYS_EVENT_INTERVAL: Duration = Duration::from_secs(1);

/// The maximum number of watch messages in one event. The watch hub limits the size of each
/// message.
const MESSAGES_MAX: usize = 16;

/// The watch on the services. All higher IDs belong to the `KeyWatch`.
const SERVICES_WATCH: WatchId = WatchId(0);

/// The key prefix that the web UI displays. Its watch is canceled at the first change and restarted
/// after a pause.
struct KeyWatch {
    prefix: Bytes,
    /// Each restart uses a new ID, so that late messages from the canceled watch are ignored.
    watch: WatchId,
    /// When to restart the watch, and after which revision.
    restart: Option<(Instant, Revision)>,
}

/// The state of one event stream.
struct EventStream<'a, 'x> {
    api: &'a Api,
    exchange: &'a mut Exchange<'x>,
    stream: WatchStream,
    backpressure: Backpressure,
    key_watch: Option<KeyWatch>,
    devices: DeviceFeed,
    /// The board status that was last sent. `None` if the web UI does not show boards.
    boards: Option<Rc<ClusterStatus>>,
    /// The task failures that were last sent. `None` if the client may not read them.
    task_failures: Option<Value>,
    /// The prefix of the services that the web UI shows.
    services: Option<Bytes>,
    /// The running poll of the other boards' status, if this stream has started it.
    peer_poll: Option<Job<()>>,
    refresh_at: Instant,
    sent_at: Instant,
}

enum UiWakeup {
    Disconnected,
    Devices(ChangeSet),
    Watch(Result<WatchMessage, Error>),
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
    let shown: Vec<&str> = query
        .first("show")
        .unwrap_or_default()
        .split(',')
        .filter(|name| !name.is_empty())
        .collect();
    if let Some(name) = shown.iter().find(|name| !["boards", "devices", "services"].contains(name))
    {
        return Err(
            bad_request(format!("cannot show {name:?}. Use boards, devices or services")).into()
        );
    }
    api.require(caller, Need::Authenticated).await?;
    api.member.wait_replayed().await;
    let prefix = query.first("keys").map(decode_hex_key).transpose()?;
    let cookie = login::renewed_cookie(caller, exchange);
    let mut headers = vec![NO_STORE, UNBUFFERED, NO_SNIFF];
    headers.extend(cookie.as_deref().map(|cookie| ("Set-Cookie", cookie)));
    let head =
        ResponseHead { status: status::OK, content_type: "text/event-stream", headers: &headers };
    exchange.start(head).await?;
    let now = Instant::now();
    let mut sse = EventStream {
        api,
        backpressure: exchange.backpressure(),
        exchange,
        stream: api.member.watch_stream(),
        key_watch: None,
        devices: DeviceFeed::default(),
        boards: shown.contains(&"boards").then(Rc::default),
        task_failures: overview::may_read_task_failures(api, caller).await.then_some(Value::Null),
        services: None,
        peer_poll: None,
        refresh_at: now,
        sent_at: now,
    };
    sse.send_hello(caller).await?;
    let result = async {
        if shown.contains(&"devices") {
            let events = sse.devices.start(api, caller).await?;
            sse.send_all(events).await?;
        }
        if shown.contains(&"services") {
            sse.watch_services(caller).await?;
        }
        if let Some(prefix) = prefix {
            sse.watch_keys(prefix, caller).await?;
        }
        sse.run().await
    };
    match result.await {
        // The web UI reconnects, and gets the error again if it persists.
        Err(HandlerError::Api(error)) => {
            sse.send("trouble", &json!({ "why": api.explain(error).text() })).await?;
            Ok(sse.exchange.finish().await?)
        }
        ended => ended,
    }
}

impl EventStream<'_, '_> {
    async fn send(&mut self, name: &str, data: &Value) -> HandlerResult {
        self.send_text(name, &data.to_string()).await
    }

    /// `json` must not contain line breaks, because it is sent as one `data` line.
    async fn send_text(&mut self, name: &str, json: &str) -> HandlerResult {
        self.sent_at = Instant::now();
        self.backpressure.wait().await;
        Ok(self.exchange.chunk(format!("event: {name}\ndata: {json}\n\n").as_bytes()).await?)
    }

    async fn send_hello(&mut self, caller: &Caller) -> HandlerResult {
        let limits = match caller {
            Caller::Trusted | Caller::Unauthenticated(_) => json!({}),
            Caller::User(user) => json!({ "access": user.login.user }),
            Caller::Access(grant) => json!({
                "access": grant.credential.token_name(),
                "readOnly": grant.rights.read_only,
                "prefix": String::from_utf8_lossy(&grant.rights.prefix),
            }),
        };
        let hello = json!({ "board": self.api.member.name(), "token": self.api.web_ui.csrf_token, "limits": limits });
        self.send("hello", &hello).await
    }

    async fn send_denied(&mut self, name: &str, error: &ApiError) -> HandlerResult {
        self.send("denied", &json!({ "show": name, "why": error.text() })).await
    }

    async fn send_all(&mut self, events: Vec<(&str, String)>) -> HandlerResult {
        for (name, json) in events {
            self.send_text(name, &json).await?;
        }
        Ok(())
    }

    /// Sends all services, and starts watching for later changes.
    async fn watch_services(&mut self, caller: &Caller) -> HandlerResult {
        let range =
            match authorize_prefix(self.api, caller, SERVICES_PREFIX.as_bytes().into()).await {
                Ok(prefix) => KeyRange::prefix(&prefix),
                Err(error) => return self.send_denied("services", &error).await,
            };
        self.services = Some(range.key.clone());
        let request = RangeRequest { range: range.clone(), ..RangeRequest::default() };
        let serializable = true;
        let mut reader = self.api.member.range(request, serializable).await?;
        self.stream.create(SERVICES_WATCH, changes_after(range, reader.revision()))?;
        let mut is_first = true;
        loop {
            let slice = reader.next().await?;
            let items: Vec<Value> =
                slice.rows.iter().filter_map(|row| services::record_json(&row)).collect();
            let is_last = slice.end.is_some();
            self.send("services", &json!({ "all": is_first, "more": !is_last, "items": items }))
                .await?;
            if is_last {
                return Ok(());
            }
            is_first = false;
        }
    }

    async fn watch_keys(&mut self, prefix: Bytes, caller: &Caller) -> HandlerResult {
        let prefix = match authorize_prefix(self.api, caller, prefix).await {
            Ok(prefix) => prefix,
            Err(error) => return self.send_denied("keys", &error).await,
        };
        let range = KeyRange::prefix(&prefix);
        let watch = WatchId(SERVICES_WATCH.0 + 1);
        self.stream.create(watch, changes_after(range, self.api.member.header().revision))?;
        self.key_watch = Some(KeyWatch { prefix, watch, restart: None });
        Ok(())
    }

    async fn run(&mut self) -> HandlerResult {
        loop {
            if self.boards.is_some() && Instant::now() >= self.refresh_at {
                self.refresh_boards().await?;
            }
            match self.next().await {
                UiWakeup::Disconnected => return Ok(self.exchange.finish().await?),
                UiWakeup::Watch(message) => {
                    if !self.send_changes(message?).await? {
                        return Ok(self.exchange.finish().await?);
                    }
                }
                UiWakeup::Devices(changed) => {
                    Timer::after(BATCH_WINDOW).await;
                    self.send_all(self.devices.drain(self.api, changed)).await?;
                }
                UiWakeup::PeersPolled => self.refresh_at = Instant::now(),
                UiWakeup::TimerFired => self.on_timer().await?,
            }
        }
    }

    async fn next(&mut self) -> UiWakeup {
        let restart =
            self.key_watch.as_ref().and_then(|key_watch| key_watch.restart).map(|(at, _)| at);
        let refresh = self.boards.as_ref().map(|_| self.refresh_at);
        let due = [Some(self.sent_at + KEEP_ALIVE), restart, refresh].into_iter().flatten().min();
        let EventStream { exchange, peer_poll, stream, backpressure, devices, .. } = self;
        let timer = returning(Timer::at(due.unwrap_or_else(Instant::now)), UiWakeup::TimerFired);
        let disconnected = returning(exchange.closed(), UiWakeup::Disconnected);
        let polled = returning(finished(peer_poll), UiWakeup::PeersPolled);
        let change = async { UiWakeup::Watch(next_message(stream, backpressure).await) };
        let change = future::or(change, async { UiWakeup::Devices(devices.changed().await) });
        future::or(future::or(disconnected, polled), future::or(change, timer)).await
    }

    /// Sends what has changed since the last refresh: the task failures, the services of offline
    /// boards, and the status of the boards. Also starts a poll of the other boards if one is due.
    async fn refresh_boards(&mut self) -> HandlerResult {
        self.refresh_at = Instant::now() + REFRESH_INTERVAL;
        if self.peer_poll.is_none() {
            self.peer_poll = self.api.overview.peers.poll(&self.api.member);
        }
        if self.task_failures.is_some() {
            let failures = overview::task_failures(self.api).await?;
            if self.task_failures.replace(failures.clone()).as_ref() != Some(&failures) {
                self.send("troubles", &failures).await?;
            }
        }
        let current = boards::cluster_status(self.api).await?;
        let previous = self.boards.replace(current.clone()).unwrap_or_default();
        if previous == current {
            return Ok(());
        }
        if let Some(prefix) = self.services.as_ref().filter(|_| previous.offline != current.offline)
        {
            let registered = self.api.catalogue.registered(prefix).await?;
            let offline =
                registered.into_iter().filter(|entry| current.offline.contains(&entry.board));
            let items = offline.map(|entry| {
                services::instance(&entry.service, &entry.board, Some(entry.instance))
            });
            self.send("offline", &items.collect()).await?;
        }
        let changed =
            current.boards.iter().filter(|(id, board)| previous.boards.get(*id) != Some(board));
        let changed: Vec<&str> = changed.map(|(_, board)| &**board).collect();
        let (cluster, ids) = (&current.cluster, json!(current.boards.keys().collect::<Vec<_>>()));
        let event =
            format!(r#"{{"cluster":{cluster},"ids":{ids},"changed":[{}]}}"#, changed.join(","));
        self.send_text("boards", &event).await
    }

    /// Sends a change, batched with the changes that follow shortly. Returns false if the history
    /// was compacted, in which case the web UI has to reconnect.
    async fn send_changes(&mut self, first: WatchMessage) -> HandlerResult<bool> {
        let mut items: BTreeMap<Bytes, Value> = BTreeMap::new();
        let (mut message, mut count) = (Some(first), 0);
        // Only changes to services wait for a batch. `keys_changed` limits the rate of `keys`
        // events.
        if message.as_ref().is_some_and(|first| first.watch <= SERVICES_WATCH) {
            Timer::after(BATCH_WINDOW).await;
        }
        while let Some(WatchMessage { watch, revision, payload }) = message {
            if watch > SERVICES_WATCH {
                self.keys_changed(watch, revision).await?;
            } else {
                let Some(events) = into_events(payload) else { return Ok(false) };
                let item = |record: &RevRecord| {
                    Some((record.key.clone(), services::record_json(&record.as_record())?))
                };
                items.extend(events.iter().filter_map(|event| item(&event.record)));
            }
            count += 1;
            message = if count < MESSAGES_MAX { self.stream.take() } else { None };
        }
        if !items.is_empty() {
            self.send("services", &json!({ "items": items.into_values().collect::<Vec<_>>() }))
                .await?;
        }
        Ok(true)
    }

    /// Sends a `keys` event and pauses the watch, because one change is enough to make the web UI
    /// reload the keys.
    async fn keys_changed(&mut self, watch: WatchId, revision: Revision) -> HandlerResult {
        let is_active =
            |current: &&mut KeyWatch| current.watch == watch && current.restart.is_none();
        let Some(key_watch) = self.key_watch.as_mut().filter(is_active) else { return Ok(()) };
        self.stream.cancel(watch);
        key_watch.restart = Some((Instant::now() + KEYS_EVENT_INTERVAL, revision));
        self.send("keys", &json!({})).await
    }

    /// Restarts the key watch if its pause is over, and sends a keep-alive if one is due.
    async fn on_timer(&mut self) -> HandlerResult {
        let now = Instant::now();
        if let Some(key_watch) = &mut self.key_watch
            && let Some((_, revision)) = key_watch.restart.take_if(|(at, _)| *at <= now)
        {
            key_watch.watch = WatchId(key_watch.watch.0 + 1);
            self.stream.create(
                key_watch.watch,
                changes_after(KeyRange::prefix(&key_watch.prefix), revision),
            )?;
        }
        if self.sent_at + KEEP_ALIVE <= now { self.send("alive", &json!({})).await } else { Ok(()) }
    }
}
