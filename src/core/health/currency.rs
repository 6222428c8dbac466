//! Tracks when this member last had everything that the leader had committed.
//!
//! Contact with the leader does not prove that. A heartbeat announces only the entries that this
//! member has acknowledged, and it passes a link that drops every large packet. So the member
//! *checks* with a linearizable read, which writes nothing and works with a leader of any version.
//! Only a successful check moves the timestamp.

use std::time::{Duration, Instant};

use solder_base::input::format_elapsed;
use solder_base::types::scaled_timeout;
use solder_client::rpc::{Condition, conditions};
use solder_raft::Node;

use crate::{Health, rollback};

/// The pause between checks if nothing needs them promptly, and nothing hints at a problem.
const IDLE_CHECK_INTERVAL: Duration = Duration::from_secs(15);

/// A copy of the store is stalled after this long without a new record.
const COPY_STALLED_AFTER: Duration = Duration::from_secs(15);

#[derive(Default)]
pub(super) struct Currency {
    /// The start of the first check since the last success. `None`: no check is outstanding.
    unconfirmed_since: Option<Instant>,
    /// For how much of that time the member has had a leader, and should have caught up.
    stalled_for: Duration,
    /// The progress of a copy of the store at the last tick.
    received_records: Option<u64>,
    ticked_at: Option<Instant>,
    checks_promptly: bool,
}

impl Health {
    /// Since when this member may lack committed changes. Without any doubt, that is now.
    pub fn current_at(&self) -> Instant {
        let doubts = [
            self.currency.borrow().unconfirmed_since,
            self.engine.status().data.repairing_since,
            self.engine.status().data.disputed_since,
            self.engine.status().storage.hung_since,
        ];
        doubts.into_iter().flatten().min().unwrap_or_else(Instant::now)
    }

    /// Tells whether this member receives and applies the cluster's changes. Everything that must
    /// not act on stale data uses this definition.
    ///
    /// A follower is current if it knows a leader, has disk space, is not receiving a copy of the
    /// store (catching up), has not lost acknowledged writes (rolled back), and has no overdue
    /// check. A leader lacks no entries, so it is current unless it fails to apply them.
    /// No member is current while its disk is hung or its store is damaged or in conflict.
    pub fn is_current(&self) -> bool {
        if self.engine.status().storage.hung_since.is_some()
            || self.is_repairing()
            || self.engine.status().data.is_in_conflict
        {
            return false;
        }
        if self.engine.status().is_leader {
            return !self.is_stalled();
        }

        let is_stale = !self.engine.status().has_disk_space()
            || self.is_check_overdue()
            || self.engine.read_raft(|raft| raft.is_catching_up() || rollback::lacks_data(raft));
        self.has_leader() && !is_stale
    }

    /// Chooses whether to check at every `check_interval`, as a board with a failsafe must.
    pub fn set_prompt_checks(&self, checks_promptly: bool) {
        self.currency.borrow_mut().checks_promptly = checks_promptly;
    }

    /// Background task that runs the checks.
    pub async fn check_currency(&self) {
        loop {
            self.currency.borrow_mut().unconfirmed_since = Some(Instant::now());
            self.wait_caught_up().await;

            self.currency.borrow_mut().unconfirmed_since = None;
            self.currency.borrow_mut().stalled_for = Duration::ZERO;
            self.engine.wake_waiters();

            let checked_at = Instant::now();
            self.engine.wait_on_ticks(|| self.is_check_due(checked_at.elapsed())).await;
        }
    }

    async fn wait_caught_up(&self) {
        loop {
            self.engine.wait_for_leader().await;
            if self.engine.read_barrier().await.is_ok() {
                return;
            }

            let failed_tick = self.currency.borrow().ticked_at;
            self.engine.wait_on_ticks(|| self.currency.borrow().ticked_at != failed_tick).await;
        }
    }

    fn is_check_due(&self, since_last: Duration) -> bool {
        if self.engine.status().is_alone() {
            return false;
        }
        if !self.has_leader() {
            return true;
        }

        let is_behind =
            self.engine.status().storage.applied < self.engine.read_raft(Node::leader_commit);
        if is_behind || self.currency.borrow().checks_promptly {
            since_last >= self.liveness_times().check_interval
        } else {
            since_last >= IDLE_CHECK_INTERVAL
        }
    }

    fn is_check_overdue(&self) -> bool {
        let since = self.currency.borrow().unconfirmed_since;
        since.is_some_and(|since| since.elapsed() >= self.liveness_times().overdue_after())
    }

    /// Called at each tick. A time without a leader neither counts nor ends a stall.
    pub(super) fn measure_stall(&self, now: Instant) {
        let mut currency = self.currency.borrow_mut();
        let previous_tick = currency.ticked_at.replace(now).unwrap_or(now);

        let records = self.engine.status().data.received_records;
        let is_replaying = self.engine.status().storage.replay_progress.is_some();
        if records != currency.received_records
            || is_replaying
            || (self.is_repairing() && records.is_none())
        {
            currency.received_records = records;
            currency.stalled_for = Duration::ZERO;
        } else if currency.unconfirmed_since.is_some() && self.has_leader() {
            currency.stalled_for += now.saturating_duration_since(previous_tick);
        }
    }

    fn is_stalled(&self) -> bool {
        let currency = self.currency.borrow();
        if currency.received_records.is_some() {
            return currency.stalled_for >= scaled_timeout(COPY_STALLED_AFTER);
        }

        // A member may have to wait for its turn to copy the store.
        self.is_check_overdue()
            && currency.stalled_for >= self.liveness_times().grace
            && !self.engine.read_raft(Node::is_catching_up)
    }

    pub(super) fn stall_condition(&self) -> Option<Condition> {
        let has_known_cause = !self.engine.status().has_disk_space()
            || self.engine.read_raft(rollback::lacks_data)
            || self.engine.status().data.is_in_conflict
            || self.check_intact().is_err();
        if !self.is_stalled() || has_known_cause {
            return None;
        }

        let age = format_elapsed(self.current_at().elapsed());
        let details = format!("this board has not applied the cluster's changes for {age}");
        Some(conditions::BOARD_STALLED.report(details))
    }
}
