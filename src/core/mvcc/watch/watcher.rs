//! One watcher: its cursor and state.
//!
//! A *live* watcher gets new events as the store publishes them. They wait in the *window*, a
//! bounded buffer that all watchers share. A watcher that is *behind* needs history, which a *scan*
//! of the store reads one *slice* at a time. The *hub* tracks all watchers, and a *stream* holds
//! those of one connection.
//!
//! A watcher changes its state as follows:
//!
//! ```text
//!   Live      -> InWindow    the store publishes an event for it
//!   Live      -> Behind      the store's changes were too large to publish
//!   InWindow  -> Live        its stream has taken all its events
//!   InWindow  -> Behind      the window is full, or changes were too large to publish
//!   Behind    -> InSlice     a scan has found events for it
//!   InSlice   -> Behind      its stream has taken those events, or the slice has timed out
//!
//!   Behind or InSlice -> Live        its cursor has passed the hub's revision
//!   Behind or InSlice -> Compacted   the history at its cursor has been deleted
//! ```

use std::time::Duration;

use solder_base::types::{KeyRev, Revision, is_private};

use super::index::GroupSlot;
use super::{HubEvent, StreamId, WatchId};

pub(super) struct Watcher {
    pub(super) id: WatchId,
    pub(super) stream: StreamId,
    /// The group in the hub's index, which holds the watcher's key range.
    pub(super) group: GroupSlot,
    /// The next position in history that may hold an event for the watcher. If the watcher is live,
    /// everything before it has been sent. It points inside a revision only while the watcher is
    /// behind.
    pub(super) cursor: KeyRev,
    pub(super) state: WatcherState,
    pub(super) filter: Filter,
    /// How many events in the window are for this watcher. `first_pending` is the position of the
    /// first.
    pub(super) pending_events: u32,
    pub(super) first_pending: u64,
    /// The value of `CatchUp::scans` when the watcher last began to wait for a scan.
    pub(super) behind_since: u32,
    /// The watcher is in its stream's queue `ready`, where it waits for its turn to send.
    pub(super) queued: bool,
    /// The watcher's next message is a progress notification, unless it has events by then.
    pub(super) progress_due: bool,
    /// The watcher is behind, and the store keeps what it has yet to send, compacted or not.
    pub(super) is_pinned: bool,
    /// Boxed because few watchers use it.
    pub(super) notify: Option<Box<ProgressTimer>>,
}

impl Watcher {
    /// The last revision that lies entirely before the cursor.
    pub(super) fn last_complete_revision(&self) -> Revision {
        Revision(self.cursor.main.0 - 1)
    }

    /// Returns whether a compaction up to `compacted` deletes history that the watcher needs.
    pub(super) fn loses_history(&self, compacted: Revision) -> bool {
        self.cursor.main < compacted && !self.is_pinned
    }

    /// Records that events were sent, which makes the next progress notification unnecessary.
    pub(super) fn record_send(&mut self) {
        if let Some(notify) = &mut self.notify {
            notify.has_sent = true;
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum WatcherState {
    /// All events up to the hub's revision have been sent.
    Live,
    /// Live, with events waiting in the window, the first at its cursor.
    InWindow,
    /// Waits for a scan of history from its cursor on.
    Behind,
    /// Behind, with events waiting in the slice, the first at its cursor.
    InSlice,
    /// The watcher's next revision is compacted. It only has to report that, and is then removed.
    Compacted,
}

/// The kinds of events that a watcher wants, and whether it wants their previous values.
#[derive(Clone, Copy)]
pub(super) struct Filter {
    pub(super) prev_kv: bool,
    pub(super) no_put: bool,
    pub(super) no_delete: bool,
    /// Only set for Solder's own watches. A client's range may span the private keys too.
    pub(super) sees_private: bool,
}

/// Schedules a watcher's periodic progress notifications.
pub(super) struct ProgressTimer {
    pub(super) interval: Duration,
    pub(super) due: Duration,
    /// Events were sent since the last notification was due.
    pub(super) has_sent: bool,
}

impl Filter {
    pub(super) fn accepts(self, event: &impl HubEvent) -> bool {
        if !self.sees_private && is_private(event.key()) {
            return false;
        }

        if event.is_delete() { !self.no_delete } else { !self.no_put }
    }
}
