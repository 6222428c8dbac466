//! Runs the lessor on a simulated leader that applies commands late, rejects proposals and
//! restarts.
//!
//! Clients grant, renew and revoke leases at random. For each lease, a model keeps two bounds:
//!
//! - The lease must not be revoked before the time that was promised to its client.
//! - Unless it is renewed, its revocation must be proposed soon after it expires. A restart may
//!   only add the time that has passed since the last checkpoint of the lease's remaining time.
//!
//! The *lessor* tracks the remaining time of each lease on the leader. It has no clock and does no
//! I/O: `take_due` returns the commands to propose to Raft. These are revocations of expired
//! leases, and *checkpoints*, which store the remaining time so that it survives a restart.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use fastrand::Rng;
use solder_base::types::{Command, LeaseId, LeaseRemaining, Term};
use solder_mvcc::lease::{LeaseChange, Lessor, Options, Renewal};
use test_support::random;

use super::{millis, secs};

const STEPS_PER_RUN: u32 = 1500;

/// How late a revocation may be proposed. Rejections, the rate limit and jumps of the clock delay
/// it.
const REVOCATION_DELAY_MAX: Duration = Duration::from_secs(20);

#[test]
fn leases_expire_neither_early_nor_late() {
    let mut total = Coverage::default();
    random::run_seeds(
        random::seed_range(0..300),
        |seed| Ok(SimLeader::new(seed).run()),
        |coverage| {
            total.expirations += coverage.expirations;
            total.restarts += coverage.restarts;
            total.checkpoints += coverage.checkpoints;
        },
    );

    // Guard against a workload that tests nothing.
    assert!(total.expirations > 10 && total.restarts > 3 && total.checkpoints > 3, "{total:?}");
}

#[derive(Debug, Default)]
struct Coverage {
    expirations: usize,
    restarts: usize,
    checkpoints: usize,
}

/// What the store holds for a lease, and the model's bounds for its end.
struct LeaseModel {
    ttl_s: i64,
    /// The remaining time in the last checkpoint, if that is less than the TTL. After a restart,
    /// the lessor counts down from this value, or else from the full TTL.
    checkpoint_s: Option<i64>,
    /// The client may rely on the lease until this time.
    promised_until: Duration,
    /// The lease must expire by this time.
    expires_by: Duration,
}

struct Proposal {
    command: Command,
    /// If a renewal waits for this command: the time that its client is promised once it is
    /// applied.
    renews_until: Option<Duration>,
}

struct SimLeader {
    rng: Rng,
    options: Options,
    lessor: Lessor,
    now: Duration,
    term: Term,
    /// Lease ids are never reused within a run.
    next_lease_id: i64,
    /// The leases in the imaginary store. They survive a restart, which restores the lessor from
    /// them.
    leases: BTreeMap<LeaseId, LeaseModel>,
    /// Proposals that are in the Raft log but not applied yet.
    unapplied: VecDeque<Proposal>,
    coverage: Coverage,
}

impl SimLeader {
    fn new(seed: u64) -> SimLeader {
        // A short run reaches these intervals and limits often.
        let options = Options {
            checkpoint_interval: secs(30),
            checkpoint_window: secs(5),
            checkpoint_leases_max: 3,
            revoke_rate_max: 2,
            ..Options::default()
        };
        let mut lessor = Lessor::new(options);
        lessor.promote(Term(1), secs(0));

        SimLeader {
            rng: Rng::with_seed(seed),
            options,
            lessor,
            now: secs(0),
            term: Term(1),
            next_lease_id: 1,
            leases: BTreeMap::new(),
            unapplied: VecDeque::new(),
            coverage: Coverage::default(),
        }
    }

    fn run(mut self) -> Coverage {
        for _ in 0..STEPS_PER_RUN {
            match self.rng.u32(..100) {
                0..10 => self.grant(),
                10..30 => self.keep_alive(),
                30..32 => self.revoke(),
                32 => self.restart(),
                33..55 => self.apply_some(),
                _ => self.advance_clock(),
            }
            self.propose_due_commands();
            self.assert_no_lease_is_overdue();
        }
        self.coverage
    }

    fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
        choices[self.rng.usize(..choices.len())]
    }

    fn random_lease(&mut self) -> Option<LeaseId> {
        let position = self.rng.usize(..self.leases.len().max(1));
        self.leases.keys().nth(position).copied()
    }

    fn advance_clock(&mut self) {
        let step_max = self.pick(&[10, 500, 3000]);
        self.now += millis(self.rng.u64(..step_max));
    }

    fn grant(&mut self) {
        let ttl_s = self.pick(&[2, 5, 20, 31, 60, 300]);
        let command = Command::LeaseGrant { id: LeaseId(self.next_lease_id), ttl_s };
        self.next_lease_id += 1;
        self.unapplied.push_back(Proposal { command, renews_until: None });
    }

    fn revoke(&mut self) {
        let Some(id) = self.random_lease() else { return };
        let command = Command::LeaseRevoke { id, only_in: None };
        self.unapplied.push_back(Proposal { command, renews_until: None });
    }

    fn keep_alive(&mut self) {
        let Some(id) = self.random_lease() else { return };
        let lease = self.leases.get_mut(&id).unwrap();

        match self.lessor.keep_alive(id, self.now) {
            Renewal::Renewed(ttl_s) => {
                // With a checkpoint in the store, a restart would break this promise.
                assert_eq!(lease.checkpoint_s, None);
                assert_eq!(ttl_s, lease.ttl_s);
                lease.expires_by = self.now + secs(ttl_s as u64);
                lease.promised_until = lease.expires_by;
            }
            // The lessor has restarted the timer, but the client gets its promise only when the
            // command that resets the stored checkpoint is applied.
            Renewal::NeedsCheckpoint(ttl_s, command) => {
                lease.expires_by = self.now + secs(ttl_s as u64);
                let renews_until = Some(lease.expires_by);
                self.propose(Proposal { command, renews_until });
            }
            // The lease has expired and only awaits its revocation, so the promise must be over.
            Renewal::Expiring => assert!(lease.promised_until <= self.now),
            other => panic!("the leader responded {other:?} for the existing lease {id}"),
        }
    }

    /// Appends one of the lessor's proposals to the log. One in ten is rejected instead.
    fn propose(&mut self, proposal: Proposal) {
        if self.rng.u8(..10) == 0 {
            let retry_at = self.now + millis(100);
            self.lessor.on_rejected(&proposal.command, retry_at);
        } else {
            self.unapplied.push_back(proposal);
        }
    }

    fn propose_due_commands(&mut self) {
        let now = self.now;
        for command in self.lessor.take_due(now) {
            if let Command::LeaseRevoke { id, only_in } = command {
                let promised = self.leases[&id].promised_until;
                assert!(promised <= now, "lease {id} is revoked at {now:?}, before {promised:?}");
                // `only_in` makes the revocation valid only in this term. The next leader restarts
                // the timers, and may renew the lease.
                assert_eq!(only_in, Some(self.term));

                let is_duplicate = self.unapplied.iter().any(|other| other.command == command);
                assert!(!is_duplicate, "{command:?} is proposed twice");
            }
            self.propose(Proposal { command, renews_until: None });
        }

        // A deadline that is not in the future would make the server spin.
        if let Some(deadline) = self.lessor.deadline() {
            assert!(deadline > now, "nothing is due at {now:?}, but the deadline is {deadline:?}");
        }
    }

    /// Checks that the revocation of an overdue lease is in the log. How late it is applied is up
    /// to the simulation, and not the lessor.
    fn assert_no_lease_is_overdue(&self) {
        for (&id, lease) in &self.leases {
            if self.now > lease.expires_by + REVOCATION_DELAY_MAX {
                let overdue = self.now - lease.expires_by;
                assert!(self.is_being_revoked(id), "lease {id} is {overdue:?} overdue");
            }
        }
    }

    fn is_being_revoked(&self, lease: LeaseId) -> bool {
        let mut commands = self.unapplied.iter().map(|proposal| &proposal.command);
        commands.any(|command| matches!(command, Command::LeaseRevoke { id, .. } if *id == lease))
    }

    fn apply_some(&mut self) {
        for _ in 0..self.rng.usize(1..6) {
            let Some(proposal) = self.unapplied.pop_front() else { return };
            self.apply(proposal);
        }
    }

    /// Applies a command to the model, and reports the result to the lessor.
    fn apply(&mut self, proposal: Proposal) {
        let change = match proposal.command {
            Command::LeaseGrant { id, ttl_s } => {
                let end = self.now + secs(ttl_s as u64);
                let lease =
                    LeaseModel { ttl_s, checkpoint_s: None, promised_until: end, expires_by: end };
                self.leases.insert(id, lease);
                LeaseChange::Granted { id, ttl_s }
            }
            Command::LeaseRevoke { id, only_in } => {
                if self.leases.remove(&id).is_none() {
                    // The lease is already gone, so the store would reject this revocation.
                    let retry_at = self.now + secs(60);
                    self.lessor.on_rejected(&proposal.command, retry_at);
                    return;
                }
                // Only the lessor's own revocations are tied to a term.
                if only_in.is_some() {
                    self.coverage.expirations += 1;
                }
                LeaseChange::Revoked { id }
            }
            Command::LeaseCheckpoint { leases, .. } => {
                self.apply_checkpoint(&leases, proposal.renews_until);
                LeaseChange::Checkpointed(leases)
            }
            other => panic!("unexpected command {other:?}"),
        };
        self.lessor.apply(&change, self.now);
    }

    fn apply_checkpoint(&mut self, leases: &[LeaseRemaining], renews_until: Option<Duration>) {
        for &LeaseRemaining { id, remaining_s } in leases {
            let Some(lease) = self.leases.get_mut(&id) else { continue };
            lease.checkpoint_s = (remaining_s < lease.ttl_s).then_some(remaining_s);

            match renews_until {
                Some(until) => lease.promised_until = lease.promised_until.max(until),
                None => self.coverage.checkpoints += 1,
            }
        }
    }

    /// Crashes, and becomes the leader again after some downtime.
    fn restart(&mut self) {
        self.coverage.restarts += 1;

        // Part of the log survives and is applied, but no client gets a response.
        let surviving = self.rng.usize(..=self.unapplied.len());
        for proposal in std::mem::take(&mut self.unapplied).into_iter().take(surviving) {
            self.apply(Proposal { renews_until: None, ..proposal });
        }

        let crashed_at = self.now;
        self.now += secs(self.rng.u64(..100));
        self.term = self.term.next();

        let stored = self.leases.iter().map(|(&id, lease)| (id, lease.ttl_s, lease.checkpoint_s));
        self.lessor = Lessor::new(self.options);
        self.lessor.restore(stored);
        self.lessor.promote(self.term, self.now);

        self.move_bounds_after_restart(crashed_at);
    }

    /// Downtime does not count against a lease, so the time that was left at the crash starts again
    /// now.
    fn move_bounds_after_restart(&mut self, crashed_at: Duration) {
        // A lease may also gain time, because the lessor counts from the last checkpoint and
        // forgets what has passed since. A checkpoint is due one interval after the previous one,
        // or after a renewal. The other two terms are slack for checkpoints that are rounded up,
        // rejected or applied late. A lease never gets more than its TTL.
        let checkpoint_age_max = self.options.checkpoint_interval + self.options.checkpoint_window;
        let regained_max = checkpoint_age_max + REVOCATION_DELAY_MAX;
        for lease in self.leases.values_mut() {
            lease.promised_until = self.now + lease.promised_until.saturating_sub(crashed_at);

            let remaining_max = lease.expires_by.saturating_sub(crashed_at) + regained_max;
            lease.expires_by = self.now + remaining_max.min(secs(lease.ttl_s as u64));
        }
    }
}
