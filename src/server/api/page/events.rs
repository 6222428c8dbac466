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
//!   event: alive      {}                                 a keep-alive while nothing else happens
//! ```
//!
//! Changes are batched briefly, so that the cost of an open web UI does not depend on how much other clients write.

use std::{
    collections::BTreeMap,
    rc::Rc,
    time::{Duration, Instant},
};

use async_io::Timer;
use futures_lite::future;
use serde_json::{Value, json};
use solder_base::{
    signal::{Job, finished, returning},
    types::{Bytes, Error, KeyRange, RangeRequest, Revision},
};
use solder_control::device::Changed;
use solder_core::store::RevRecord;
use solder_edge::services::SERVICES;
use solder_node::member::{WatchId, WatchMessage, WatchStream, changes_after, changes_in};

use super::{
    Api, Caller, Exchange, Fault, HandlerResult, Head, NO_SNIFF, NO_STORE, Need, Refusal, authorize_prefix,
    bytes_of,
    overview::{
        self,
        boards::{self, Seen},
        live,
    },
    query, status, wrong,
};
use crate::{
    api::{calls::next_message, devices::Feed, forms::UNBUFFERED},
    http::Room,
};

/// How often the status of the boards is refreshed.
const LOOK_EVERY: Duration = Duration::from_secs(2);

/// The keep-alive interval. After three intervals without an event, the web UI shows that it is disconnected.
const ALIVE_EVERY: Duration = Duration::from_secs(5);

/// Changes that follow each other within this time are sent together.
const COLLECTED_FOR: Duration = Duration::from_millis(100);

/// The minimum time between two `keys` events, each of which makes the web UI reload the displayed keys.
const KEYS_REST: Duration = Duration::from_secs(1);

/// The maximum number of watch messages in one event. The watch hub limits the size of each message.
const MESSAGES_MAX: usize = 16;

const SERVICES_WATCH: WatchId = WatchId(0);

/// The key prefix that the web UI displays. Its watch is canceled at the first change and restarted after a pause.
struct View {
    prefix: Bytes,
    watch: WatchId,
    /// When to restart the watch, and after which revision.
    again: Option<(Instant, Revision)>,
}

/// The state of one event stream.
struct Live<'a, 'x> {
    api: &'a Api,
    exchange: &'a mut Exchange<'x>,
    stream: WatchStream,
    room: Room,
    view: Option<View>,
    devices: Feed,
    /// The board status that was last sent. `None` if the web UI does not show boards.
    boards: Option<Rc<Seen>>,
    /// The task failures that were last sent. `None` if the client may not read them.
    troubles: Option<Value>,
    /// The prefix of the services that the web UI shows.
    services: Option<Bytes>,
    asking: Option<Job<()>>,
    look_at: Instant,
    told_at: Instant,
}

enum Happened {
    Gone,
    Devices(Changed),
    News(Result<WatchMessage, Error>),
    Asked,
    Late,
}

pub(super) async fn stream(api: &Api, caller: &Caller, exchange: &mut Exchange<'_>) -> HandlerResult {
    let query = query::strict(exchange.query(), &["show", "keys"])?;
    let shown: Vec<&str> =
        query.first("show").unwrap_or_default().split(',').filter(|name| !name.is_empty()).collect();
    if let Some(name) = shown.iter().find(|name| !["boards", "devices", "services"].contains(name)) {
        return Err(wrong(format!("show: {name:?} is none of boards, devices, services")).into());
    }
    api.require(caller, Need::Known).await?;
    api.member.replayed().await;
    let prefix = query.first("keys").map(bytes_of).transpose()?;
    let headers = &[NO_STORE, UNBUFFERED, NO_SNIFF];
    exchange.start(Head { status: status::OK, content_type: "text/event-stream", headers }).await?;
    let now = Instant::now();
    let mut live = Live {
        api,
        room: exchange.room(),
        exchange,
        stream: api.member.watch_stream(),
        view: None,
        devices: Feed::default(),
        boards: shown.contains(&"boards").then(Rc::default),
        troubles: overview::may_see_troubles(api, caller).await.then_some(Value::Null),
        services: None,
        asking: None,
        look_at: now,
        told_at: now,
    };
    live.hello(caller).await?;
    let result = async {
        if shown.contains(&"devices") {
            let events = live.devices.start(api, caller).await?;
            live.send_all(events).await?;
        }
        if shown.contains(&"services") {
            live.begin_services(caller).await?;
        }
        if let Some(prefix) = prefix {
            live.look_at_keys(prefix, caller).await?;
        }
        live.run().await
    };
    match result.await {
        // The web UI reconnects, and gets the error again if it persists.
        Err(Fault::Refused(refusal)) => {
            live.send("trouble", &json!({ "why": api.explain(refusal).text() })).await?;
            Ok(live.exchange.finish().await?)
        }
        ended => ended,
    }
}

