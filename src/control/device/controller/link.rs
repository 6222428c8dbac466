//! Tracks the board's connection to the cluster, and decides when its keys must be read again.
//!
//! To *sync* is to read a snapshot of the keys, and to watch them from there on. The board syncs
//! after it starts, and whenever the watch may have missed or delayed changes.

use std::time::Duration;

use super::timer::Deadlines;
use super::{Controller, Effect, MAX_EVENT_AGE};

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
    /// Since when the keys have been out of date.
    pub(super) unsynced_since: Option<Duration>,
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
    pub fn set_quorum(&mut self, now: Duration, has_quorum: bool) {
        if self.link.has_quorum != has_quorum {
            self.link.has_quorum = has_quorum;
            self.link.since = now;
            self.retry_writes();
        }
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

    /// Requests the keys when they are needed and there is a quorum. If this board has been without
    /// a quorum or without current keys for too long, the inputs of other boards become unknown.
    pub(super) fn poll_link(&mut self, timer: &mut Deadlines) {
        let link = &mut self.link;
        if link.sync != SyncState::Done {
            link.unsynced_since.get_or_insert(timer.now);
        }

        // A board that cannot read the keys does not see other boards fail either.
        let is_stale =
            link.unsynced_since.is_some_and(|since| timer.is_due(since + self.config.lease_ttl));
        let is_cut_off = !link.has_quorum && timer.is_due(link.since + MAX_EVENT_AGE);

        if is_cut_off {
            self.watch_lost();
        }
        if is_cut_off || is_stale {
            for input in self.remote_inputs() {
                self.observe_remote_unknown(timer.now, &input);
            }
        }

        if self.link.has_quorum && self.link.sync == SyncState::Needed {
            self.link.sync = SyncState::Running;
            self.effects.push(Effect::Sync);
        }
    }
}
