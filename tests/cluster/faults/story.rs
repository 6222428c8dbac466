//! One cluster under load with random faults, and the check of everything that its clients saw.

use std::collections::BTreeSet;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread;
use std::time::Duration;

use solder_base::types::{KeyRev, Revision};
use test_support::checkers::linearizable::judge;
use test_support::checkers::truth::{EMPTY, Event, Truth};
use test_support::cluster::Cluster;
use test_support::skip;
use test_support::skip::print_uncaptured;
use test_support::wait::TIMEOUT;
use test_support::watch::{Change, ResumingWatch};

use super::boards::{assert_small, start_cluster, until_written};
use super::bulk::Bulk;
use super::inject::{self, Fault, InjectFaults};
use super::knobs::Knobs;
use super::leases::{self, Keeper};
use crate::storage::history::clerk::{Book, Clerk, KEYS};

/// Errors that are allowed from a cluster without a leader, or under too much load.
const EXCUSED: &[&str] =
    &["future revision", "too many requests", "not leader", "database space exceeded"];

/// The number of clients that know all members; the others know only one.
const ROVING: u64 = 3;
const KEEPERS: u64 = 4;

/// Clients change to another member after this time, like etcd's robustness tests. Then the outcome
/// of the call is unknown.
const HASTE: Duration = Duration::from_millis(200);

/// Ends the clients, whatever happens to the test.
pub(crate) struct Ending<'a>(pub(crate) &'a AtomicBool);

impl Drop for Ending<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// Everything that is observed and recorded beside the faults.
pub(crate) struct Story {
    seed: u64,
    book: Mutex<Book>,
    watches: Vec<ResumingWatch>,
    stop: AtomicBool,
    leases_ended: AtomicU64,
}

impl Story {
    /// Watches from the first revision on, before the first write.
    pub(crate) fn begin(cluster: &Cluster, seed: u64) -> Story {
        let follow = |member| {
            let mut addresses = cluster.addresses();
            addresses.rotate_left(member);
            ResumingWatch::across(&addresses, b"", EMPTY.next().0)
        };
        Story {
            seed,
            book: Mutex::default(),
            watches: cluster.all().into_iter().map(follow).collect(),
            stop: AtomicBool::new(false),
            leases_ended: AtomicU64::new(0),
        }
    }

    /// Runs clients while `happenings` goes on.
    pub(crate) fn under_load(&self, cluster: &mut Cluster, happenings: impl FnOnce(&mut Cluster)) {
        let addresses = cluster.addresses();
        let members = addresses.len() as u64;
        self.stop.store(false, Ordering::Relaxed);
        thread::scope(|scope| {
            let _ending = Ending(&self.stop);
            for number in 0..members + ROVING {
                let known = match addresses.get(number as usize) {
                    Some(address) => vec![*address],
                    None => rotated(&addresses, number),
                };
                let mut clerk = Clerk::new(number, &known, self.seed).excusing(EXCUSED);
                if known.len() > 1 {
                    clerk = clerk.patient_for(HASTE);
                }
                scope.spawn(move || self.write(clerk));
            }
            for number in 0..KEEPERS {
                let mut keeper = Keeper::new(number, &rotated(&addresses, number), self.seed);
                scope.spawn(move || {
                    let ended = keeper.run(&self.stop);
                    self.leases_ended.fetch_add(ended, Ordering::Relaxed);
                });
            }
            let mut bulk = Bulk::new(&addresses, self.seed);
            scope.spawn(move || bulk.run(&self.stop));
            happenings(cluster);
        });
    }

    fn write(&self, mut clerk: Clerk) {
        while !self.stop.load(Ordering::Relaxed) {
            let watched = self.watches.iter().map(ResumingWatch::last_revision).min();
            clerk.call(&self.book, watched.expect("there is a watch"));
            // Several clusters share a machine, and the history must not become too long to check.
            thread::sleep(Duration::from_millis(2));
        }
    }