impl Live<'_, '_> {
    async fn send(&mut self, name: &str, data: &Value) -> HandlerResult {
        self.send_text(name, &data.to_string()).await
    }

    /// `json` must not contain line breaks, because it is sent as one `data` line.
    async fn send_text(&mut self, name: &str, json: &str) -> HandlerResult {
        self.told_at = Instant::now();
        self.room.wait().await;
        Ok(self.exchange.chunk(format!("event: {name}\ndata: {json}\n\n").as_bytes()).await?)
    }

    async fn hello(&mut self, caller: &Caller) -> HandlerResult {
        let limits = match caller {
            Caller::Open | Caller::Stranger(_) => json!({}),
            Caller::User(user) => json!({ "access": user.login.user }),
            Caller::Access(granted) => json!({
                "access": granted.credential.access(),
                "readOnly": granted.rights.read_only,
                "prefix": String::from_utf8_lossy(&granted.rights.prefix),
            }),
        };
        let hello =
            json!({ "board": self.api.member.name(), "token": self.api.page.token, "limits": limits });
        self.send("hello", &hello).await
    }

    async fn deny(&mut self, name: &str, refusal: &Refusal) -> HandlerResult {
        self.send("denied", &json!({ "show": name, "why": refusal.text() })).await
    }

    async fn send_all(&mut self, events: Vec<(&str, String)>) -> HandlerResult {
        for (name, json) in events {
            self.send_text(name, &json).await?;
        }
        Ok(())
    }

    /// Sends all services, and starts watching for later changes.
    async fn begin_services(&mut self, caller: &Caller) -> HandlerResult {
        let range = match authorize_prefix(self.api, caller, SERVICES.as_bytes().into()).await {
            Ok(prefix) => KeyRange::prefix(&prefix),
            Err(refusal) => return self.deny("services", &refusal).await,
        };
        self.services = Some(range.key.clone());
        let request = RangeRequest { range: range.clone(), ..RangeRequest::default() };
        let mut reader = self.api.member.range(request, true).await?;
        self.stream.create(SERVICES_WATCH, changes_after(range, reader.revision()))?;
        let mut is_first = true;
        loop {
            let slice = reader.next().await?;
            let items: Vec<Value> = slice.rows.iter().filter_map(|row| live::record_json(&row)).collect();
            let is_last = slice.end.is_some();
            self.send("services", &json!({ "all": is_first, "more": !is_last, "items": items })).await?;
            if is_last {
                return Ok(());
            }
            is_first = false;
        }
    }

    async fn look_at_keys(&mut self, prefix: Bytes, caller: &Caller) -> HandlerResult {
        let prefix = match authorize_prefix(self.api, caller, prefix).await {
            Ok(prefix) => prefix,
            Err(refusal) => return self.deny("keys", &refusal).await,
        };
        let range = KeyRange::prefix(&prefix);
        let watch = WatchId(SERVICES_WATCH.0 + 1);
        self.stream.create(watch, changes_after(range, self.api.member.header().revision))?;
        self.view = Some(View { prefix, watch, again: None });
        Ok(())
    }

    async fn run(&mut self) -> HandlerResult {
        loop {
            if self.boards.is_some() && Instant::now() >= self.look_at {
                self.look().await?;
            }
            match self.next().await {
                Happened::Gone => return Ok(self.exchange.finish().await?),
                Happened::News(message) => {
                    if !self.tell(message?).await? {
                        return Ok(self.exchange.finish().await?);
                    }
                }
                Happened::Devices(changed) => {
                    Timer::after(COLLECTED_FOR).await;
                    self.send_all(self.devices.drain(self.api, changed)).await?;
                }
                Happened::Asked => self.look_at = Instant::now(),
                Happened::Late => self.go_on().await?,
            }
        }
    }

