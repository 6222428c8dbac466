//! Tests that watches take turns when they read history.
//!
//! A watch that starts at an old revision *replays* the history, which the hub reads from the store
//! in *scans* of a few events each. A long replay must not starve a watch that is only a little
//! behind. The tests measure delay by counting scans.
//!
//! The *hub* sends the store's changes to all watches of one server. A *stream* is a client's
//! connection, and carries any number of watches. The store is a fake: `execute` runs a scan, and
//! `deliver_report` passes its result to the hub. Watches at the same position share a scan. If a
//! scan ends inside a revision, the message is sent in *fragments*, and the stream serves no other
//! watch until that revision is complete.

use solder_base::types::{KeyRange, Revision};
use solder_mvcc::watch::{HubPayload, Options, StreamId, WatchId, WatchRequest};

use super::event::Change;
use super::fixture::HubFixture;

const LAST_REVISION: i64 = 1000;
const EVENTS_PER_SCAN: usize = 10;

/// A hub with a long history, whose clients read every message immediately.
struct ReplayFixture {
    fixture: HubFixture,
    streams: Vec<StreamId>,
    /// For each watch, the revision up to which it has received everything.
    received: Vec<i64>,
}

impl ReplayFixture {
    /// Creates a history up to `LAST_REVISION`, in which each revision changes this many keys.
    fn with_keys_per_revision(keys_per_revision: u8) -> ReplayFixture {
        let mut fixture = HubFixture::new(Options::default());
        fixture.store.scan_limit = EVENTS_PER_SCAN;

        let mut transaction = Vec::new();
        for n in 0..keys_per_revision {
            transaction.push(Change { key: vec![b'k', n].into(), value: Some(String::new()) });
        }

        // An empty store is already at revision 1.
        fixture.store.apply(vec![transaction; LAST_REVISION as usize - 1]);
        fixture.deliver_report();

        ReplayFixture { fixture, streams: Vec::new(), received: Vec::new() }
    }

    /// Creates a watch from revision `start`, and returns its number.
    fn watch_on_new_stream_from(&mut self, start: i64) -> usize {
        self.streams.push(self.fixture.hub.open_stream());
        self.watch_on_last_stream_from(start)
    }

    fn watch_on_last_stream_from(&mut self, start: i64) -> usize {
        let stream = *self.streams.last().expect("a stream is open");
        let watch = self.received.len();
        let range = KeyRange::prefix(b"k");
        let request = WatchRequest { range, start: Revision(start), ..WatchRequest::default() };

        self.fixture.hub.create(stream, WatchId(watch as i64), request);
        self.received.push(start - 1);
        watch
    }

    /// Runs scans until `watch` has received `revision`, and returns their number.
    fn scan_until_received(&mut self, watch: usize, revision: i64) -> usize {
        let mut scans = 0;
        loop {
            self.read_messages();
            if self.received[watch] >= revision {
                return scans;
            }

            let scan = self.fixture.hub.scan().expect("a watch is behind");
            self.fixture.store.execute(&scan);
            self.fixture.deliver_report();
            scans += 1;
        }
    }

    fn read_messages(&mut self) {
        for &stream in &self.streams {
            while let Some(message) = self.fixture.hub.next_message(stream) {
                if let HubPayload::Events(_) = message.payload {
                    self.received[message.watch.0 as usize] = message.revision.0;
                }
            }
        }
    }
}

#[test]
fn recent_watch_does_not_wait_for_replays() {
    let mut replays = ReplayFixture::with_keys_per_revision(1);
    // Start 20 long replays. The recent watch below must not wait for a scan of each of them.
    for start in (2..500).step_by(25) {
        replays.watch_on_new_stream_from(start);
    }

    for _ in 0..5 {
        let recent = replays.watch_on_new_stream_from(LAST_REVISION);
        let scans = replays.scan_until_received(recent, LAST_REVISION);
        assert!(scans <= 3, "{scans} scans");
    }
}

#[test]
fn watch_between_two_replays_makes_progress() {
    let mut replays = ReplayFixture::with_keys_per_revision(1);
    replays.watch_on_new_stream_from(2);
    let middle = replays.watch_on_new_stream_from(400);
    replays.watch_on_new_stream_from(600);

    let scans = replays.scan_until_received(middle, 449);

    // These 50 revisions fill five scans, and the three watches take turns.
    assert!(scans <= 3 * 5, "{scans} scans");
}

#[test]
fn fragmented_replay_yields_to_another_watch_on_its_stream() {
    // With these sizes, a scan usually ends inside a revision, so messages are sent in fragments.
    for keys_per_revision in [7, 11, 29, 31] {
        let mut replays = ReplayFixture::with_keys_per_revision(keys_per_revision);
        let replay = replays.watch_on_new_stream_from(2);
        replays.scan_until_received(replay, 2);
        // The replay is now inside this revision. The recent watch shares its stream, so it has to
        // wait for the end of that revision, but not for any later one.
        let in_progress = replays.received[replay] + 1;

        let recent = replays.watch_on_last_stream_from(LAST_REVISION);
        replays.scan_until_received(recent, LAST_REVISION);

        assert_eq!(replays.received[replay], in_progress, "the replay finishes only one revision");
    }
}

#[test]
fn many_replays_still_share_their_scans() {
    let mut replays = ReplayFixture::with_keys_per_revision(1);
    let watches: Vec<usize> = (2..LAST_REVISION)
        .step_by(13)
        .map(|start| replays.watch_on_new_stream_from(start))
        .collect();

    let scans: usize =
        watches.iter().map(|&watch| replays.scan_until_received(watch, LAST_REVISION)).sum();

    // All 77 watches together need at most three passes over the history.
    assert!(scans <= 3 * LAST_REVISION as usize / EVENTS_PER_SCAN, "{scans} scans");
}
