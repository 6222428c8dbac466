//! A model of the messages that a watch stream may receive.
//!
//! The model keeps a cursor for each watch. When a message arrives, it looks up the matching
//! changes after that cursor in the store's complete history. The message must contain exactly
//! those.
//!
//! The random test of the watch hub passes each message of a *stream* (one client's connection) to
//! this model. A *position* (`KeyRev`) identifies one change: its revision (`main`), and its number
//! within that revision (`sub`). A *fragment* is a message that ends inside a revision. A watch
//! that has been up to date, or is in the middle of a revision, *pins* the history that it needs: a
//! compaction may cancel it only if the test has made the store drop pinned history.

use std::collections::BTreeMap;

use solder_base::types::{Bytes, KeyRev, Revision};
use solder_mvcc::watch::{HubMessage, HubPayload, WatchId, WatchRequest};

use crate::mvcc::watch::event::{Event, revision_start};
use crate::mvcc::watch::fake_store::FakeStore;
use crate::mvcc::watch::format;

#[derive(Default)]
pub(super) struct StreamModel {
    watches: BTreeMap<WatchId, WatchModel>,
    /// The watch that has received only part of a revision. The next message must continue it.
    fragmented: Option<WatchId>,
}

impl StreamModel {
    pub(super) fn contains(&self, id: WatchId) -> bool {
        self.watches.contains_key(&id)
    }

    pub(super) fn create(&mut self, id: WatchId, request: WatchRequest, current: Revision) {
        // Revision 0 means "from now on". A watch that starts after `current` is already up to
        // date.
        let start = if request.start == Revision(0) { current.next() } else { request.start };
        let watch = WatchModel { request, next: revision_start(start), was_live: start > current };
        self.watches.insert(id, watch);
    }

    /// Returns whether the watch existed.
    pub(super) fn cancel(&mut self, id: WatchId) -> bool {
        if self.fragmented == Some(id) {
            self.fragmented = None;
        }
        self.watches.remove(&id).is_some()
    }

    pub(super) fn mark_all_live(&mut self) {
        for watch in self.watches.values_mut() {
            watch.was_live = true;
        }
    }

    /// Checks a message, and advances the cursor of its watch.
    pub(super) fn check(
        &mut self,
        message: &HubMessage<Event>,
        store: &FakeStore,
        has_dropped_pinned: bool,
    ) {
        let text = format::message(message);
        let fragmented = self.fragmented.take();
        assert!(
            fragmented.is_none_or(|id| id == message.watch),
            "{text} interrupts {fragmented:?}"
        );
        let Some(watch) = self.watches.get_mut(&message.watch) else {
            panic!("{text} is for an unknown watch");
        };

        match &message.payload {
            HubPayload::Events(events) => {
                // Only the message that ends a fragmented revision may be empty.
                assert!(!events.is_empty() || fragmented.is_some(), "{text} is empty");
                watch.receive_all(events, message.revision, store);
            }
            HubPayload::Fragment(events) => {
                watch.receive_fragment(events, message.revision, store);
                self.fragmented = Some(message.watch);
            }
            // A progress message promises that the watch has no pending events up to its revision.
            HubPayload::Progress => watch.receive_all(&[], message.revision, store),
            HubPayload::Compacted(revision) => {
                // The changes of the compacted revision itself stay readable. So a compaction may
                // cancel only a watch whose cursor is before that revision.
                assert!(watch.next.main < *revision, "{text}, but {watch:?} needs nothing older");
                assert!(
                    *revision <= store.retention.compacted(),
                    "{text}, but the store has that history"
                );

                let is_pinned = watch.was_live || fragmented.is_some();
                assert!(!is_pinned || has_dropped_pinned, "{text}, but {watch:?} pins its history");
                self.watches.remove(&message.watch);
            }
        }
    }

    pub(super) fn assert_received_everything(&self, store: &FakeStore) {
        for (id, watch) in &self.watches {
            assert_eq!(watch.pending(store.revision, store), [], "{id:?} missed events: {watch:?}");
        }
    }
}

#[derive(Debug)]
struct WatchModel {
    request: WatchRequest,
    /// The cursor: the watch has received all its events before this position.
    next: KeyRev,
    /// The watch has been up to date at some time. From then on, a compaction must not cancel it.
    was_live: bool,
}

impl WatchModel {
    /// The events must be all pending events up to `revision`.
    fn receive_all(&mut self, events: &[Event], revision: Revision, store: &FakeStore) {
        assert_eq!(positions(events), self.pending(revision, store), "{self:?} up to {revision}");
        self.check_prev_values(events, store);
        // The cursor never moves back: a watch that starts in the future is already beyond
        // `revision`.
        self.next = self.next.max(revision_start(revision.next()));
    }

    /// The events must be the first few of the pending events up to `revision`.
    fn receive_fragment(&mut self, events: &[Event], revision: Revision, store: &FakeStore) {
        let mut expected = self.pending(revision, store);
        expected.truncate(events.len());
        assert_eq!(positions(events), expected, "{self:?} up to {revision}");
        self.check_prev_values(events, store);
        self.next = events.last().expect("a fragment is never empty").rev.next();
    }

    /// Returns the changes up to `revision` that the watch must still receive.
    fn pending<'a>(&self, revision: Revision, store: &'a FakeStore) -> Vec<(KeyRev, &'a Bytes)> {
        let request = &self.request;
        let mut pending = Vec::new();
        for (rev, change) in &store.history {
            let is_due = self.next <= *rev && rev.main <= revision;
            let is_filtered =
                if change.value.is_some() { request.no_put } else { request.no_delete };
            if is_due && !is_filtered && request.range.contains(&change.key) {
                pending.push((*rev, &change.key));
            }
        }
        pending
    }

    fn check_prev_values(&self, events: &[Event], store: &FakeStore) {
        if !self.request.prev_kv {
            return;
        }
        for event in events {
            // The previous value of a change at revision R is in the state at R - 1. A compaction
            // at R or later may have deleted that state, so the event may lack the value.
            let may_be_compacted = event.rev.main <= store.retention.compacted();
            if may_be_compacted && event.prev_value.is_none() {
                continue;
            }
            let expected = store.value_before(&event.change.key, event.rev.main);
            assert_eq!(event.prev_value, expected, "wrong previous value in {event:?}");
        }
    }
}

fn positions(events: &[Event]) -> Vec<(KeyRev, &Bytes)> {
    events.iter().map(|event| (event.rev, &event.change.key)).collect()
}
