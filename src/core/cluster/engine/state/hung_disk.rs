//! Decides whether this board's disk is hung, and tells Raft (see `raft::hung_disk`).

use std::mem;
use std::time::Instant;

use solder_base::input::format_elapsed;
use solder_replica::Event;

use super::EngineState;

#[derive(Default)]
pub(crate) struct HungDisk {
    /// When the write began that the disk has not finished. `None`: the disk works.
    pub(crate) since: Option<Instant>,
    was_overdue: bool,
}

impl EngineState {
    /// Called at each tick, with the start of the oldest overdue write.
    pub(crate) fn record_overdue_write(&mut self, started_at: Option<Instant>) {
        // If the whole process was suspended, the write gets another tick to finish.
        let disk = &mut self.storage.hung_disk;
        let was_overdue = mem::replace(&mut disk.was_overdue, started_at.is_some());
        let since = started_at.filter(|_| was_overdue);

        match (mem::replace(&mut disk.since, since), since) {
            (None, Some(since)) => log::error!(
                "the disk has not finished a write for {}. This board counts as failed until the \
                 disk responds",
                format_elapsed(since.elapsed())
            ),
            (Some(since), None) => {
                log::info!("the disk responds again after {}", format_elapsed(since.elapsed()))
            }
            _ => return,
        }
        self.step(Event::DiskHung(since.is_some()));
    }
}
