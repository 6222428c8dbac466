//! Runs the watch hub under random load, and compares every message with a model.
//!
//! The store applies writes and compactions, and exchanges messages with the hub after random
//! delays. Clients open streams, create and cancel watches, and read late or never. Each watch must
//! receive exactly the changes that it requested, once and in order (see `model`). The hub's buffer
//! must stay within its limit. At the end all clients read, and every watch must catch up.
//!
//! The *hub* sends the store's changes to all watches of one server. A *stream* is a client's
//! connection, and carries any number of watches. The hub buffers recent events in a *window* of
//! limited size. For older events it sends a *scan* to the store, here a fake. The store queues
//! *reports* for the hub: new events, scan results and compactions. Compacted history stays
//! *pinned* while a watch that was once up to date (*live*) still needs it. A stream is *synced* if
//! all its watches have received everything.

mod generate;
mod model;

use std::collections::BTreeMap;
use std::time::Duration;

use fastrand::Rng;
use solder_base::types::Revision;
use solder_mvcc::watch::{HubMessage, HubPayload, Options, StreamId, WatchId};
use test_support::random;

use self::generate::{one_in, pick, random_range, random_request, random_transaction};
use self::model::StreamModel;
use super::event::Event;
use super::fixture::HubFixture;
use super::format;

const STEPS_PER_RUN: u32 = 2000;
const STREAMS_MAX: usize = 6;
const WATCHES_PER_STREAM: i64 = 8;
/// An event counts as 10 bytes plus its value, and values are shorter than 20 bytes.
const EVENT_BYTES_MAX: u64 = 30;

#[test]
fn watches_receive_exactly_their_events() {
    let thorough_seeds = 0..300;
    let seeds = random::seed_range(thorough_seeds.clone());
    let runs_all_seeds = seeds == thorough_seeds;

    let mut total = Coverage::default();
    random::run_seeds(
        seeds,
        |seed| Ok(WatchSimulation::new(seed).run()),
        |coverage| {
            total.events += coverage.events;
            total.compacted_watches += coverage.compacted_watches;
        },
    );

    // Guard against a workload that tests nothing.
    assert!(total.events > 100, "{total:?}");
    // A compaction rarely cancels a watch, so only a run of all seeds must have such a case.
    if runs_all_seeds {
        assert!(total.compacted_watches > 0, "{total:?}");
    }
}

struct WatchSimulation {
    rng: Rng,
    fixture: HubFixture,
    options: Options,
    clients: BTreeMap<StreamId, Client>,
    now: Duration,
    /// In every other run, the store sometimes drops history that the hub has pinned.
    may_drop_pinned: bool,
    /// Once this is set, the model allows a compaction to cancel a watch that was live.
    has_dropped_pinned: bool,
    coverage: Coverage,
}

/// A client with one stream.
#[derive(Default)]
struct Client {
    model: StreamModel,
    /// A stalled client does not read its messages.
    is_stalled: bool,
}

impl WatchSimulation {
    fn new(seed: u64) -> WatchSimulation {
        let mut rng = Rng::with_seed(seed);
        let options = Options {
            window_bytes_max: pick(&mut rng, &[30, 100, 1000]),
            message_events_max: pick(&mut rng, &[1, 3, 1000]),
            message_bytes_max: pick(&mut rng, &[1, 50, 10_000]),
            // The hub discards a scan result if no watcher reads from it for this long.
            slice_timeout: Duration::from_millis(100),
        };
        let mut fixture = HubFixture::new(options);
        fixture.store.scan_limit = pick(&mut rng, &[1, 2, 5, 100]);
        fixture.store.publish_limit = pick(&mut rng, &[1, 3, 100]);

        WatchSimulation {
            rng,
            fixture,
            options,
            clients: BTreeMap::new(),
            now: Duration::ZERO,
            may_drop_pinned: seed % 2 == 1,
            has_dropped_pinned: false,
            coverage: Coverage::default(),
        }
    }

    fn run(mut self) -> Coverage {
        for _ in 0..STEPS_PER_RUN {
            self.step();
            self.assert_memory_is_bounded();
        }

        self.drain();
        for (&stream, client) in &self.clients {
            let synced = self.fixture.hub.synced_revision(stream);
            assert_eq!(synced, Some(self.fixture.store.revision), "{stream:?}");
            client.model.assert_received_everything(&self.fixture.store);
        }
        self.coverage
    }

    fn step(&mut self) {
        match self.rng.u32(..100) {
            0..20 => self.write(),
            20..40 => self.fixture.deliver_report(),
            40..55 => self.advance_scan(),
            55..75 => self.receive_on_random_stream(),
            75..82 => self.create_watch(),
            82..85 => self.cancel_watch(),
            85 => self.compact(),
            86..88 => self.open_stream(),
            88 => self.close_stream(),
            89..91 => self.toggle_stall(),
            91..93 => self.stop_waiting(),
            93 => self.drop_pinned(),
            _ => {
                let millis = self.rng.u64(..60);
                self.advance_clock(millis);
            }
        }
    }

    /// The hub may buffer one window and one scan result, however large a revision is.
    fn assert_memory_is_bounded(&self) {
        let scan_bytes = self.fixture.store.scan_limit as u64 * EVENT_BYTES_MAX;
        let limit = self.options.window_bytes_max + scan_bytes;
        let buffered = self.fixture.hub.held_bytes();
        assert!(buffered <= limit, "{buffered} bytes are buffered, but the limit is {limit}");
    }

