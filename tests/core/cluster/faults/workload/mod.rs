//! Puts a cluster under load during a fault scenario, and then checks what the clients saw.
//!
//! | Clients | Requests | Check |
//! |---|---|---|
//! | History clients | Put, get, delete, compare-and-swap, compact | The history is linearizable |
//! | One watch per member | Watch all keys | All deliver the same events, without gaps |
//! | Lease clients | Grant and renew leases | Leases expire, but never early |
//! | One bulk writer | Large transactions | All members end with the same hash |
//!
//! The watches see every committed write, in order. Their events form the *event log*, which tells
//! the linearizability checker what the cluster really committed. That settles the *indeterminate*
//! calls, whose responses were lost.

mod bulk;
mod leases;

use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;
use std::time::Duration;

use solder_base::types::{KeyRev, Revision};
use test_support::checkers::event_log::{Event, EventLog, INITIAL_REVISION};
use test_support::checkers::linearizability;
use test_support::wait::TIMEOUT;
use test_support::watch::{Change, ResumingWatch};
use test_support::{Cluster, StopFlag, print_uncaptured};

use self::leases::LeaseClient;
use super::starting_at;
use crate::cluster::storage::history::client::{HistoryClient, KEYS, Recorder};

/// Parts of the etcd error messages that a lagging, leaderless, overloaded or full member may send.
const ALLOWED_ERRORS: &[&str] =
    &["future revision", "too many requests", "not leader", "database space exceeded"];

/// Each member has one history client that stays with it. This many more fail over between members.
const FAILOVER_CLIENTS: usize = 3;
const LEASE_CLIENTS: usize = 4;

/// As in etcd's robustness tests, the timeout is short, so that many calls are indeterminate.
const FAILOVER_TIMEOUT: Duration = Duration::from_millis(200);

pub(super) struct Workload {
    seed: u64,
    /// The client address of each member, by its index.
    addresses: Vec<SocketAddr>,
    recorder: Recorder,
    /// One for each member. A watch moves to the next member if its connection fails.
    watches: Vec<ResumingWatch>,
    /// Only for the summary that `assert_consistent` prints.
    expired_leases: AtomicU64,
}

impl Workload {
    /// Starts the watches. Call it before the first write to the cluster.
    pub(super) fn new(cluster: &Cluster, seed: u64) -> Workload {
        let addresses = cluster.addresses();
        // An empty store has revision 1, so the first write has revision 2. The event log must be
        // complete from there on. The empty prefix below matches all keys.
        let first_revision = INITIAL_REVISION.next().0;
        let watch_all_keys =
            |member| ResumingWatch::across(&starting_at(&addresses, member), b"", first_revision);
        let watches = (0..cluster.size()).map(watch_all_keys).collect();

        let recorder = Recorder::default();
        Workload { seed, addresses, recorder, watches, expired_leases: AtomicU64::new(0) }
    }

    /// Runs all clients until `scenario` returns.
    pub(super) fn run_during(&self, cluster: &mut Cluster, scenario: impl FnOnce(&mut Cluster)) {
        let stop = &StopFlag::default();
        thread::scope(|scope| {
            let _stop_clients = stop.set_on_drop();
            for id in 0..self.history_client_count() {
                scope.spawn(move || self.run_history_client(id, stop));
            }
            for id in 0..LEASE_CLIENTS {
                scope.spawn(move || self.run_lease_client(id, stop));
            }
            scope.spawn(|| bulk::run(&self.addresses, self.seed, stop));

            scenario(cluster);
        });
    }

