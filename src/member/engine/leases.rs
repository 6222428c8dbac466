//! The lessor in the engine's loop, its clock, and whether it leads.

use std::{
    mem,
    time::{Duration, Instant},
};

use crate::{
    lease::{self, Change, Lessor, Options},
    store::{self, StoreError},
    types::{Command, LeaseId, Term},
};

/// A command that the log could not take is proposed again after this time.
const AGAIN_SOON: Duration = Duration::from_millis(100);

/// A command that was refused when it was applied (alarm CORRUPT) is proposed again after this time, because each attempt costs
/// an entry.
const AGAIN_LATER: Duration = Duration::from_secs(60);

/// The lessor, its clock, and whether it leads.
pub(in crate::member) struct Leases {
    pub(in crate::member) lessor: Lessor,
    since: Instant,
    /// The term in which a read is under way that shows whether the member serves.
    asked_in: Option<Term>,
}

impl Leases {
    pub(in crate::member) fn new(options: Options, store: &store::Store) -> Result<Leases, StoreError> {
        let mut leases = Leases { lessor: Lessor::new(options), since: Instant::now(), asked_in: None };
        leases.restore(store.leases()?);
        Ok(leases)
    }

    /// Replaces all leases.
    pub(in crate::member) fn restore(&mut self, leases: Vec<(LeaseId, store::Lease)>) {
        let leases = leases.into_iter();
        self.lessor.restore(leases.map(|(id, lease)| (id, lease.ttl_s, lease.remaining_s)));
    }

    /// The election timeout determines the shortest TTL.
    pub(in crate::member) fn set_election(&mut self, election: Duration) {
        self.lessor.set_ttl_min(lease::ttl_min_s(election));
    }

    pub(in crate::member) fn now(&self) -> Duration {
        self.since.elapsed()
    }

    pub(in crate::member) fn at(&self, moment: Duration) -> Instant {
        self.since + moment
    }

    pub(in crate::member) fn applied(&mut self, changes: &[Change]) {
        let now = self.now();
        changes.iter().for_each(|change| self.lessor.applied(change, now));
    }

    /// Tells the lessor in which term this member is Raft's leader; `None`: another member is. True: a read is needed to find
    /// out when this one serves.
    pub(in crate::member) fn led_by_us(&mut self, term: Option<Term>) -> bool {
        if self.lessor.leads() == term {
            return false;
        }
        self.lessor.demote();
        term.is_some() && mem::replace(&mut self.asked_in, term) != term
    }

    /// The read was answered. `term`: the one in which this member still leads.
    pub(in crate::member) fn serves(&mut self, serves: bool, term: Option<Term>) {
        let asked_in = self.asked_in.take();
        if serves
            && asked_in == term
            && let Some(term) = term
        {
            self.lessor.promote(term, self.now());
        }
    }

    pub(in crate::member) fn due(&mut self) -> Vec<Command> {
        self.lessor.due(self.now())
    }

    /// A command of the lessor was refused and will not take effect.
    pub(in crate::member) fn refused(&mut self, command: &Command, was_in_log: bool) {
        let again = self.now() + if was_in_log { AGAIN_LATER } else { AGAIN_SOON };
        self.lessor.refused(command, again);
    }
}
