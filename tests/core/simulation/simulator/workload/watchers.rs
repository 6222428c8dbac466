//! Watchers that follow every change to every key, by polling a node's store for its history.
//!
//! A watcher reads only a few events at a time, and sometimes switches to another node. Like a real
//! watch, it delivers only complete revisions. A [`WatchChecker`] verifies that it gets each event
//! exactly once and in order, unless the event has been compacted.
//!
//! This file is part of the simulator, which runs a whole cluster in one thread, in virtual time.
//! The checker compares each delivery with the event log, the simulator's record of all committed
//! changes. A revision can have several events: in a `KeyRev`, `main` is the revision, and `sub` is
//! the position within it.

use solder_base::types::{Error, KeyRange, KeyRev};
use solder_mvcc::store::{ReadError, SliceLimits, Store};
use test_support::checkers::event_log::{Event, INITIAL_REVISION};
use test_support::checkers::watch::WatchChecker;

use super::{readable_store, to_logged_event};
use crate::simulator::queue::SimEvent;
use crate::simulator::rng::RngExt;
use crate::simulator::simulation::{Phase, Simulation};
use crate::simulator::{MILLI, SECOND, SimResult};

pub struct Watcher {
    checker: WatchChecker,
    /// Selects the node that the watcher reads from.
    endpoint: usize,
    /// Where the next read starts. This can be in the middle of a revision.
    cursor: KeyRev,
    /// The events of a revision that has only been read in part.
    buffer: Vec<Event>,
}

impl Watcher {
    fn new(index: usize) -> Watcher {
        let start = INITIAL_REVISION.next();
        Watcher {
            checker: WatchChecker::new(format!("watcher {index}"), KeyRange::all(), start),
            endpoint: index,
            cursor: KeyRev { main: start, sub: 0 },
            buffer: Vec::new(),
        }
    }

    /// Continues at the first revision that has not been delivered, as after a reconnect.
    fn resume(&mut self) {
        self.buffer.clear();
        self.cursor = KeyRev { main: self.checker.next_revision(), sub: 0 };
    }

    /// Reads up to `rows` events, and returns the events of all revisions that are now complete.
    fn read(&mut self, store: &Store, rows: u32) -> Result<Vec<Event>, ReadError> {
        if store.revision() < self.cursor.main {
            return Ok(Vec::new());
        }
        let limits = SliceLimits { rows, bytes: 10_000 };
        let slice = store.history(self.cursor, &KeyRange::all(), limits)?;
        self.cursor = slice.next;
        self.buffer.extend(slice.events.into_iter().map(to_logged_event));

        // Unless the read has reached the end, the revision at the cursor may have more events.
        let is_complete = |event: &Event| slice.done || event.at.main < slice.next.main;
        let complete = self.buffer.partition_point(is_complete);
        Ok(self.buffer.drain(..complete).collect())
    }
}

impl Simulation {
    pub(super) fn start_watchers(&mut self) {
        for index in 0..self.config.workload.watchers {
            self.workload.watchers.push(Watcher::new(index));
            self.schedule(SECOND, SimEvent::PollWatcher(index));
        }
    }

    pub fn poll_watcher(&mut self, index: usize) -> SimResult {
        let interval = match self.phase {
            Phase::Faults => self.rng.u64(20 * MILLI..400 * MILLI),
            Phase::Recovery => 20 * MILLI,
        };
        self.schedule(interval, SimEvent::PollWatcher(index));

        if self.rng.one_in(10) {
            self.workload.watchers[index].endpoint = self.random_endpoint();
        }
        self.read_and_deliver(index)
    }

    fn read_and_deliver(&mut self, index: usize) -> SimResult {
        let node = self.resolve_endpoint(self.workload.watchers[index].endpoint);
        let rows = self.rng.u32(1..8);
        let reconnects = self.rng.one_in(10);

        let watcher = &mut self.workload.watchers[index];
        let Some(store) = readable_store(&self.nodes[&node]) else {
            // The node is down or catching up, so try the next node at the next poll.
            watcher.endpoint += 1;
            return Ok(());
        };
        // After a compaction, the checker has moved ahead of the cursor, which must follow.
        let skipped_compacted_revisions = watcher.cursor.main < watcher.checker.next_revision();
        if reconnects || skipped_compacted_revisions {
            watcher.resume();
        }

        match watcher.read(store, rows) {
            Ok(events) if events.is_empty() => {}
            Ok(events) => watcher.checker.on_events(&self.checkers.event_log, &events)?,
            Err(ReadError::Refused(Error::Compacted(revision))) => {
                watcher.buffer.clear();
                // The checker rejects a compaction beyond the highest that a client has requested.
                watcher.checker.on_compacted(revision, self.workload.highest_compaction)?;
            }
            Err(error) => return Err(format!("{node} cannot read its history: {error}")),
        }
        Ok(())
    }

    /// Returns whether all watchers are past the last revision. If so, checks that they have not
    /// missed any events.
    pub fn watchers_have_caught_up(&self) -> SimResult<bool> {
        let log = &self.checkers.event_log;
        let watchers = &self.workload.watchers;
        if watchers.iter().any(|watcher| watcher.checker.next_revision() <= log.last_revision()) {
            return Ok(false);
        }
        for watcher in watchers {
            watcher.checker.check_caught_up(log)?;
        }
        Ok(true)
    }
}
