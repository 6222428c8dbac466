//! One watcher: its cursor and state.
//!
//! ```text
//!            create                       publish: an event for it
//!   behind ----------> live (nothing) ---------------------------> waiting in the window
//!     ^  \  scan has nothing for it ^                                  |    |
//!     |   \-------------------------+----------------------------------/    |  the window is full, or lacks events
//!     |    \ scan                   |             taken                      |
//!     |     +-----> waiting in the slice                                     |
//!     +---------------/ taken, or the slice timed out <----------------------+
//! ```
//!
//! A *live* watcher gets new events as the store publishes them. They wait in the *window*, a
//! bounded buffer that all watchers share. A watcher that is *behind* needs history, which a *scan*
//! of the store reads one *slice* at a time.

use std::time::Duration;

use solder_base::types::KeyRev;

use super::index::GroupSlot;
use super::{HubEvent, WatchId};

pub(super) struct Watcher {
    pub(super) id: WatchId,
    pub(super) stream: u32,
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
    /// The watcher is in its stream's queue `ready`.
    pub(super) queued: bool,
    pub(super) progress_due: bool,
    /// The watcher is behind, and the store keeps what it has yet to send, compacted or not.
    pub(super) is_pinned: bool,
    /// Boxed because few watchers use it.
    pub(super) notify: Option<Box<ProgressTimer>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum WatcherState {
    /// All events up to the hub's revision have been sent.
    Live,
    /// Live, with events waiting in the window, the first at its cursor.
    InWindow,
    Behind,
    /// Behind, with events waiting in the slice, the first at its cursor.
    InSlice,
    /// The watcher's next revision is compacted. It only has to report that, and is then removed.
    Compacted,
}

#[derive(Clone, Copy)]
pub(super) struct Filter {
    pub(super) prev_kv: bool,
    pub(super) no_put: bool,
    pub(super) no_delete: bool,
}

pub(super) struct ProgressTimer {
    pub(super) interval: Duration,
    pub(super) due: Duration,
    /// Events were sent since the last notification was due.
    pub(super) has_sent: bool,
}

impl Filter {
    pub(super) fn accepts(self, event: &impl HubEvent) -> bool {
        if event.is_delete() { !self.no_delete } else { !self.no_put }
    }
}