    /// Once there are no faults and no writes any more, checks that all observations are
    /// consistent.
    pub(crate) fn judge(mut self, cluster: &Cluster) {
        let addresses = cluster.addresses();
        leases::all_end(&mut cluster.boards[cluster.newest_leader()].client());
        let readers = addresses.len() as u64 + ROVING;
        for (number, address) in (readers..).zip(&addresses) {
            Clerk::new(number, &[*address], self.seed).look_at_all(&self.book);
        }
        let last = cluster.client(0).retry(TIMEOUT, |client| client.get(KEYS[0])).revision;
        cluster.assert_equal_at(last);
        let mut truth = Truth::default();
        for watch in &mut self.watches {
            let told = events(&watch.wait_for_revision(last));
            truth.learn(&told).unwrap_or_else(|why| panic!("a watch: {why}"));
            assert_eq!(
                told.last().map(|event| event.at.main),
                Some(Revision(last)),
                "a watch ends elsewhere"
            );
        }
        let history = self.book.into_inner().expect("no thread panicked").history;
        let calls = history.calls();
        let answered = calls.iter().filter(|call| call.answered.is_some()).count();
        print_uncaptured(&format!(
            "{} calls, {} without an answer, {last} revisions, {} leases seen to end, watches resumed {} times",
            calls.len(),
            calls.len() - answered,
            self.leases_ended.into_inner(),
            self.watches
                .iter()
                .map(|watch| watch.connection_count().saturating_sub(1))
                .sum::<u64>(),
        ));
        judge(&history, Some(&truth)).unwrap_or_else(|why| panic!("not linearizable: {why}"));
    }
}

/// Random faults, one or several at a time. The cluster must recover after each round.
pub(crate) fn by_chance(members: usize, seed: u64, rounds: u64, args: &[&str]) {
    let mut rng = fastrand::Rng::with_seed(seed);
    let knobs = Knobs::draw(args, &mut rng);
    println!("{knobs:?}");
    let Some(mut cluster) = start_cluster(members, knobs) else { return };
    let story = Story::begin(&cluster, seed);
    let (mut bag, mut skipped) = (Vec::new(), BTreeSet::new());
    story.under_load(&mut cluster, |cluster| {
        for round in 0..rounds {
            let what: Vec<Fault> =
                (0..rng.usize(1..=4)).map(|_| draw(&mut bag, &mut rng)).collect();
            println!("round {round}: {what:?}");
            for (place, fault) in what.iter().enumerate() {
                // For later faults of a round, the cluster may have no leader any more.
                if place == 0 || fault.needs_nobody() {
                    let had = cluster.inflict(*fault, &mut rng);
                    skipped.extend((!had).then(|| format!("{fault:?}")));
                    inject::a_while(&mut rng);
                }
            }
            cluster.heal();
            let written = until_written(&cluster.addresses(), TIMEOUT);
            written.unwrap_or_else(|why| panic!("after {what:?}: {why}\n{}", cluster.log_tails()));
        }
    });
    for fault in skipped {
        skip::unsupported(&format!("the kernel cannot inject {fault}"));
    }
    assert_small(&cluster);
    story.judge(&cluster);
}

/// Draws a fault. Each occurs once before any is repeated.
fn draw(bag: &mut Vec<Fault>, rng: &mut fastrand::Rng) -> Fault {
    if bag.is_empty() {
        bag.extend(inject::ALL);
        rng.shuffle(bag);
    }
    bag.pop().expect("it was filled")
}

fn rotated<T: Clone>(all: &[T], by: u64) -> Vec<T> {
    let mut all = all.to_vec();
    let by = by as usize % all.len();
    all.rotate_left(by);
    all
}

/// Numbers the changes within each revision, in their order.
fn events(changes: &[Change]) -> Vec<Event> {
    let revisions = changes.chunk_by(|a, b| a.revision == b.revision);
    let numbered = revisions.flat_map(|revision| (0..).zip(revision));
    numbered
        .map(|(sub, change)| Event {
            at: KeyRev::new(change.revision, sub),
            key: change.key.as_slice().into(),
            value: change.value.as_ref().map(|value| value.as_slice().into()),
        })
        .collect()
}