    /// Lets all clients read, even stalled ones, until the hub and the store are idle.
    fn drain(&mut self) {
        let streams: Vec<StreamId> = self.clients.keys().copied().collect();
        for _ in 0..100_000 {
            self.advance_clock(1);
            self.advance_scan();
            self.fixture.deliver_report();

            let mut has_received = false;
            for &stream in &streams {
                has_received |= self.receive(stream);
            }

            let HubFixture { hub, store, scans } = &self.fixture;
            if !has_received && store.reports.is_empty() && scans.is_empty() && !hub.has_scan() {
                return;
            }
        }
        panic!("the hub never becomes idle");
    }

    fn advance_clock(&mut self, millis: u64) {
        self.now += Duration::from_millis(millis);
        self.fixture.hub.advance(self.now);
    }

    /// Applies a batch of transactions. Most batches consist of a single change.
    fn write(&mut self) {
        let count = if one_in(&mut self.rng, 4) { self.rng.usize(2..6) } else { 1 };
        let transactions = (0..count).map(|_| random_transaction(&mut self.rng)).collect();
        self.fixture.store.apply(transactions);
    }

    /// Queues the hub's next scan. If it has none, lets the store execute a queued scan.
    fn advance_scan(&mut self) {
        if let Some(scan) = self.fixture.hub.scan() {
            self.fixture.scans.push_back(scan);
        } else if let Some(scan) = self.fixture.scans.pop_front() {
            self.fixture.store.execute(&scan);
        }
    }

    /// Compacts up to one of the last few revisions.
    fn compact(&mut self) {
        let store = &mut self.fixture.store;
        let newest = store.revision.0;
        let oldest = (newest - 5).max(store.retention.compacted().0 + 1);
        if oldest <= newest {
            store.compact(Revision(self.rng.i64(oldest..=newest)));
        }
    }

    /// Makes all compacted history unreadable, even if watchers still need it. The real store does
    /// this if a watcher takes too long to read pinned history.
    fn drop_pinned(&mut self) {
        if self.may_drop_pinned {
            self.fixture.store.retention.drop_pin();
            self.has_dropped_pinned = true;
        }
    }

    fn random_stream(&mut self) -> Option<StreamId> {
        let position = self.rng.usize(..self.clients.len().max(1));
        self.clients.keys().nth(position).copied()
    }

    fn client(&mut self, stream: StreamId) -> &mut Client {
        self.clients.get_mut(&stream).unwrap()
    }

    fn open_stream(&mut self) {
        if self.clients.len() < STREAMS_MAX {
            self.clients.insert(self.fixture.hub.open_stream(), Client::default());
        }
    }

    fn close_stream(&mut self) {
        let Some(stream) = self.random_stream() else { return };
        self.clients.remove(&stream);
        self.fixture.hub.close_stream(stream);
    }

    fn toggle_stall(&mut self) {
        let Some(stream) = self.random_stream() else { return };
        let client = self.client(stream);
        client.is_stalled = !client.is_stalled;

        // Half of the time, the hub still believes that the stalled client waits for a message.
        if client.is_stalled && self.rng.bool() {
            self.fixture.hub.stop_waiting(stream);
        }
    }

    /// Simulates a client that cancels its read. A stream *waits* after it has asked for a message
    /// and received none. The hub scans history only for streams that wait.
    fn stop_waiting(&mut self) {
        let Some(stream) = self.random_stream() else { return };
        self.fixture.hub.stop_waiting(stream);
    }

    fn create_watch(&mut self) {
        let Some(stream) = self.random_stream() else { return };
        let id = WatchId(self.rng.i64(0..WATCHES_PER_STREAM));
        let range = random_range(&mut self.rng);
        if self.client(stream).model.contains(id) {
            return;
        }

        let revision = self.fixture.hub.revision();
        let request = random_request(&mut self.rng, range, revision);
        self.client(stream).model.create(id, request.clone(), revision);
        self.fixture.hub.create(stream, id, request);
    }

    fn cancel_watch(&mut self) {
        let Some(stream) = self.random_stream() else { return };
        let id = WatchId(self.rng.i64(0..WATCHES_PER_STREAM));

        let existed = self.client(stream).model.cancel(id);
        assert_eq!(self.fixture.hub.cancel(stream, id), existed);
    }

    fn receive_on_random_stream(&mut self) {
        // These clients poll, so they discard the hub's wake-ups.
        self.fixture.hub.woken();

        let Some(stream) = self.random_stream() else { return };
        if !self.client(stream).is_stalled {
            self.receive(stream);
        }
    }

    /// Checks the stream's next message against the model. Returns false if there is no message.
    fn receive(&mut self, stream: StreamId) -> bool {
        let model = &mut self.clients.get_mut(&stream).unwrap().model;
        // `synced_revision` is `Some` only if every watch of the stream has received all that the
        // hub knows of. The model cannot tell when a single watch catches up, so it relies on this.
        let is_synced = self.fixture.hub.synced_revision(stream).is_some();
        // These watches are up to date, so from now on a compaction must not cancel them.
        if is_synced {
            model.mark_all_live();
        }

        let Some(message) = self.fixture.hub.next_message(stream) else { return false };
        assert!(!is_synced, "a synced stream received {}", format::message(&message));

        model.check(&message, &self.fixture.store, self.has_dropped_pinned);
        self.coverage.count(&message);
        true
    }
}

/// Counts what a run has exercised.
#[derive(Debug, Default)]
struct Coverage {
    events: usize,
    compacted_watches: usize,
}

impl Coverage {
    fn count(&mut self, message: &HubMessage<Event>) {
        match &message.payload {
            HubPayload::Events(events) | HubPayload::Fragment(events) => {
                self.events += events.len()
            }
            HubPayload::Compacted(_) => self.compacted_watches += 1,
            HubPayload::Progress => {}
        }
    }
}
