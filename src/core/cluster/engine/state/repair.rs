//! The engine's part in the repair of a damaged store. From the detection until the copy is
//! verified, the member rejects requests with `Error::NotReady`, so that clients try another
//! member. Raft hands the leadership over, and asks for the copy. A `recheck` may end the repair
//! without a copy.
//!
//! The member still votes, because its promises are in the WAL. The damaged file is kept until the
//! copy is verified, unless the disk cannot hold both. If the only voter is damaged, autopilot
//! promotes a learner to copy from, and demotes one of the two once the copy is complete.
//!
//! With `auto-repair = false`, a member that needs a copy, a salvage or a corrected bit only runs
//! its devices.

use std::time::{Duration, Instant};

use solder_base::types::{NodeId, Revision};
use solder_replica::Event;
use solder_replica::autopilot::MembershipStep;
use solder_replica::comparison::Comparison;

use super::EngineState;
use super::recheck::RecheckSchedule;
use crate::engine::EngineEvent;
use crate::engine::revision_times::RevisionTimes;

/// This many repairs start immediately. The delay before further repairs doubles within the limits,
/// because a disk that keeps no data would otherwise keep the leader and the network busy.
const PROMPT_REPAIRS: u32 = 3;
const DELAY_MIN: Duration = Duration::from_secs(10);
const DELAY_MAX: Duration = Duration::from_secs(6 * 3600);

/// Damage that comes this long after the previous damage starts a new count.
const FORGET_AFTER: Duration = Duration::from_secs(24 * 3600);

#[derive(Default)]
pub(crate) struct RepairState {
    /// When the damage was found. `None`: the store is intact.
    pub(crate) since: Option<Instant>,
    pub(crate) delayed_until: Option<Instant>,
    /// The number of finished checks of the WAL.
    pub(crate) wal_checks: u64,
    pub(crate) recheck: RecheckSchedule,
    attempts: u32,
    attempted_at: Option<Instant>,
}

impl RepairState {
    fn count_attempt(&mut self, now: Instant) {
        let previous = self.attempted_at.replace(now);
        if previous.is_some_and(|at| now - at >= FORGET_AFTER) {
            self.attempts = 0;
        }

        let delay =
            |doublings| DELAY_MIN.saturating_mul(2_u32.saturating_pow(doublings)).min(DELAY_MAX);
        self.delayed_until =
            self.attempts.checked_sub(PROMPT_REPAIRS).map(|doublings| now + delay(doublings));
        self.attempts += 1;
    }
}

impl EngineState {
    /// Returns whether the store is damaged, or its replacement is not verified yet.
    pub(crate) fn is_repairing(&self) -> bool {
        self.storage.repair.since.is_some()
    }

    pub(crate) fn stop_serving(&mut self) {
        self.storage.repair.since.get_or_insert_with(Instant::now);
        self.conflict.comparison = Comparison::default();
        self.watches.wake_all();
    }

    pub(super) fn on_store_damaged(&mut self) {
        self.stop_serving();
        self.storage.transfers.abandon_incoming();

        let now = Instant::now();
        self.storage.repair.count_attempt(now);
        if self.storage.repair.delayed_until.is_some() {
            self.replica.set_auto_repair(false);
        }
        self.step(Event::StoreDamaged);
        self.storage.repair.recheck.on_damaged(now);
        self.request_due_recheck(now);
        self.outbox.events.push_back(EngineEvent::StoreDamaged);
    }

    /// Called at each tick.
    pub(super) fn resume_delayed_repair(&mut self, now: Instant) {
        if self.storage.repair.delayed_until.take_if(|until| now >= *until).is_some() {
            self.replica.set_auto_repair(self.options.recovery.auto_repair);
        }
    }

    pub(super) fn on_store_repaired(&mut self, revision: Revision, compacted: Revision) {
        self.storage.repair.since = None;
        self.storage.revision_times = RevisionTimes::default();
        self.watches.reset(revision, compacted);
    }

    /// Returns whether another member could lead, and then send its store to this member.
    pub(crate) fn has_repair_source(&self) -> bool {
        let can_lead = |id| self.is_voter(id) || self.may_be_promoted(id);
        self.membership().is_unknown()
            || self.membership().members().any(|id| id != self.id() && can_lead(id))
    }

    fn may_be_promoted(&self, id: NodeId) -> bool {
        let has_autopilot = self.member_table.cluster.voters_max > 0;
        has_autopilot
            && self.member_table.latest_row(id).is_some_and(|row| !row.is_permanent_learner)
    }

    /// Autopilot's only step on a damaged leader. The only voter needs a successor.
    pub(super) fn promote_successor(&mut self, now: Instant) {
        let needs_copy =
            self.storage.repair.recheck.has_failed && self.options.recovery.auto_repair;
        if self.voters() != [self.id()] || !needs_copy {
            return;
        }

        let node = self.replica.node();
        let is_suitable = |&id: &NodeId| {
            self.may_be_promoted(id)
                && node.is_responsive(id)
                && node.is_caught_up(id)
                && !self.is_too_small_to_vote(id)
        };
        let Some(id) = node.membership().learners.iter().copied().find(is_suitable) else { return };

        if self.is_key_wait_over(id, now) {
            let why = "the only voter's database is damaged".to_owned();
            self.propose_step(MembershipStep::Promote(id), why);
        } else {
            self.set_awaiting_key(vec![id], now);
        }
    }
}
