//! Tracks the board's connection to the cluster, and decides when its keys must be read again.
//!
//! To *sync* is to read a snapshot of the keys, and to watch them from there on. The board syncs
//! after it starts, and whenever the watch may have missed or delayed changes.

use std::mem;
use std::time::Duration;

use crate::controller::common::{Deadlines, MAX_EVENT_AGE, Timing};

/// How long a sync waits for the checks of remote inputs. Without them, a limit would reject a
/// waiting command only because its input has not been confirmed yet.
const CHECK_WAIT_MAX: Duration = Duration::from_secs(1);

/// The state of the connection to the cluster.
#[derive(Clone, Default, PartialEq)]
pub(crate) struct ClusterLink {
    /// The board receives and applies the cluster's changes. Contact with the leader is not enough.
    is_current: bool,
    /// When `is_current` last changed.
    since: Duration,
    /// The cluster rejects ordinary writes, because of a NOSPACE or CORRUPT alarm.
    has_alarm: bool,
    /// Since when this board knows that another board has a different history of writes.
    conflict_since: Option<Duration>,
    sync: SyncState,
    /// The next snapshot may contain changes that are older than [`MAX_EVENT_AGE`].
    is_late: bool,
    /// The board has synced at least once since it started.
    has_synced: bool,
    /// When a needed sync starts at the latest.
    sync_due_at: Option<Duration>,
}

impl ClusterLink {
    /// Tells whether the board is current, and has synced its keys.
    pub(crate) fn is_connected(&self) -> bool {
        self.is_current && self.sync == SyncState::Done
    }

    /// Tells whether the cluster may have changes of an unknown age that this board has not seen.
    pub(crate) fn may_have_missed_changes(&self) -> bool {
        self.is_late || !self.is_current
    }

    pub(crate) fn new() -> ClusterLink {
        ClusterLink { is_late: true, ..ClusterLink::default() }
    }

    pub(crate) fn is_current(&self) -> bool {
        self.is_current
    }

    pub(crate) fn since(&self) -> Duration {
        self.since
    }

    pub(crate) fn has_alarm(&self) -> bool {
        self.has_alarm
    }

    pub(crate) fn conflict_since(&self) -> Option<Duration> {
        self.conflict_since
    }

    pub(crate) fn has_synced(&self) -> bool {
        self.has_synced
    }

    /// Tells whether the watch keeps the keys current.
    pub(crate) fn is_watching(&self) -> bool {
        self.sync == SyncState::Done
    }

    /// Tells whether the watch delivers recent changes. It does so until a requested sync starts.
    pub(crate) fn has_live_watch(&self) -> bool {
        self.sync != SyncState::Running && !self.is_late
    }

    /// The watch has ended, so an unknown number of changes is missing.
    pub(crate) fn watch_lost(&mut self) {
        self.sync = SyncState::Needed;
        self.is_late = true;
    }

    /// Returns whether a sync starts now. `awaits_checks`: see [`CHECK_WAIT_MAX`].
    pub(crate) fn start_sync(
        &mut self,
        awaits_checks: impl FnOnce() -> bool,
        timer: &mut Deadlines,
    ) -> bool {
        if !self.is_current || self.sync != SyncState::Needed {
            self.sync_due_at = None;
            return false;
        }

        let due_at = *self.sync_due_at.get_or_insert(timer.now() + CHECK_WAIT_MAX);
        let is_due = !awaits_checks() || timer.is_due(due_at);
        if is_due {
            self.sync = SyncState::Running;
        }
        is_due
    }

    /// Returns whether this is a change.
    pub(crate) fn update_current(&mut self, since: Duration, is_current: bool) -> bool {
        let has_changed = mem::replace(&mut self.is_current, is_current) != is_current;
        if has_changed {
            self.since = since;
        }
        has_changed
    }

    /// Returns whether this is a change.
    pub(crate) fn update_alarm(&mut self, has_alarm: bool) -> bool {
        mem::replace(&mut self.has_alarm, has_alarm) != has_alarm
    }

    pub(crate) fn update_conflict(&mut self, now: Duration, has_conflict: bool) {
        self.conflict_since = has_conflict.then_some(self.conflict_since.unwrap_or(now));
    }

    /// Tells whether the board has been cut off for so long that the watch would deliver old
    /// changes.
    pub(crate) fn is_outage_long(&self, timer: &mut Deadlines) -> bool {
        !self.is_current && timer.is_due(self.since + MAX_EVENT_AGE)
    }

    /// Has the keys read again. Until then, only urgent changes are taken from the watch.
    pub(crate) fn request_sync(&mut self) {
        self.sync = SyncState::Needed;
    }

    /// Returns how recent the changes in a snapshot are. `None`: no sync is waiting for it.
    pub(crate) fn accept_snapshot(&mut self) -> Option<Timing> {
        if self.sync != SyncState::Running {
            return None;
        }
        Some(if mem::take(&mut self.is_late) { Timing::Late } else { Timing::Live })
    }

    /// From now on, the keys come from the cluster instead of this board's own store.
    pub(crate) fn end_startup(&mut self) {
        self.has_synced = true;
    }

    pub(crate) fn finish_sync(&mut self) {
        self.sync = SyncState::Done;
    }
}

/// The progress of reading the keys from the cluster. See `Effect::Sync`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum SyncState {
    #[default]
    Needed,
    Running,
    Done,
}
