//! Decides when a damaged store is checked again (see `Store::start_recheck`).
//!
//! The first recheck starts immediately, so a copy from the leader waits for its result. The engine
//! requests it, because the store worker must first drop all entries that were sent before Raft
//! knew of the damage.
//!
//! A read error, a crash or a hang may be temporary, so a store that passes is used again. The
//! delay between rechecks grows from a second to ten minutes. If the error recurs, a member with
//! peers may copy the leader's store instead.

use std::time::{Duration, Instant};

use solder_base::types::Bug;
use solder_mvcc::store::RecheckScope;

use crate::view::View;

/// The delay doubles within these limits, because each recheck may read the whole database.
const DELAY_MIN: Duration = Duration::from_secs(1);
const DELAY_MAX: Duration = Duration::from_secs(600);

#[derive(Default)]
pub(crate) struct RecheckSchedule {
    due_at: Option<Instant>,
    started_at: Option<Instant>,
    /// Includes rechecks that have passed, so that a recurring error cannot cause a busy loop.
    attempts: u32,
    /// A recheck has failed since the store stopped.
    has_failed: bool,
}

impl RecheckSchedule {
    /// Continues after rechecks that have crashed earlier processes.
    pub(crate) fn after_attempts(attempts: u32) -> RecheckSchedule {
        RecheckSchedule { attempts, ..RecheckSchedule::default() }
    }

    pub(crate) fn on_damaged(&mut self, now: Instant) {
        if self.started_at.is_some_and(|at| now - at >= DELAY_MAX) {
            self.attempts = 0;
        }
        self.has_failed = false;
        self.due_at = Some(now + self.delay());
    }

    pub(crate) fn on_failed(&mut self, now: Instant) {
        self.has_failed = true;
        self.due_at = Some(now + self.delay());
    }

    /// The recheck to start now, if one is due.
    pub(crate) fn take_due(&mut self, view: &View) -> Option<RecheckScope> {
        let node = view.node();
        if self.has_failed && view.has_bug(Bug::RecheckNotRepeated) {
            return None;
        }
        if !node.is_store_damaged() || !self.start_if_due(view.now) {
            return None;
        }

        let is_alone = view.is_alone();
        let may_salvage = is_alone && view.options.auto_repair;
        Some(RecheckScope { durable: node.durable(), is_alone, may_salvage })
    }

    /// Returns whether only a copy from another member can repair the store, and may.
    pub(crate) fn needs_copy(&self, view: &View) -> bool {
        self.has_failed && view.options.auto_repair
    }

    fn delay(&self) -> Duration {
        let Some(doublings) = self.attempts.checked_sub(1) else { return Duration::ZERO };
        DELAY_MIN.saturating_mul(2_u32.saturating_pow(doublings)).min(DELAY_MAX)
    }

    fn start_if_due(&mut self, now: Instant) -> bool {
        let is_due = self.due_at.take_if(|at| now >= *at).is_some();
        if is_due {
            self.started_at = Some(now);
            self.attempts = self.attempts.saturating_add(1);
        }
        is_due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn recurring_errors_back_off_until_the_store_has_worked_for_a_while() {
        let mut schedule = RecheckSchedule::default();
        let mut now = Instant::now();
        for delay_s in [0, 1, 2, 4, 8, 16, 32, 64, 128, 256, 512, 600, 600] {
            schedule.on_damaged(now);
            assert_eq!(schedule.due_at, Some(now + Duration::from_secs(delay_s)));
            now += Duration::from_secs(delay_s);
            assert!(schedule.start_if_due(now) && !schedule.start_if_due(now));
        }

        now += DELAY_MAX;
        schedule.on_damaged(now);
        assert!(schedule.start_if_due(now));
    }
}
