//! Watchers that follow every change to every key, through the watch hub of a node's engine.
//!
//! A watcher takes only a few messages at a time, so it often falls behind, and it sometimes
//! switches to another node. A [`WatchChecker`] verifies that it gets each event exactly once and in
//! order, unless the event has been compacted. The checker compares each delivery with the event
//! log, the simulator's record of all committed changes.

use std::mem;
use std::task::{Context, Waker};
use std::time::Duration;

use solder_base::types::{KeyRange, NodeId};
use solder_engine::{WatchMessage, WatchUpdate, Watches};
use solder_mvcc::watch::{StreamId, WatchId, WatchRequest};
use test_support::checkers::event_log::{Event, INITIAL_REVISION};
use test_support::checkers::watch::WatchChecker;

use super::{Trust, to_logged_event};
use crate::simulator::queue::SimEvent;
use crate::simulator::rng::RngExt;
use crate::simulator::simulation::{Phase, Simulation};
use crate::simulator::{MILLI, SECOND, SimResult};

pub struct Watcher {
    checker: WatchChecker,
    stream: Option<Stream>,
    /// The events of a revision that has only arrived in part.
    buffer: Vec<Event>,
}

#[derive(Clone, Copy)]
struct Stream {
    node: NodeId,
    incarnation: u64,
    trust: Trust,
    generation: u64,
    id: StreamId,
}

/// All keys but the hidden ones.
fn watched_keys() -> KeyRange {
    KeyRange { key: "a".into(), range_end: "z".into() }
}

impl Simulation {
    pub(super) fn start_watchers(&mut self) {
        for index in 0..self.config.workload.watchers {
            let checker = WatchChecker::new(
                format!("watcher {index}"),
                watched_keys(),
                INITIAL_REVISION.next(),
            );
            self.workload.watchers.push(Watcher { checker, stream: None, buffer: Vec::new() });
            self.schedule(SECOND, SimEvent::PollWatcher(index));
        }
    }

    pub fn poll_watcher(&mut self, index: usize) -> SimResult {
        let interval = match self.phase {
            Phase::Faults => self.rng.u64(20 * MILLI..400 * MILLI),
            Phase::Recovery => 50 * MILLI,
        };
        self.schedule(interval, SimEvent::PollWatcher(index));

        let Some(stream) = self.workload.watchers[index].stream else {
            self.open_stream(index);
            return Ok(());
        };
        let is_broken =
            self.watches_of(stream).is_none() || !self.is_trusted_since(stream.node, stream.trust);
        if is_broken || self.rng.one_in(10) {
            self.close_stream(index);
            return Ok(());
        }

        for _ in 0..self.rng.u32(1..4) {
            if self.is_paused(stream.node) || self.workload.watchers[index].stream.is_none() {
                break;
            }
            let Some(message) = self.next_watch_message(stream) else { break };
            self.deliver_to_watcher(index, message)?;
        }
        Ok(())
    }

    /// Returns `None` if the stream has ended.
    fn watches_of(&mut self, stream: Stream) -> Option<&mut Watches> {
        if !self.has_process(stream.node, stream.incarnation) {
            return None;
        }
        let watches = self.process_mut(stream.node).engine.watches()?;
        (watches.generation == stream.generation).then_some(watches)
    }

    /// Continues at the first revision that has not been delivered.
    fn open_stream(&mut self, index: usize) {
        let node = self.random_node();
        if !self.is_running(node) || self.is_paused(node) {
            return;
        }

        let request = WatchRequest {
            range: watched_keys(),
            start: self.workload.watchers[index].checker.next_revision(),
            prev_kv: self.rng.bool(),
            no_put: false,
            no_delete: false,
            progress_notify: self.rng.one_in(4).then_some(Duration::from_millis(500)),
        };
        let (incarnation, trust) = (self.nodes[&node].incarnation, self.trust(node));
        let Some(watches) = self.process_mut(node).engine.watches() else { return };

        let id = watches.hub.open_stream();
        watches.hub.create(id, WatchId(1), request);
        let stream = Stream { node, incarnation, trust, generation: watches.generation, id };
        self.workload.watchers[index].stream = Some(stream);
        self.schedule_turn(node, self.now);
    }

    fn close_stream(&mut self, index: usize) {
        let watcher = &mut self.workload.watchers[index];
        watcher.buffer.clear();
        if let Some(stream) = watcher.stream.take()
            && let Some(watches) = self.watches_of(stream)
        {
            watches.stop_waiting(stream.id);
            watches.hub.close_stream(stream.id);
        }
    }

    fn next_watch_message(&mut self, stream: Stream) -> Option<WatchMessage> {
        let watches = self.watches_of(stream)?;
        let is_ready = watches.poll(stream.id, &mut Context::from_waker(Waker::noop())).is_ready();
        let message = if is_ready { watches.hub.next_message(stream.id) } else { None };

        if watches.hub.has_scan() {
            self.schedule_turn(stream.node, self.now);
        }
        message
    }

    fn deliver_to_watcher(&mut self, index: usize, message: WatchMessage) -> SimResult {
        let Watcher { checker, buffer, .. } = &mut self.workload.watchers[index];
        let log = &self.checkers.event_log;

        if let WatchUpdate::Events(events) | WatchUpdate::Fragment(events) = &message.payload {
            buffer.extend(events.iter().map(|event| to_logged_event(event.record.clone())));
        }
        match message.payload {
            WatchUpdate::Fragment(_) => {}
            WatchUpdate::Events(_) => checker.on_events(log, &mem::take(buffer))?,
            WatchUpdate::Progress => checker.on_progress(log, message.revision)?,
            WatchUpdate::Compacted(revision) => {
                // The checker rejects a compaction beyond the highest that anyone has requested.
                checker.on_compacted(revision, self.workload.highest_compaction)?;
                self.close_stream(index);
            }
        }
        Ok(())
    }

    /// Fails while a watcher lacks an event. No node can serve it if all have wrong results.
    pub fn check_watchers_have_caught_up(&self) -> SimResult {
        for watcher in self.workload.watchers.iter().filter(|_| !self.has_wrong_data_won()) {
            watcher.checker.check_caught_up(&self.checkers.event_log)?;
        }
        Ok(())
    }
}
