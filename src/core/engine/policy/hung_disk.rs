//! Decides whether this board's disk is hung, so that Raft can act on it (see `additions::disk` in
//! Raft).

use std::mem;
use std::time::Instant;

use solder_base::input::format_elapsed;
use solder_base::types::Bug;

use crate::view::View;

#[derive(Default)]
pub(crate) struct HungDisk {
    /// When the write began that the disk has not finished. `None`: the disk works.
    since: Option<Instant>,
    was_overdue: bool,
}

impl HungDisk {
    pub(crate) fn since(&self) -> Option<Instant> {
        self.since
    }

    /// Called at each tick, with the start of the oldest overdue write. Returns whether the disk
    /// is hung, if that has changed.
    pub(crate) fn on_tick(&mut self, view: &View, started_at: Option<Instant>) -> Option<bool> {
        // If the whole process was suspended, the write gets another tick to finish.
        let was_overdue = mem::replace(&mut self.was_overdue, started_at.is_some());
        let since = started_at.filter(|_| was_overdue && !view.has_bug(Bug::HungDiskIgnored));

        match (mem::replace(&mut self.since, since), since) {
            (None, Some(since)) => log::error!(
                "the disk has not finished a write for {}. This board counts as failed until the \
                 disk responds",
                format_elapsed(view.now - since)
            ),
            (Some(since), None) => {
                log::info!("the disk responds again after {}", format_elapsed(view.now - since))
            }
            _ => return None,
        }
        Some(since.is_some())
    }
}
