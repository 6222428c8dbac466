//! The changes that the watch tests write, and the events in which watchers receive them.

use std::rc::Rc;

use solder_base::types::{Bytes, KeyRev, Revision};
use solder_mvcc::watch::HubEvent;

/// An event counts as this many bytes, plus the length of its value.
const EVENT_OVERHEAD_BYTES: u64 = 10;

/// A put, or a delete if `value` is `None`.
#[derive(Clone, Debug)]
pub(super) struct Change {
    pub(super) key: Bytes,
    pub(super) value: Option<String>,
}

/// A change as the watch hub buffers it and sends it to watchers.
#[derive(Clone, Debug)]
pub(super) struct Event {
    /// The change's position in history: its revision (`main`), and its number in it (`sub`).
    pub(super) rev: KeyRev,
    pub(super) change: Rc<Change>,
    /// The previous value, if a watcher wants it and it is not compacted.
    pub(super) prev_value: Option<String>,
}

impl HubEvent for Event {
    fn rev(&self) -> KeyRev {
        self.rev
    }

    fn key(&self) -> &Bytes {
        &self.change.key
    }

    fn is_delete(&self) -> bool {
        self.change.value.is_none()
    }

    fn weight_bytes(&self) -> u64 {
        EVENT_OVERHEAD_BYTES + self.change.value.as_ref().map_or(0, |value| value.len() as u64)
    }
}

/// Returns the position of a revision's first change.
pub(super) fn revision_start(revision: Revision) -> KeyRev {
    KeyRev { main: revision, sub: 0 }
}

pub(super) fn previous(revision: Revision) -> Revision {
    Revision(revision.0 - 1)
}
