//! Drives the lessor from the event loop: supplies the time, and promotes or demotes it when leadership changes.

use std::{
    mem,
    time::{Duration, Instant},
};

use solder_base::types::{Command, LeaseId, Term};
use solder_core::{
    lease::{self, Change, Lessor, Options},
    store::{self, StoreError},
};

/// The retry delay for a command that was rejected before it reached the Raft log.
const AGAIN_SOON: Duration = Duration::from_millis(100);

/// The retry delay for a command that was rejected when it was applied (CORRUPT alarm). It is long because each attempt
/// costs a log entry.
const AGAIN_LATER: Duration = Duration::from_secs(60);

/// The lessor, its clock, and its promotion state.
pub(crate) struct Leases {
    pub(crate) lessor: Lessor,
    since: Instant,
    /// The term in which a linearizable read is pending. If the read succeeds, the lessor is promoted.
    asked_in: Option<Term>,
}

impl Leases {
    pub(crate) fn new(options: Options, store: &store::Store) -> Result<Leases, StoreError> {
        let mut leases = Leases { lessor: Lessor::new(options), since: Instant::now(), asked_in: None };
        leases.restore(store.leases()?);
        Ok(leases)
    }

    /// Replaces all leases.
    pub(crate) fn restore(&mut self, leases: Vec<(LeaseId, store::Lease)>) {
        let leases = leases.into_iter();
        self.lessor.restore(leases.map(|(id, lease)| (id, lease.ttl_s, lease.remaining_s)));
    }

    /// The election timeout determines the shortest TTL.
    pub(crate) fn set_election(&mut self, election: Duration) {
        self.lessor.set_ttl_min(lease::ttl_min_s(election));
    }

    pub(crate) fn now(&self) -> Duration {
        self.since.elapsed()
    }

    pub(crate) fn at(&self, moment: Duration) -> Instant {
        self.since + moment
    }

    pub(crate) fn applied(&mut self, changes: &[Change]) {
        let now = self.now();
        changes.iter().for_each(|change| self.lessor.applied(change, now));
    }

    /// Updates the leadership state. `term` is `Some` if this member is the Raft leader. Returns true if the caller
    /// must start a linearizable read to find out when the leader is ready to serve.
    pub(crate) fn led_by_us(&mut self, term: Option<Term>) -> bool {
        if self.lessor.leads() == term {
            return false;
        }
        self.lessor.demote();
        term.is_some() && mem::replace(&mut self.asked_in, term) != term
    }

    /// Handles the result of the read that `led_by_us` asked for. `term` is `Some` if this member is still the leader.
    pub(crate) fn serves(&mut self, serves: bool, term: Option<Term>) {
        let asked_in = self.asked_in.take();
        if serves
            && asked_in == term
            && let Some(term) = term
        {
            self.lessor.promote(term, self.now());
        }
    }

    pub(crate) fn due(&mut self) -> Vec<Command> {
        self.lessor.due(self.now())
    }

    /// Tells the lessor that one of its commands was rejected and will not take effect, and when to retry it.
    pub(crate) fn refused(&mut self, command: &Command, was_in_log: bool) {
        let again = self.now() + if was_in_log { AGAIN_LATER } else { AGAIN_SOON };
        self.lessor.refused(command, again);
    }
}
