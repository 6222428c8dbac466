//! The log on a simulated disk: crashes, damage at every byte, full and failing disks.
//! `tests/storage/wal_files` has real files.

mod crash;
mod damage;
mod fixture;
mod large_records;
mod scripts;
mod space;

use solder_base::types::Index;

use crate::wal::fixture::Model;

impl Model {
    /// The content without the entries up to `applied`, which the store has.
    pub(crate) fn beyond(&self, applied: u64) -> Model {
        let (old, new): (Vec<_>, Vec<_>) =
            self.entries.iter().cloned().partition(|entry| entry.index() <= Index(applied));
        let start = old.last().map_or(self.start, |entry| entry.id);
        Model { hard_state: self.hard_state, start, entries: new }
    }
}
