//! Drives the watch hub, and wakes the tasks that are waiting for watch
//! messages.
//!
//! The *hub* holds all watches of this member and queues their events. A *stream* is the set of
//! watches of one connection. The store worker reports new events with each applied batch. For a
//! watcher that is behind, the hub requests a *scan*, which reads a slice of history.

use std::cell::OnceCell;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use solder_base::budget::BudgetPermit;
use solder_base::types::{Bytes, KeyRev, Revision};
use solder_mvcc::store::RevRecord;
use solder_mvcc::watch::{
    Hub, HubEvent, HubMessage, HubPayload, Options, Scan, ScanSlice, StreamId,
};

use crate::storage::watch_feed::{EventBatch, RawEvent, ScanResult};

/// A change to one key.
pub struct WatchEvent {
    pub record: RevRecord,
    /// The previous value, if a watcher of this event asked for it and there was one.
    pub prev: Option<RevRecord>,
    /// A cache that lets the caller encode the event once for all watchers. Index 0 is without
    /// `prev_kv`, and index 1 is with it.
    pub encoded: [OnceCell<Box<[u8]>>; 2],
    /// The memory reserved for the large message that contains this event.
    share: OnceCell<Rc<BudgetPermit>>,
}

impl WatchEvent {
    pub fn new(record: RevRecord, prev: Option<RevRecord>) -> WatchEvent {
        WatchEvent { record, prev, encoded: Default::default(), share: OnceCell::new() }
    }
}

/// A change that all of its watchers share.
#[derive(Clone, derive_more::Deref, derive_more::From)]
#[deref(forward)]
#[from(WatchEvent)]
pub struct SharedEvent(Rc<WatchEvent>);

impl SharedEvent {
    /// Returns whether a watcher has already reserved memory for this event.
    pub fn has_reservation(&self) -> bool {
        self.share.get().is_some()
    }

    pub fn share(&self) -> Option<Rc<BudgetPermit>> {
        self.share.get().cloned()
    }

    /// Attaches a memory reservation to the event. It is released once the event has been sent to
    /// its last watcher.
    pub fn attach_reservation(&self, share: &Rc<BudgetPermit>) {
        let _ = self.share.set(share.clone());
    }
}

impl HubEvent for SharedEvent {
    fn rev(&self) -> KeyRev {
        self.record.rev
    }

    fn key(&self) -> &Bytes {
        &self.record.key
    }

    fn is_delete(&self) -> bool {
        self.record.tombstone
    }

    /// Excludes the encoded form, which takes about the same amount again.
    fn weight_bytes(&self) -> u64 {
        self.record.weight_bytes() + self.prev.as_ref().map_or(0, RevRecord::weight_bytes)
    }
}

/// The next message of a watch stream.
pub type WatchMessage = HubMessage<SharedEvent>;

pub type WatchUpdate = HubPayload<SharedEvent>;

/// The watch hub and the wakers of its waiting tasks.
pub struct Watches {
    pub hub: Hub<SharedEvent>,
    /// Indexed by stream.
    wakers: Vec<Option<Waker>>,
    /// Counts the hubs. The streams of an earlier hub have ended.
    pub generation: u64,
}

impl Watches {
    pub(crate) fn new(revision: Revision, compacted: Revision) -> Watches {
        Watches {
            hub: Hub::new(Options::default(), revision, compacted),
            wakers: Vec::new(),
            generation: 0,
        }
    }

    /// Ends all streams, and starts again at a revision that may be earlier than the hub's.
    pub(crate) fn reset(&mut self, revision: Revision, compacted: Revision) {
        self.wake_all();
        *self = Watches { generation: self.generation + 1, ..Watches::new(revision, compacted) };
    }

    pub(crate) fn on_applied(
        &mut self,
        batch: EventBatch,
        revision: Revision,
        compacted: Revision,
    ) {
        // If the batch was too large, watchers read the events after `complete_to` from history.
        self.hub.publish(into_shared(batch.events), batch.complete_to, revision);
        if compacted > self.hub.compacted() {
            self.hub.compact(compacted);
        }
    }

    pub(crate) fn on_scanned(&mut self, scanned: ScanResult, now: Duration) {
        // The engine may have slept during the scan. With a stale clock, the slice would expire
        // before it is read.
        self.hub.advance(now);

        let slice = scanned.map(|(events, next)| ScanSlice { events: into_shared(events), next });
        self.hub.on_scan_result(slice);
    }

    /// Called in each turn: wakes the streams that have a message, and
    /// returns the next scan for the store.
    pub(crate) fn turn(&mut self, now: Duration) -> Option<Scan> {
        self.hub.advance(now);

        for stream in self.hub.woken() {
            let waker = self.wakers.get_mut(stream.0 as usize).and_then(Option::take);
            if let Some(waker) = waker {
                waker.wake();
            }
        }

        self.hub.scan()
    }

    /// Wakes all tasks, so that they can check whether they should stop waiting.
    pub(crate) fn wake_all(&mut self) {
        for waker in self.wakers.iter_mut().filter_map(Option::take) {
            waker.wake();
        }
    }

    /// Returns `Ready` if the stream may have a message. Otherwise registers the task's waker.
    pub fn poll(&mut self, stream: StreamId, context: &mut Context<'_>) -> Poll<()> {
        if self.hub.is_ready(stream) {
            return Poll::Ready(());
        }

        let index = stream.0 as usize;
        if self.wakers.len() <= index {
            self.wakers.resize(index + 1, None);
        }

        match &mut self.wakers[index] {
            Some(waker) => waker.clone_from(context.waker()),
            None => self.wakers[index] = Some(context.waker().clone()),
        }
        Poll::Pending
    }

    /// Records that the stream's task is no longer waiting for a message.
    pub fn stop_waiting(&mut self, stream: StreamId) {
        self.hub.stop_waiting(stream);
        if let Some(waker) = self.wakers.get_mut(stream.0 as usize) {
            *waker = None;
        }
    }
}

fn into_shared(events: Vec<RawEvent>) -> Vec<SharedEvent> {
    events
        .into_iter()
        .map(|event| SharedEvent::from(WatchEvent::new(event.record, event.prev)))
        .collect()
}
