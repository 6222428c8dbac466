//! Creates watches and reads their events.
//!
//! The watch tests use these helpers on a member in their own process. A stream carries any number
//! of watches, and each of its messages belongs to one watch. A large revision arrives in several
//! messages, of which all but the last are fragments.

use std::time::Duration;

use futures_lite::future;
use solder_base::types::{KeyRange, KeyRev, Revision};
use solder_engine::{WatchMessage, WatchUpdate};
use solder_event_loop::WatchStream;
use solder_member::Member;
use solder_mvcc::watch::{WatchId, WatchRequest};
use test_support::runtime::within;

pub(crate) const MESSAGE_TIMEOUT: Duration = Duration::from_secs(20);

/// The ID of the watch that [`start_watch`] creates.
pub(crate) const WATCH_ID: WatchId = WatchId(7);

/// A watch event, with its key and value as text.
#[derive(Debug, PartialEq)]
pub(crate) struct Event {
    pub(crate) rev: KeyRev,
    pub(crate) key: String,
    /// `None` for a deletion.
    pub(crate) value: Option<String>,
}

impl Event {
    /// Returns the event of a put that is the only change in its revision.
    pub(crate) fn put(revision: i64, key: &str, value: &str) -> Event {
        // The 0 is the position of the change within its revision.
        Event { rev: KeyRev::new(revision, 0), key: key.into(), value: Some(value.into()) }
    }
}

/// Returns a request for future changes.
pub(crate) fn from_now(range: KeyRange) -> WatchRequest {
    // As in etcd, a start revision of 0 means the next change.
    from_revision(range, 0)
}

pub(crate) fn from_revision(range: KeyRange, start: i64) -> WatchRequest {
    WatchRequest {
        range,
        start: Revision(start),
        prev_kv: false,
        no_put: false,
        no_delete: false,
        progress_notify: None,
    }
}

/// Opens a stream with one watch.
pub(crate) fn start_watch(member: &Member, request: WatchRequest) -> WatchStream {
    let mut stream = member.watch_stream();
    stream.create(WATCH_ID, request).unwrap();
    stream
}

pub(crate) async fn next_message(stream: &mut WatchStream) -> WatchMessage {
    within(MESSAGE_TIMEOUT, "a watch message arrives", stream.next()).await.unwrap()
}

/// Polls the stream once, and checks that it has no message.
pub(crate) async fn assert_no_message(stream: &mut WatchStream) {
    assert!(future::poll_once(stream.next()).await.is_none());
}

pub(crate) fn events_in(message: &WatchMessage) -> Vec<Event> {
    let (WatchUpdate::Events(updates) | WatchUpdate::Fragment(updates)) = &message.payload else {
        panic!("the message for {:?} has no events", message.watch)
    };
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();

    let mut events = Vec::new();
    for update in updates.iter() {
        let record = &update.record;
        let value = if record.tombstone { None } else { Some(text(&record.value)) };
        events.push(Event { rev: record.rev, key: text(&record.key), value });
    }
    events
}

/// Reads messages until one of them reaches `revision`, and returns all their events.
/// It stops at the first message with an event of `revision` or later, even if that message is a
/// fragment and the revision has more events.
pub(crate) async fn events_up_to_revision(stream: &mut WatchStream, revision: i64) -> Vec<Event> {
    let mut events: Vec<Event> = Vec::new();
    while events.last().is_none_or(|event| event.rev.main < Revision(revision)) {
        events.extend(events_in(&next_message(stream).await));
    }
    events
}

pub(crate) fn revisions(events: &[Event]) -> Vec<i64> {
    events.iter().map(|event| event.rev.main.0).collect()
}
