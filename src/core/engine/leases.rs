//! Drives the lessor: promotes or demotes it when
//! leadership changes.
//!
//! The *lessor* tracks the leases' deadlines. Only a *promoted* lessor renews or expires leases. A
//! new leader promotes its lessor after a *barrier*: a linearizable read, which proves that all
//! entries from earlier terms are applied.

use std::time::Duration;

use solder_base::types::{Command, LeaseId, Term};
use solder_mvcc::lease::{self, LeaseChange, Lessor, Options};
use solder_mvcc::store::Lease;

/// The retry delay for a command that was rejected before it reached the Raft log.
const SHORT_RETRY_DELAY: Duration = Duration::from_millis(100);

/// The retry delay for a command that was rejected when it was applied (CORRUPT alarm). It is long
/// because each attempt costs a log entry.
const LONG_RETRY_DELAY: Duration = Duration::from_secs(60);

/// The lessor and its promotion state. Each `now` is the member's uptime.
pub(crate) struct Leases {
    pub(crate) lessor: Lessor,
    /// The term in which a linearizable read is pending. If the read succeeds, the lessor is
    /// promoted.
    barrier_term: Option<Term>,
}

impl Leases {
    pub(crate) fn new(options: Options, election: Duration) -> Leases {
        let lessor = Lessor::new(Options { ttl_min_s: lease::ttl_min_s(election), ..options });
        Leases { lessor, barrier_term: None }
    }

    /// Replaces all leases.
    pub(crate) fn restore(&mut self, leases: Vec<(LeaseId, Lease)>) {
        let leases = leases.into_iter().map(|(id, lease)| (id, lease.ttl_s, lease.remaining_s));
        self.lessor.restore(leases);
    }

    /// The election timeout determines the shortest TTL.
    pub(crate) fn set_election_timeout(&mut self, election: Duration) {
        self.lessor.set_ttl_min(lease::ttl_min_s(election));
    }

    pub(crate) fn on_applied(&mut self, changes: &[LeaseChange], now: Duration) {
        for change in changes {
            self.lessor.apply(change, now);
        }
    }

    /// Updates the leadership state. `term` is `Some` if this member is the Raft leader. Returns
    /// true if the caller must start a linearizable read to find out when the leader is ready to
    /// serve.
    pub(crate) fn set_leader_term(&mut self, term: Option<Term>) -> bool {
        if self.lessor.leader_term() == term {
            return false;
        }
        self.lessor.demote();

        let needs_barrier = term.is_some() && self.barrier_term != term;
        if needs_barrier {
            self.barrier_term = term;
        }
        needs_barrier
    }

    /// Handles the result of the read that `set_leader_term` asked for. `term` is `Some` if this
    /// member is still the leader.
    pub(crate) fn on_barrier_done(&mut self, succeeded: bool, term: Option<Term>, now: Duration) {
        let barrier_term = self.barrier_term.take();
        let Some(term) = term else { return };

        if succeeded && barrier_term == Some(term) {
            self.lessor.promote(term, now);
        }
    }

    /// Takes the revocations and checkpoints that the leader has to propose now.
    pub(crate) fn due_commands(&mut self, now: Duration) -> Vec<Command> {
        self.lessor.take_due(now)
    }

    /// Tells the lessor that one of its commands was rejected and will not take effect, and when to
    /// retry it.
    pub(crate) fn on_rejected(&mut self, command: &Command, was_in_log: bool, now: Duration) {
        let delay = if was_in_log { LONG_RETRY_DELAY } else { SHORT_RETRY_DELAY };
        let retry_at = now + delay;
        self.lessor.on_rejected(command, retry_at);
    }
}