    async fn next(&mut self) -> Happened {
        let again = self.view.as_ref().and_then(|view| view.again).map(|(at, _)| at);
        let look = self.boards.as_ref().map(|_| self.look_at);
        let due = [Some(self.told_at + ALIVE_EVERY), again, look].into_iter().flatten().min();
        let Live { exchange, asking, stream, room, devices, .. } = self;
        let late = returning(Timer::at(due.unwrap_or_else(Instant::now)), Happened::Late);
        let gone = returning(exchange.closed(), Happened::Gone);
        let asked = returning(finished(asking), Happened::Asked);
        let news = async { Happened::News(next_message(stream, room).await) };
        let news = future::or(news, async { Happened::Devices(devices.changed().await) });
        future::or(future::or(gone, asked), future::or(news, late)).await
    }

    /// Refreshes the status of all boards, and sends what has changed.
    async fn look(&mut self) -> HandlerResult {
        self.look_at = Instant::now() + LOOK_EVERY;
        if self.asking.is_none() {
            self.asking = self.api.overview.ask_others(self.api);
        }
        if self.troubles.is_some() {
            let troubles = overview::troubles(self.api).await?;
            if self.troubles.replace(troubles.clone()).as_ref() != Some(&troubles) {
                self.send("troubles", &troubles).await?;
            }
        }
        let seen = boards::cluster_status(self.api).await?;
        let known = self.boards.replace(seen.clone()).unwrap_or_default();
        if known == seen {
            return Ok(());
        }
        if let Some(prefix) = self.services.as_ref().filter(|_| known.offline != seen.offline) {
            let registered = self.api.catalogue.registered(prefix).await?;
            let offline = registered.into_iter().filter(|(_, board, _)| seen.offline.contains(board));
            let items =
                offline.map(|(service, board, instance)| live::instance(&service, &board, Some(instance)));
            self.send("offline", &items.collect()).await?;
        }
        let changed = seen.boards.iter().filter(|(id, board)| known.boards.get(*id) != Some(board));
        let changed: Vec<&str> = changed.map(|(_, board)| &**board).collect();
        let (cluster, ids) = (&seen.cluster, json!(seen.boards.keys().collect::<Vec<_>>()));
        let event = format!(r#"{{"cluster":{cluster},"ids":{ids},"changed":[{}]}}"#, changed.join(","));
        self.send_text("boards", &event).await
    }

    /// Sends a change, batched with the changes that follow shortly. Returns false if the history was compacted, in
    /// which case the web UI has to reconnect.
    async fn tell(&mut self, first: WatchMessage) -> HandlerResult<bool> {
        let mut items: BTreeMap<Bytes, Value> = BTreeMap::new();
        let (mut message, mut count) = (Some(first), 0);
        if message.as_ref().is_some_and(|first| first.watch <= SERVICES_WATCH) {
            Timer::after(COLLECTED_FOR).await;
        }
        while let Some(WatchMessage { watch, revision, what }) = message {
            if watch > SERVICES_WATCH {
                self.keys_changed(watch, revision).await?;
            } else {
                let Some(events) = changes_in(what) else { return Ok(false) };
                let item =
                    |record: &RevRecord| Some((record.key.clone(), live::record_json(&record.as_record())?));
                items.extend(events.iter().filter_map(|event| item(&event.record)));
            }
            count += 1;
            message = if count < MESSAGES_MAX { self.stream.take() } else { None };
        }
        if !items.is_empty() {
            self.send("services", &json!({ "items": items.into_values().collect::<Vec<_>>() })).await?;
        }
        Ok(true)
    }

    /// Sends a `keys` event and pauses the watch, because one change is enough to make the web UI reload the keys.
    async fn keys_changed(&mut self, watch: WatchId, revision: Revision) -> HandlerResult {
        let Some(view) = self.view.as_mut().filter(|view| view.watch == watch && view.again.is_none()) else {
            return Ok(());
        };
        self.stream.cancel(watch);
        view.again = Some((Instant::now() + KEYS_REST, revision));
        self.send("keys", &json!({})).await
    }

    async fn go_on(&mut self) -> HandlerResult {
        let now = Instant::now();
        if let Some(view) = &mut self.view
            && let Some((_, revision)) = view.again.take_if(|(at, _)| *at <= now)
        {
            view.watch = WatchId(view.watch.0 + 1);
            self.stream.create(view.watch, changes_after(KeyRange::prefix(&view.prefix), revision))?;
        }
        if self.told_at + ALIVE_EVERY <= now { self.send("alive", &json!({})).await } else { Ok(()) }
    }
}
