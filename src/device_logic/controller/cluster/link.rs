//! Tracks the board's connection to the cluster, and decides when its keys must be read again.
//!
//! To *sync* is to read a snapshot of the keys, and to watch them from there on. The board syncs
//! after it starts, and whenever the watch may have missed or delayed changes.

use std::time::Duration;

use super::timer::Deadlines;
use super::{Controller, Effect, MAX_EVENT_AGE};

/// How long a sync waits for the checks of remote inputs. Without them, a limit would reject a
/// waiting command only because its input has not been confirmed yet.
const CHECK_WAIT_MAX: Duration = Duration::from_secs(1);

/// The state of the connection to the cluster.
#[derive(Default)]
pub(super) struct ClusterLink {
    pub(super) has_quorum: bool,
    /// When `has_quorum` last changed.
    pub(super) since: Duration,
    /// The cluster rejects ordinary writes, because of a NOSPACE or CORRUPT alarm.
    pub(super) has_alarm: bool,
    pub(super) sync: SyncState,
    /// The next snapshot may contain changes that are older than [`MAX_EVENT_AGE`].
    pub(super) is_late: bool,
    /// The board has synced at least once since it started.
    pub(super) has_synced: bool,
    /// When a needed sync starts at the latest.
    pub(super) sync_due_at: Option<Duration>,
}

impl ClusterLink {
    /// Tells whether the board has a quorum and current keys.
    pub(super) fn is_connected(&self) -> bool {
        self.has_quorum && self.sync == SyncState::Done
    }

    /// Tells whether the cluster may have changes of an unknown age that this board has not seen.
    pub(super) fn may_have_missed_changes(&self) -> bool {
        self.is_late || !self.has_quorum
    }
}

/// The progress of reading the keys from the cluster. See [`Effect::Sync`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum SyncState {
    #[default]
    Needed,
    Running,
    Done,
}

impl Controller {
    /// Tells the controller whether this board receives the cluster's changes. `since` may be in
    /// the past, because a contact with the leader does not count if it has brought no changes.
    pub fn set_quorum(&mut self, since: Duration, has_quorum: bool) {
        if self.link.has_quorum != has_quorum {
            self.link.has_quorum = has_quorum;
            self.link.since = since;
            self.freshness.check_all_now();
            self.retry_writes();
        }
    }

    /// Tells whether an output's failsafe depends on noticing an outage promptly.
    pub fn has_timed_failsafe(&self) -> bool {
        self.outputs().any(|output| output.rules.failsafe.is_some_and(|it| it.after.is_some()))
    }

    /// Tells whether `keys_changed` has an effect. It has none while a snapshot is due.
    pub fn is_watching(&self) -> bool {
        self.link.sync == SyncState::Done
    }

    /// The watch has ended, so an unknown number of changes is missing.
    pub fn watch_lost(&mut self) {
        self.link.sync = SyncState::Needed;
        self.link.is_late = true;
    }

    /// If the process was suspended, the watch delivers old changes as if they were new.
    pub(super) fn detect_stall(&mut self, now: Duration) {
        let Some(wakeup) = self.wakeup.take() else { return };
        if now > wakeup + MAX_EVENT_AGE {
            self.watch_lost();
        }
    }

    /// Requests the keys when they are needed and there is a quorum.
    pub(super) fn poll_link(&mut self, timer: &mut Deadlines) {
        if !self.link.has_quorum && timer.is_due(self.link.since + MAX_EVENT_AGE) {
            self.watch_lost();

            // Rules stop waiting for a first value.
            for input in self.remote_inputs() {
                if !self.inputs.readings.contains_key(&input) {
                    self.observe_remote_unknown(timer.now, &input);
                }
            }
        }

        if !self.link.has_quorum || self.link.sync != SyncState::Needed {
            self.link.sync_due_at = None;
            return;
        }

        let due_at = *self.link.sync_due_at.get_or_insert(timer.now + CHECK_WAIT_MAX);
        if !self.freshness.awaits_checks(timer.now) || timer.is_due(due_at) {
            self.link.sync = SyncState::Running;
            self.effects.push(Effect::Sync);
        }
    }
}
