//! Checks that a single server stays linearizable while it is repeatedly killed and restarted.
//!
//! Concurrent clients make random calls and record them in a history. A watch collects every change
//! that the server commits. At the end, the linearizability checker compares the two.
//!
//! `ROUNDS` sets the number of restarts. `SEED` repeats the random choices, but not the timing.
//! The tests in `cluster::faults` reuse the submodules.

pub(crate) mod client;
pub(crate) mod failover;

use std::thread;
use std::time::Duration;

use solder_base::types::{KeyRev, Revision};
use test_support::checkers::event_log::{Event, EventLog, INITIAL_REVISION};
use test_support::checkers::linearizability;
use test_support::watch::{Change, ResumingWatch};
use test_support::{Server, StopFlag, random};

use self::client::{HistoryClient, KEY_PREFIX, KEYS, Recorder};

const CLIENTS: u64 = 6;

#[test]
#[ignore = "slow"]
fn history_is_linearizable_across_crashes() {
    let seed = random::seed();
    let mut server = Server::new().started();
    let addresses = [server.address()];
    let mut watch = ResumingWatch::new(server.address(), KEY_PREFIX, INITIAL_REVISION.next().0);
    let recorder = Recorder::default();

    let stop = StopFlag::default();
    thread::scope(|scope| {
        let _stop_clients = stop.set_on_drop();
        for id in 0..CLIENTS {
            let client = HistoryClient::new(id, &addresses, seed, &recorder);
            scope.spawn(|| run_client(client, &watch, &stop));
        }
        crash_repeatedly(&mut server, seed);
    });
    // Read every key once more, so that the checker also sees the final state.
    // `CLIENTS` is the first client id that is still unused.
    HistoryClient::new(CLIENTS, &addresses, seed, &recorder).read_all_keys();

    let last_revision = server.client().get(KEYS[0]).unwrap().revision;
    let log = event_log(&watch.wait_for_revision(last_revision));
    assert_eq!(log.last_revision(), Revision(last_revision));

    let history = recorder.into_history();
    println!(
        "{} calls, {} indeterminate, {last_revision} revisions, watch resumed {} times",
        history.calls().len(),
        history.indeterminate_count(),
        watch.connection_count() - 1
    );
    linearizability::check(&history, Some(&log)).unwrap();
}

fn run_client(mut client: HistoryClient<'_>, watch: &ResumingWatch, stop: &StopFlag) {
    while !stop.is_set() {
        // The call may be a compaction. It must not pass the watch, which it would cancel.
        client.make_random_call(watch.last_revision());
    }
}

fn crash_repeatedly(server: &mut Server, seed: u64) {
    let mut rng = fastrand::Rng::with_seed(seed);
    // There are five restarts, with or without `--include-ignored`.
    for _ in 0..random::rounds(5, 5) {
        // Vary both the uptime and the downtime.
        thread::sleep(Duration::from_millis(rng.u64(100..1000)));
        server.kill();
        thread::sleep(Duration::from_millis(rng.u64(0..200)));
        server.start();
    }
    // Let the clients use the last process too.
    thread::sleep(Duration::from_millis(300));
}

fn event_log(changes: &[Change]) -> EventLog {
    // Every call changes at most one key, so each event is the first in its revision.
    let to_event = |change: &Change| Event {
        at: KeyRev::new(change.revision, 0),
        key: change.key.as_slice().into(),
        value: change.value.as_deref().map(Into::into),
    };
    let events: Vec<Event> = changes.iter().map(to_event).collect();

    let mut log = EventLog::default();
    log.merge(&events).unwrap();
    log
}
