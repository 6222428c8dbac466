//! The lessor: its rules one by one, and random runs compared with a model of what clients were
//! promised.
//!
//! `SEED=n cargo test --test core lease::random` repeats one run, and `SEEDS=n` makes that many.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use solder_base::types::{Command, LeaseId, LeaseRemaining, Outcome, Revision, Term};
use solder_core::lease::{self, LeaseChange, Lessor, Options, Renewal};
use test_support::random;

const TERM: Term = Term(3);

fn s(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

fn ms(milliseconds: u64) -> Duration {
    Duration::from_millis(milliseconds)
}

fn granted(id: i64, ttl_s: i64) -> LeaseChange {
    LeaseChange::Granted { id: LeaseId(id), ttl_s }
}

fn revoke(id: i64) -> Command {
    Command::LeaseRevoke { id: LeaseId(id), only_in: Some(TERM) }
}

fn record(leases: &[(i64, i64)]) -> Command {
    let leases =
        leases.iter().map(|&(id, remaining_s)| LeaseRemaining { id: LeaseId(id), remaining_s });
    Command::LeaseCheckpoint { leases: leases.collect(), only_in: Some(TERM) }
}

fn recorded(command: &Command) -> LeaseChange {
    match command {
        Command::LeaseCheckpoint { leases, .. } => LeaseChange::Checkpointed(leases.clone()),
        other => panic!("{other:?} records nothing"),
    }
}

/// A lessor that leads since time 0.
fn lessor() -> Lessor {
    let mut lessor = Lessor::new(Options::default());
    lessor.promote(TERM, s(0));
    lessor
}

#[test]
fn a_lease_expires_on_time_and_is_revoked_once() {
    let mut lessor = lessor();
    lessor.apply(&granted(1, 5), s(1));
    lessor.apply(&granted(2, 4), s(3));
    assert_eq!(lessor.ids(), [LeaseId(1), LeaseId(2)]);
    assert_eq!(lessor.deadline(), Some(s(6)));
    assert_eq!(lessor.take_due(s(6) - Duration::from_nanos(1)), []);
    assert_eq!(lessor.take_due(s(6)), [revoke(1)]);
    assert_eq!((lessor.take_due(s(6)), lessor.deadline()), (vec![], Some(s(7))));
    lessor.apply(&LeaseChange::Revoked { id: LeaseId(1) }, s(6));
    assert_eq!(lessor.time_to_live(LeaseId(1), s(6)), None);
    assert_eq!(lessor.time_to_live(LeaseId(2), s(6)), Some((s(1), 4)));
}

#[test]
fn refused_proposals_are_repeated_and_those_with_unknown_outcome_are_not() {
    let mut lessor = lessor();
    lessor.apply(&granted(1, 5), s(0));
    assert_eq!(lessor.take_due(s(5)), [revoke(1)]);
    lessor.on_rejected(&revoke(1), ms(5100));
    assert_eq!((lessor.take_due(ms(5099)), lessor.deadline()), (vec![], Some(ms(5100))));
    assert_eq!(lessor.take_due(ms(5100)), [revoke(1)]);
    assert_eq!((lessor.take_due(s(1000)), lessor.deadline()), (vec![], None));
    // A refusal from another term does not count.
    lessor.on_rejected(&Command::LeaseRevoke { id: LeaseId(1), only_in: Some(Term(2)) }, s(1001));
    assert_eq!(lessor.take_due(s(2000)), []);
}

#[test]
fn a_short_ttl_is_raised_to_the_minimum() {
    assert_eq!([-1, 0, 1, 2, 3].map(|asked| lessor().granted_ttl_s(asked)), [2, 2, 2, 2, 3]);
    assert_eq!([100, 1000, 1400].map(|election| lease::ttl_min_s(ms(election))), [1, 2, 3]);
}

#[test]
fn a_renewal_writes_nothing() {
    let mut lessor = lessor();
    lessor.apply(&granted(1, 5), s(0));
    lessor.apply(&granted(2, 5000), s(0));
    for second in (4..4000).step_by(4) {
        assert_eq!(lessor.keep_alive(LeaseId(1), s(second)), Renewal::Renewed(5));
        assert_eq!(lessor.keep_alive(LeaseId(2), s(second)), Renewal::Renewed(5000));
        assert_eq!(lessor.take_due(s(second)), []);
    }
    assert_eq!(lessor.keep_alive(LeaseId(9), s(0)), Renewal::NotFound);
}

/// etcd#15247: a client learns that its lease is gone only once that is true, and never that it
/// lives when it may be revoked.
#[test]
fn an_expired_lease_is_not_renewed() {
    let mut lessor = lessor();
    lessor.apply(&granted(1, 5), s(0));
    assert_eq!(
        lessor.keep_alive(LeaseId(1), s(5)),
        Renewal::Expiring,
        "even before the revocation is proposed"
    );
    assert_eq!(lessor.take_due(s(5)), [revoke(1)]);
    assert_eq!(lessor.keep_alive(LeaseId(1), s(5)), Renewal::Expiring);
    assert!(lessor.is_expiring(LeaseId(1), s(5)));
    lessor.demote();
    assert!(!lessor.is_expiring(LeaseId(1), s(5)));
    assert_eq!(lessor.keep_alive(LeaseId(1), s(5)), Renewal::NotLeader);
    assert_eq!(
        (lessor.take_due(s(9)), lessor.deadline()),
        (vec![], None),
        "only the leader proposes"
    );
}

#[test]
fn long_leases_are_recorded_together() {
    let mut lessor = lessor();
    lessor.apply(&granted(1, 300), s(0));
    lessor.apply(&granted(2, 1000), s(10));
    lessor.apply(&granted(3, 2000), s(60));
    lessor.apply(&granted(4, 3000), s(100));
    // Lease 1 expires before the first record is due.
    assert_eq!(lessor.take_due(s(300)), [revoke(1)]);
    assert_eq!(lessor.deadline(), Some(s(310)));
    let first = record(&[(2, 700), (3, 1750)]);
    assert_eq!(lessor.take_due(s(310)), std::slice::from_ref(&first));
    assert_eq!(lessor.deadline(), Some(s(400)));
    lessor.apply(&recorded(&first), s(311));
    assert_eq!(
        lessor.take_due(ms(400_500)),
        [record(&[(4, 2700)])],
        "rather too much than too little"
    );
    // A lease is recorded again as long as it has much time left.
    assert_eq!(lessor.take_due(s(611)), [record(&[(2, 399), (3, 1449)])]);
}

#[test]
fn renewing_a_recorded_lease_records_it_again() {
    let mut lessor = lessor();
    lessor.apply(&granted(1, 1000), s(0));
    let less = record(&[(1, 700)]);
    assert_eq!(lessor.take_due(s(300)), std::slice::from_ref(&less));
    // The record may be applied already, although this board does not know that yet.
    let full = record(&[(1, 1000)]);
    assert_eq!(lessor.keep_alive(LeaseId(1), s(301)), Renewal::NeedsCheckpoint(1000, full.clone()));
    lessor.apply(&recorded(&less), s(302));
    assert_eq!(lessor.keep_alive(LeaseId(1), s(302)), Renewal::NeedsCheckpoint(1000, full.clone()));
    lessor.apply(&recorded(&full), s(303));
    lessor.apply(&recorded(&full), s(303));
    assert_eq!(lessor.keep_alive(LeaseId(1), s(304)), Renewal::Renewed(1000));
    // A refused record does not count.
    assert_eq!(lessor.take_due(s(604)), [record(&[(1, 700)])]);
    lessor.on_rejected(&record(&[(1, 700)]), ms(604_100));
    assert_eq!(lessor.take_due(ms(604_100)), [record(&[(1, 700)])]);
    lessor.on_rejected(&record(&[(1, 700)]), ms(604_200));
    assert_eq!(lessor.keep_alive(LeaseId(1), ms(604_150)), Renewal::Renewed(1000));
}

#[test]
fn a_new_leader_counts_from_the_recorded_times() {
    let mut lessor = Lessor::new(Options::default());
    lessor.restore([
        (LeaseId(1), 5, None),
        (LeaseId(2), 1000, Some(7)),
        (LeaseId(3), 6, Some(100)),
    ]);
    assert_eq!((lessor.take_due(s(50)), lessor.deadline()), (vec![], None));
    lessor.promote(TERM, s(100));
    assert_eq!(lessor.ids(), [LeaseId(1), LeaseId(3), LeaseId(2)]);
    let left = [1, 2, 3].map(|id| lessor.time_to_live(LeaseId(id), s(100)).expect("it is there").0);
    assert_eq!(left, [s(5), s(7), s(6)], "at most the full TTL");
    // In a new term, the count starts again.
    lessor.promote(Term(4), s(103));
    assert_eq!(lessor.deadline(), Some(s(108)));
}

#[test]
fn at_most_a_thousand_revocations_a_second() {
    let mut lessor = lessor();
    for id in 1..=2500 {
        lessor.apply(&granted(id, 10), s(0));
    }
    let (mut now, mut revoked) = (s(10), 0);
    while let Some(deadline) = lessor.deadline() {
        now = now.max(deadline);
        let due = lessor.take_due(now);
        assert!(!due.is_empty() && due.len() <= 100, "{} at {now:?}", due.len());
        revoked += due.len();
    }
    assert_eq!((revoked, now), (2500, s(10) + ms(2400)));
}

#[test]
fn the_largest_number_of_leases() {
    let mut lessor = Lessor::new(Options::default());
    lessor.restore((1..=65_536).map(|id| (LeaseId(id), 100 + id % 1000, None)));
    lessor.promote(TERM, s(0));
    for id in 1..=65_536 {
        assert!(matches!(lessor.keep_alive(LeaseId(id), s(50)), Renewal::Renewed(_)));
    }
    assert_eq!(lessor.deadline(), Some(s(150)));
    assert_eq!(lessor.ids().len(), 65_536);
    let long = (1..=65_536).filter(|id| 100 + id % 1000 > 300).count();
    assert_eq!(
        lessor.take_due(s(350)).len(),
        100 + long.div_ceil(1000),
        "a ration of revocations, and what to record"
    );
}

#[test]
fn the_effects_of_commands_on_leases() {
    let revision = Revision(1);
    let grant = Command::LeaseGrant { id: LeaseId(1), ttl_s: 2 }.encode();
    let done = Outcome::LeaseGranted { revision, id: LeaseId(1), ttl_s: 2 };
    assert_eq!(LeaseChange::from_applied(&grant, &done), Some(granted(1, 2)));
    assert_eq!(
        LeaseChange::from_applied(&revoke(1).encode(), &Outcome::LeaseRevoked { revision }),
        Some(LeaseChange::Revoked { id: LeaseId(1) })
    );
    let full = record(&[(1, 2)]);
    assert_eq!(
        LeaseChange::from_applied(&full.encode(), &Outcome::LeasesCheckpointed { revision }),
        Some(recorded(&full))
    );
    let refused = Outcome::Rejected(solder_base::types::Error::LeaseNotFound);
    assert_eq!(LeaseChange::from_applied(&revoke(1).encode(), &refused), None);
}

#[test]
fn random() {
    let mut seen = Seen::default();
    for seed in random::seed_range(0..300) {
        let run = std::panic::catch_unwind(|| {
            let mut board = Board::new(seed);
            (0..1500).for_each(|_| board.step());
            board.seen
        });
        let run = run.unwrap_or_else(|cause| {
            eprintln!("repeat it with: SEED={seed} cargo test --test core lease::random");
            std::panic::resume_unwind(cause)
        });
        seen.revoked += run.revoked;
        seen.restarts += run.restarts;
        seen.recorded += run.recorded;
    }
    let Seen { revoked, restarts, recorded } = seen;
    assert!(
        revoked > 10 && restarts > 3 && recorded > 3,
        "{revoked}, {restarts}, {recorded}: that tries little"
    );
}

#[derive(Default)]
struct Seen {
    revoked: usize,
    restarts: usize,
    recorded: usize,
}

fn revokes(command: &Command) -> Option<LeaseId> {
    match command {
        Command::LeaseRevoke { id, .. } => Some(*id),
        _ => None,
    }
}

/// A board that proposes, applies late, refuses, crashes and restarts.
struct Board {
    rng: fastrand::Rng,
    options: Options,
    lessor: Lessor,
    now: Duration,
    term: Term,
    next_id: i64,
    /// The applied leases: id, TTL, recorded time.
    store: BTreeMap<LeaseId, (i64, Option<i64>)>,
    /// Proposed commands, to be applied in this order. With each record of a renewal, the time
    /// until which the lease is then promised.
    log: VecDeque<(Command, Option<Duration>)>,
    /// The time until which clients may rely on a lease, by this board's clock.
    promised: BTreeMap<LeaseId, Duration>,
    /// The latest time at which a lease must be gone if it is not renewed.
    at_most: BTreeMap<LeaseId, Duration>,
    seen: Seen,
}

/// The possible delay until a revocation is in the log: refusals, the limit per time, and the size
/// of a step.
const SLACK: Duration = Duration::from_secs(20);

impl Board {
    fn new(seed: u64) -> Board {
        let rng = fastrand::Rng::with_seed(seed);
        let options = Options {
            checkpoint_interval: s(30),
            checkpoint_window: s(5),
            checkpoint_leases_max: 3,
            revoke_rate_max: 2,
            ..Options::default()
        };
        let mut lessor = Lessor::new(options);
        lessor.promote(Term(1), s(0));
        Board {
            rng,
            options,
            lessor,
            now: s(0),
            term: Term(1),
            next_id: 1,
            store: BTreeMap::new(),
            log: VecDeque::new(),
            promised: BTreeMap::new(),
            at_most: BTreeMap::new(),
            seen: Seen::default(),
        }
    }

    fn step(&mut self) {
        match self.rng.u32(..100) {
            0..10 => {
                let ttl_s = [2, 5, 20, 31, 60, 300][self.rng.usize(..6)];
                self.log
                    .push_back((Command::LeaseGrant { id: LeaseId(self.next_id), ttl_s }, None));
                self.next_id += 1;
            }
            10..30 => self.keep_alive(),
            30..32 => {
                if let Some(id) = self.some_lease() {
                    self.log.push_back((Command::LeaseRevoke { id, only_in: None }, None));
                }
            }
            32..33 => self.restart(),
            33..55 => self.apply(),
            _ => self.pass(),
        }
        self.propose_due();
        for (id, at_most) in &self.at_most {
            let late = self.now > *at_most + SLACK;
            let proposed = || self.log.iter().any(|(command, _)| revokes(command) == Some(*id));
            assert!(
                !late || proposed(),
                "lease {id} lives at {:?}, it was to end at {at_most:?}",
                self.now
            );
        }
    }

    fn some_lease(&mut self) -> Option<LeaseId> {
        let place = self.rng.usize(..self.store.len().max(1));
        self.store.keys().nth(place).copied()
    }

    fn pass(&mut self) {
        let most = [10, 500, 3000][self.rng.usize(..3)];
        self.now += ms(self.rng.u64(..most));
    }

    fn propose_due(&mut self) {
        for command in self.lessor.take_due(self.now) {
            if let Command::LeaseRevoke { id, only_in } = &command {
                assert_eq!(*only_in, Some(self.term));
                assert!(
                    self.promised[id] <= self.now,
                    "{id} is promised until {:?}, not {:?}",
                    self.promised[id],
                    self.now
                );
                let twice = self.log.iter().any(|(other, _)| *other == command);
                assert!(!twice, "{command:?} is under way already");
            }
            self.propose(command, None);
        }
        let overdue = self.lessor.deadline().is_some_and(|deadline| deadline <= self.now);
        assert!(
            !overdue,
            "nothing more is due now, but {:?} <= {:?}",
            self.lessor.deadline(),
            self.now
        );
    }

    /// Adds the command to the log, or refuses it at once.
    fn propose(&mut self, command: Command, renewed: Option<Duration>) {
        if self.rng.u8(..10) == 0 {
            self.lessor.on_rejected(&command, self.now + ms(100));
        } else {
            self.log.push_back((command, renewed));
        }
    }

    fn keep_alive(&mut self) {
        let Some(id) = self.some_lease() else { return };
        match self.lessor.keep_alive(id, self.now) {
            Renewal::Renewed(ttl_s) => {
                let (recorded_ttl_s, recorded) = self.store[&id];
                assert_eq!((ttl_s, recorded), (recorded_ttl_s, None));
                self.promise(id, self.now, ttl_s);
            }
            Renewal::NeedsCheckpoint(ttl_s, command) => {
                let until = self.now + s(ttl_s as u64);
                self.at_most.insert(id, until);
                self.propose(command, Some(until));
            }
            Renewal::Expiring => assert!(self.promised[&id] <= self.now),
            other => panic!("{id} is there, and we lead: {other:?}"),
        }
    }

    fn promise(&mut self, id: LeaseId, from: Duration, ttl_s: i64) {
        let until = from + s(ttl_s as u64);
        self.promised.insert(id, until);
        self.at_most.insert(id, until);
    }

    fn apply(&mut self) {
        for _ in 0..self.rng.usize(1..6) {
            let Some((command, renewed)) = self.log.pop_front() else { return };
            self.apply_one(command, renewed);
        }
    }

    fn apply_one(&mut self, command: Command, renewed: Option<Duration>) {
        let change = match &command {
            Command::LeaseGrant { id, ttl_s } => {
                self.store.insert(*id, (*ttl_s, None));
                self.promise(*id, self.now, *ttl_s);
                granted(id.0, *ttl_s)
            }
            Command::LeaseRevoke { id, only_in } => {
                if self.store.remove(id).is_none() {
                    return self.lessor.on_rejected(&command, self.now + s(60));
                }
                self.seen.revoked += usize::from(only_in.is_some());
                self.promised.remove(id);
                self.at_most.remove(id);
                LeaseChange::Revoked { id: *id }
            }
            command => {
                self.record(command, renewed);
                recorded(command)
            }
        };
        self.lessor.apply(&change, self.now);
    }

    fn record(&mut self, command: &Command, renewed: Option<Duration>) {
        let Command::LeaseCheckpoint { leases, .. } = command else { panic!("{command:?}") };
        for &LeaseRemaining { id, remaining_s } in leases {
            let Some(lease) = self.store.get_mut(&id) else { continue };
            lease.1 = Some(remaining_s).filter(|&left_s| left_s < lease.0);
            self.seen.recorded += usize::from(renewed.is_none());
            if let Some(until) = renewed {
                let promised = self.promised.get_mut(&id).expect("it was granted");
                *promised = until.max(*promised);
            }
        }
    }

    /// Entries that are not applied may be lost, or be applied first. The time without a leader
    /// does not count.
    fn restart(&mut self) {
        self.seen.restarts += 1;
        let kept = self.rng.usize(..=self.log.len());
        let log: Vec<_> = self.log.drain(..).take(kept).collect();
        let crashed = self.now;
        log.into_iter().for_each(|(command, _)| self.apply_one(command, None));
        self.now += s(self.rng.u64(..100));
        self.term = self.term.next();
        self.lessor = Lessor::new(self.options);
        self.lessor
            .restore(self.store.iter().map(|(id, (ttl_s, recorded_s))| (*id, *ttl_s, *recorded_s)));
        self.lessor.promote(self.term, self.now);
        for (id, (ttl_s, _)) in &self.store {
            let promised = self.promised.get_mut(id).expect("it was granted");
            *promised = self.now + promised.saturating_sub(crashed);
            // The time between two records is granted twice. A short lease gets its whole time
            // again.
            let given_twice = (self.options.checkpoint_interval + self.options.checkpoint_window)
                .min(s(*ttl_s as u64));
            let at_most = self.at_most.get_mut(id).expect("it was granted");
            let left = at_most.saturating_sub(crashed);
            *at_most = self.now + (left + given_twice + SLACK).min(s(*ttl_s as u64));
        }
    }
}
