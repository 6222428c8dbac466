//! Turns the service catalog into the events of one open web UI.
//!
//! The catalog only signals that something has changed. So the feed remembers the entries that it
//! has sent, and sends the differences. It shares those entries with the catalog, so it can skip the
//! unchanged ones by their address. It checks the client's permission only for the others.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::{Duration, Instant};

use async_io::Timer;
use futures_lite::future::yield_now;
use serde::Serialize;
use serde_json::json;
use solder_api::codec::text::json_text;
use solder_api::overview::boards::BoardsSnapshot;
use solder_base::types::Bytes;
use solder_service_runtime::{Entry, Listing, Query, dns};
use solder_services::api::catalog;
use solder_services::api::status::InstanceStatus;

use super::board_feed::Outages;
use super::{Api, ApiError};

/// The minimum time between two updates, each of which compares all instances.
const UPDATE_INTERVAL: Duration = Duration::from_millis(250);

/// The delay after a failure to read the catalog.
const RETRY_DELAY: Duration = Duration::from_secs(10);

/// Keeps a typical event below the connection's buffer size.
const EVENT_ITEMS_MAX: usize = 100;

/// Encoding all instances without yielding would delay device commands.
const ITEMS_PER_POLL: usize = 25;

pub(super) struct ServiceFeed {
    /// The keys that the client may read.
    prefixes: Vec<Bytes>,
    /// The web UI shows those of these entries that the client may read. `None` at first, and after
    /// a failure.
    sent: Option<Listing>,
    /// The boards from which the states in `sent` follow.
    boards: Rc<BoardsSnapshot>,
    outages: Outages,
    next_update: Instant,
}

/// An instance in a `services` event.
#[derive(Serialize)]
struct InstanceItem<'a> {
    #[serde(flatten)]
    status: &'a InstanceStatus,
    state: &'static str,
    names: Vec<String>,
    meta: &'a BTreeMap<String, String>,
}

impl ServiceFeed {
    pub(super) fn new(prefixes: Vec<Bytes>) -> ServiceFeed {
        ServiceFeed {
            prefixes,
            sent: None,
            boards: Rc::default(),
            outages: Outages::default(),
            next_update: Instant::now(),
        }
    }

    /// Returns whether `update` must be called, because any instance may have another state.
    pub(super) fn set_boards(&mut self, boards: &Rc<BoardsSnapshot>, outages: &Outages) -> bool {
        self.boards = boards.clone();
        if self.outages == *outages {
            // `changed` probes too, but frequent other events cancel its probes.
            return outages.is_cut_off;
        }

        self.outages = outages.clone();
        self.sent = None;
        true
    }

    /// Waits until `update` should be called. Cancel-safe.
    pub(super) async fn changed(&self, api: &Api) {
        Timer::at(self.next_update).await;
        if let Some(sent) = &self.sent {
            catalog(api).changed(None, sent.index).await;
        }
    }

    /// Returns the names and data of the events that bring the web UI up to date.
    pub(super) async fn update(&mut self, api: &Api) -> Vec<(&'static str, String)> {
        let previous = self.sent.take();
        let current = match catalog(api).list(&Query::default()).await {
            Ok(current) => current,
            Err(error) => {
                // The stream continues, because users must still be able to switch devices.
                self.next_update = Instant::now() + RETRY_DELAY;
                let failure = json!({ "show": "services", "why": ApiError::from(error).text() });
                return vec![("denied", failure.to_string())];
            }
        };

        let encode = |entry: &Entry| self.encode(api, entry);
        let shown = previous.as_ref().map_or(&[][..], |previous| &previous.entries);
        let items = differences(shown, &current.entries, &self.prefixes, &encode).await;
        let events =
            if previous.is_some() { change_events(&items) } else { initial_events(&items) };

        self.sent = Some(current);
        self.next_update = Instant::now() + UPDATE_INTERVAL;
        events.into_iter().map(|data| ("services", data)).collect()
    }

    fn encode(&self, api: &Api, entry: &Entry) -> String {
        let status = InstanceStatus::probed(entry, catalog(api));
        json_text(&InstanceItem {
            status: &status,
            state: status.state(&self.boards.boards).name(),
            names: dns::names_of(entry),
            meta: &entry.instance.meta,
        })
    }
}

/// Returns the JSON of each instance under `prefixes` that was added, changed or removed.
async fn differences(
    mut previous: &[Rc<Entry>],
    mut current: &[Rc<Entry>],
    prefixes: &[Bytes],
    encode: &dyn Fn(&Entry) -> String,
) -> Vec<String> {
    // The catalog keeps its unchanged entries, in the same order.
    while let ([old, other_old @ ..], [new, other_new @ ..]) = (previous, current)
        && Rc::ptr_eq(old, new)
    {
        (previous, current) = (other_old, other_new);
    }
    while let ([other_old @ .., old], [other_new @ .., new]) = (previous, current)
        && Rc::ptr_eq(old, new)
    {
        (previous, current) = (other_old, other_new);
    }

    let mut unmatched = BTreeMap::new();
    for entry in previous {
        unmatched.insert((&entry.id, &entry.board), entry);
    }

    let mut items = Vec::new();
    for entry in current {
        let before = unmatched.remove(&(&entry.id, &entry.board));
        let has_changed = before
            .is_none_or(|before| !Rc::ptr_eq(before, entry) && before.instance != entry.instance);
        if has_changed && entry.is_under(prefixes) {
            items.push(encode(entry));
            if items.len().is_multiple_of(ITEMS_PER_POLL) {
                yield_now().await;
            }
        }
    }

    let removed = unmatched.values().filter(|entry| entry.is_under(prefixes));
    items.extend(removed.map(|entry| json_text(&InstanceStatus::removed(entry))));
    items
}

/// Encodes the whole list. Even an empty list needs an event, which clears the web UI's list.
fn initial_events(items: &[String]) -> Vec<String> {
    let mut chunks = items.chunks(EVENT_ITEMS_MAX);
    let mut events = Vec::new();
    loop {
        let chunk = chunks.next().unwrap_or_default().join(",");
        let is_first = events.is_empty();
        let has_more = chunks.len() > 0;
        events.push(format!(r#"{{"all":{is_first},"more":{has_more},"items":[{chunk}]}}"#));

        if !has_more {
            return events;
        }
    }
}

fn change_events(items: &[String]) -> Vec<String> {
    let encode = |chunk: &[String]| format!(r#"{{"items":[{}]}}"#, chunk.join(","));
    items.chunks(EVENT_ITEMS_MAX).map(encode).collect()
}
