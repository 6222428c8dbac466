//! A watch that resumes gets its share of the scans while other watches replay a long history.

use solder_base::types::{KeyRange, Revision};
use solder_core::watch::{HubPayload, Options, StreamId, WatchId, WatchRequest};

use super::world::World;

const REVISIONS: i64 = 1000;
const SLICE_EVENTS: usize = 10;

/// A hub whose clients read every message immediately.
struct Scenario {
    world: World,
    streams: Vec<StreamId>,
    /// For each watch, the revision up to which it has received everything.
    received: Vec<i64>,
}

impl Scenario {
    fn new(keys_per_revision: u8) -> Scenario {
        let mut world = World::new(Options::default());
        world.store.slice_max = SLICE_EVENTS;

        let changes = (0..keys_per_revision).map(|n| (vec![b'k', n].into(), Some(String::new())));
        let history = vec![changes.collect(); REVISIONS as usize - 1];
        world.said.push_back(world.store.write_all(history));
        world.hear();
        Scenario { world, streams: Vec::new(), received: Vec::new() }
    }

    fn watch_on_new_stream(&mut self, start: i64) -> usize {
        self.streams.push(self.world.hub.open_stream());
        self.watch_on_last_stream(start)
    }

    fn watch_on_last_stream(&mut self, start: i64) -> usize {
        let stream = *self.streams.last().expect("a stream is open");
        let watch = self.received.len();
        let range = KeyRange::prefix(b"k");
        let request = WatchRequest { range, start: Revision(start), ..WatchRequest::default() };

        self.world.hub.create(stream, WatchId(watch as i64), request);
        self.received.push(start - 1);
        watch
    }

    /// Returns the number of scans that it takes until `watch` has received `revision`.
    fn scans_until(&mut self, watch: usize, revision: i64) -> usize {
        let mut scans = 0;
        loop {
            self.read_messages();
            if self.received[watch] >= revision {
                return scans;
            }

            let scan = self.world.hub.scan().expect("a watch is behind");
            self.world.said.push_back(self.world.store.carry_out(&scan));
            self.world.hear();
            scans += 1;
        }
    }

    fn read_messages(&mut self) {
        for &stream in &self.streams {
            while let Some(message) = self.world.hub.next_message(stream) {
                if let HubPayload::Events(_) = message.payload {
                    self.received[message.watch.0 as usize] = message.revision.0;
                }
            }
        }
    }
}

#[test]
fn a_recent_watch_does_not_wait_for_replays() {
    let mut scenario = Scenario::new(1);
    for start in (2..500).step_by(25) {
        scenario.watch_on_new_stream(start);
    }

    for _ in 0..5 {
        let recent = scenario.watch_on_new_stream(REVISIONS);
        let scans = scenario.scans_until(recent, REVISIONS);
        assert!(scans <= 3, "{scans} scans");
    }
}

#[test]
fn a_watch_between_two_replays_makes_progress() {
    let mut scenario = Scenario::new(1);
    scenario.watch_on_new_stream(2);
    let middle = scenario.watch_on_new_stream(400);
    scenario.watch_on_new_stream(600);

    let scans = scenario.scans_until(middle, 449);

    assert!(scans <= 3 * 5, "{scans} scans for five slices");
}

#[test]
fn a_replay_whose_messages_have_parts_shares_its_stream() {
    for keys_per_revision in [7, 11, 29, 31] {
        let mut scenario = Scenario::new(keys_per_revision);
        let replay = scenario.watch_on_new_stream(2);
        scenario.scans_until(replay, 2);
        let in_progress = scenario.received[replay] + 1;

        let recent = scenario.watch_on_last_stream(REVISIONS);
        scenario.scans_until(recent, REVISIONS);

        assert_eq!(scenario.received[replay], in_progress, "the replay only finishes its message");
    }
}

#[test]
fn many_replays_still_share_their_scans() {
    let mut scenario = Scenario::new(1);
    let watches: Vec<usize> =
        (2..REVISIONS).step_by(13).map(|start| scenario.watch_on_new_stream(start)).collect();

    let scans: usize = watches.iter().map(|&watch| scenario.scans_until(watch, REVISIONS)).sum();

    assert!(scans <= 3 * REVISIONS as usize / SLICE_EVENTS, "{scans} scans");
}