    /// Checks all results. Call it after all faults have been healed.
    pub(super) fn assert_consistent(mut self, cluster: &Cluster) {
        // The clients have stopped, but each lease that expires still deletes its keys in a new
        // revision. Once no lease is left, the revision no longer changes.
        leases::wait_until_all_expire(&mut cluster.client(cluster.newest_leader()));

        self.record_final_reads();

        // Any linearizable read returns the current revision, so the key does not matter.
        let last_revision = cluster.client(0).retry(TIMEOUT, |client| client.get(KEYS[0])).revision;
        cluster.assert_same_data_at(last_revision);
        let log = self.merge_watches(last_revision);

        let history = self.recorder.into_history();
        print_uncaptured(&format!(
            "{} calls, {} indeterminate, {last_revision} revisions, {} leases expired, \
             watches resumed {} times",
            history.calls().len(),
            history.indeterminate_count(),
            self.expired_leases.into_inner(),
            resumption_count(&self.watches),
        ));
        linearizability::check(&history, Some(&log)).unwrap();
    }

    /// Adds the end state of each member to the history.
    fn record_final_reads(&self) {
        let first_unused_id = self.history_client_count() as u64;
        for (id, &address) in (first_unused_id..).zip(&self.addresses) {
            HistoryClient::new(id, &[address], self.seed, &self.recorder).read_all_keys();
        }
    }

    fn history_client_count(&self) -> usize {
        self.addresses.len() + FAILOVER_CLIENTS
    }

    fn run_history_client(&self, id: usize, stop: &StopFlag) {
        let new_client = |addresses: &[SocketAddr]| {
            HistoryClient::new(id as u64, addresses, self.seed, &self.recorder)
                .allow_errors(ALLOWED_ERRORS)
        };
        // An ID below the number of members is also the index of the client's only member, so every
        // member keeps receiving requests while it is cut off. Higher IDs fail over.
        let mut client = match self.addresses.get(id) {
            Some(&own_member) => new_client(&[own_member]),
            None => new_client(&starting_at(&self.addresses, id)).with_timeout(FAILOVER_TIMEOUT),
        };

        while !stop.is_set() {
            // A compaction cancels a watch that still needs the discarded revisions. That would
            // leave a gap in the event log, so the client never compacts past the slowest watch.
            let compaction_limit = self.watches.iter().map(ResumingWatch::last_revision).min();
            client.make_random_call(compaction_limit.unwrap());
            // Limit the rate, because several clusters share this machine.
            thread::sleep(Duration::from_millis(2));
        }
    }

    fn run_lease_client(&self, id: usize, stop: &StopFlag) {
        let mut client = LeaseClient::new(id as u64, &starting_at(&self.addresses, id), self.seed);
        self.expired_leases.fetch_add(client.run(stop), Ordering::Relaxed);
    }

    /// Checks that every watch delivers the same events up to `last_revision`, and returns them.
    fn merge_watches(&mut self, last_revision: i64) -> EventLog {
        let mut log = EventLog::default();
        for watch in &mut self.watches {
            let events = to_events(&watch.wait_for_revision(last_revision));
            // The first watch fills the log, and `merge` fails if it skipped a revision. For the
            // later watches, `merge` compares each revision with the log.
            log.merge(&events).unwrap();
            assert_eq!(events.last().unwrap().at.main, Revision(last_revision));
        }
        log
    }
}

/// Counts the connections of the watches, except for each watch's first.
fn resumption_count(watches: &[ResumingWatch]) -> u64 {
    watches.iter().map(|watch| watch.connection_count().saturating_sub(1)).sum()
}

/// Converts watch changes to events. One revision can change several keys, as a transaction does.
/// An event's position is the revision (`main`) and its index within that revision (`sub`). Watches
/// do not report the index, so this counts from 0 in the order of delivery.
fn to_events(changes: &[Change]) -> Vec<Event> {
    let mut events = Vec::new();
    for same_revision in changes.chunk_by(|a, b| a.revision == b.revision) {
        for (sub, change) in (0..).zip(same_revision) {
            events.push(Event {
                at: KeyRev::new(change.revision, sub),
                key: change.key.as_slice().into(),
                value: change.value.as_deref().map(Into::into),
            });
        }
    }
    events
}
