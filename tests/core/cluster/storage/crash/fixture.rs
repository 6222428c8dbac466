//! A server under write load, and the checks that the crash tests run after each fault.
//!
//! In each round, a test starts the writers, causes a fault, stops the writers, and passes their
//! results to `check` while the server is running. Each writer is a client that puts unique values
//! under `KEY_PREFIX`. `HistoryChecker` verifies that every acknowledged put has its watch event,
//! and that the store has the latest values.

use std::sync::Arc;
use std::thread;
use std::time::Duration;

use fastrand::Rng;
use serde_json::json;
use test_support::watch::ResumingWatch;
use test_support::{Server, random, wait};

use super::checker::HistoryChecker;
use super::writers::{KEY_PREFIX, PutResults, RunningWriters, Writer};

const WRITERS: usize = 64;

/// This key does not exist. Reading it only fetches the store's current revision.
const REVISION_PROBE_KEY: &[u8] = b"x";

/// More puts than the writers can have in flight, so most of them must have been acknowledged.
const PROGRESS_PUTS: i64 = 200;

/// A compaction rewrites most of the database, which is slow on a busy machine.
const COMPACTION_TIMEOUT: Duration = Duration::from_secs(120);

pub(super) struct CrashFixture {
    pub(super) server: Server,
    pub(super) writers: Vec<Arc<Writer>>,
    pub(super) rng: Rng,
    /// Runs during the whole test, and reconnects after each restart.
    watch: ResumingWatch,
    checker: HistoryChecker,
}

impl CrashFixture {
    /// Starts the server. Most values that the writers put have `value_bytes` bytes.
    pub(super) fn start(mut server: Server, value_bytes: usize) -> CrashFixture {
        server.start();
        let revision = server.client().get(REVISION_PROBE_KEY).unwrap().revision;
        CrashFixture {
            writers: (0..WRITERS).map(|id| Arc::new(Writer::new(id, value_bytes))).collect(),
            rng: Rng::with_seed(random::seed()),
            watch: ResumingWatch::new(server.address(), KEY_PREFIX, revision + 1),
            checker: HistoryChecker::new(revision),
            server,
        }
    }

    pub(super) fn start_writers(&self) -> RunningWriters {
        RunningWriters::start(&self.writers, self.server.address())
    }

    /// Waits until the store has applied `PROGRESS_PUTS` puts since the last check.
    pub(super) fn wait_for_progress(&self) {
        let target_revision = self.checker.revision() + PROGRESS_PUTS;
        wait::until("the writers have made progress", || {
            self.server
                .client()
                .get(REVISION_PROBE_KEY)
                .is_ok_and(|range| range.revision >= target_revision)
        });
    }

    /// Lets the writers run for a random time, so that each fault hits at a different point.
    pub(super) fn sleep_randomly(&mut self) {
        thread::sleep(Duration::from_millis(self.rng.u64(100..600)));
    }

    /// Checks the puts since the last check against the store and the watch. The server must be
    /// running, and the writers must be stopped.
    pub(super) fn check(&mut self, results: &PutResults) {
        let errors = &results.unexpected_errors;
        assert!(errors.is_empty(), "{} puts failed, such as: {}", errors.len(), errors[0]);

        let checked_revision = self.checker.revision();
        let store = self.server.client().get_prefix(KEY_PREFIX).unwrap();
        assert!(
            store.revision >= checked_revision,
            "the revision went back from {checked_revision} to {}",
            store.revision
        );

        // The long-running watch may have received events before a crash. The restarted server must
        // replay exactly the same events to a new watch.
        let live_events = self.watch.wait_for_revision(store.revision);
        let mut new_watch =
            ResumingWatch::new(self.server.address(), KEY_PREFIX, checked_revision + 1);
        let replayed_events = new_watch.wait_for_revision(store.revision);
        assert!(
            replayed_events == live_events,
            "the watch's {} events differ from the {} in the history",
            live_events.len(),
            replayed_events.len()
        );

        self.checker.check(&results.puts, &live_events, &store).unwrap();
    }

    /// Frees the disk space of all overwritten values.
    pub(super) fn compact(&self) {
        let request = json!({"revision": self.checker.revision().to_string(), "physical": true});
        let mut client = self.server.client().with_timeout(COMPACTION_TIMEOUT);
        client.call("/v3/kv/compaction", &request).unwrap();
    }
}
