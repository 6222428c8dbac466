//! Applies large commands in parts. A command is split if its changes exceed the pending limit, or if it would delay
//! other requests for too long.
//!
//! ```text
//!   apply(entry) -> Paused -> flush -> apply(the same entry) -> Paused -> .. -> Done
//!
//!   layers, database:   the state BEFORE the command | rows of its revision so far | PartialApply
//! ```
//!
//! Until the command is done, readers see the store as it was before. Reads never go past the state's revision, and
//! that revision only advances at the end. After a restart, the command resumes from the `Unfinished` row in the
//! database, which was written together with the rows that it describes.
//!
//! To resume, the store executes the command again from the start and skips the finished work. The result is the same,
//! because the command's inputs do not change:
//!
//! - Keys are read at positions in history that no compaction can reach before the command is done.
//! - Only later commands change leases and alarms.
//! - Rows of `lease_keys` are deleted along the way, but are not read again.
//!
//! The outcome and the state hash therefore do not depend on when a board paused, flushed or lost power. Splitting adds
//! no work either, because the results of finished deletes and compares are remembered.

use serde::{Deserialize, Serialize};
use solder_base::types::{Bytes, EntryId};

use super::layer::Pending;

/// A command yields to other requests after this many changes, which take a few milliseconds.
const CHANGES_PER_PART: u32 = 1024;

/// A part adds at least `1 / PART_SHARE` of the pending limit before it pauses for that limit. This keeps small
/// commands from being split when the limit is nearly reached.
const PART_SHARE: u64 = 64;

/// The progress of a partly applied command. It is stored in `meta`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Unfinished {
    /// The entry of the command.
    pub(super) entry: EntryId,
    /// The number of keys changed so far.
    pub(super) changes: u32,
    /// The running checksum, including these changes.
    pub(super) hash: u32,
    /// Whether the compares succeeded, for the transaction and each nested transaction, in order of evaluation.
    paths: Vec<bool>,
    /// The number of keys deleted by each finished delete.
    deletes: Vec<u32>,
    under_way: Option<UnderWay>,
}

/// The progress of a delete.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct UnderWay {
    /// The last key that it deleted.
    pub(super) after: Bytes,
    pub(super) deleted: u32,
}

impl Unfinished {
    /// A command that has not begun.
    fn new(entry: EntryId, hash: u32) -> Unfinished {
        Unfinished { entry, changes: 0, hash, paths: Vec::new(), deletes: Vec::new(), under_way: None }
    }

    /// Its size in memory.
    pub(super) fn weight_bytes(&self) -> u64 {
        let after = self.under_way.as_ref().map_or(0, |under_way| under_way.after.len());
        (size_of::<Unfinished>() + after + self.paths.len() + 4 * self.deletes.len()) as u64
    }
}

/// Tracks one execution of a command: what earlier executions have done, and what this one adds.
pub(super) struct Course {
    so_far: Unfinished,
    /// The number of changes made by earlier executions.
    done: u32,
    /// The indexes of the next compare result in `so_far.paths` and of the next delete in `so_far.deletes`.
    next_path: usize,
    next_delete: usize,
}

impl Course {
    /// Starts an execution. `before` is the saved progress, if any, and `hash` is the current state hash.
    pub(super) fn new(entry: EntryId, before: Option<Unfinished>, hash: u32) -> Course {
        let so_far = before.unwrap_or_else(|| Unfinished::new(entry, hash));
        assert_eq!(so_far.entry, entry, "it goes on with another entry");
        Course { done: so_far.changes, so_far, next_path: 0, next_delete: 0 }
    }

    /// The checksum with which this execution continues.
    pub(super) fn hash(&self) -> u32 {
        self.so_far.hash
    }

    /// The number of changes to skip.
    pub(super) fn done(&self) -> u32 {
        self.done
    }

    /// Returns whether the command is resuming, in which case its preconditions were already checked.
    pub(super) fn goes_on(&self) -> bool {
        self.done > 0
    }

    /// The saved result of the next transaction's compares, or `None` if they must be evaluated.
    pub(super) fn path(&mut self) -> Option<bool> {
        self.next_path += 1;
        self.so_far.paths.get(self.next_path - 1).copied()
    }

    pub(super) fn decided(&mut self, holds: bool) {
        self.so_far.paths.push(holds);
    }

    /// The saved key count of the next delete, or `None` if that delete has not finished.
    pub(super) fn deleted(&mut self) -> Option<u32> {
        self.next_delete += 1;
        self.so_far.deletes.get(self.next_delete - 1).copied()
    }

    /// Takes the saved position of the paused delete. Returns `None` if the delete has not started.
    pub(super) fn under_way(&mut self) -> Option<UnderWay> {
        self.so_far.under_way.take()
    }

    pub(super) fn delete_done(&mut self, deleted: u32) {
        self.so_far.deletes.push(deleted);
    }

    /// Captures the progress between two changes.
    pub(super) fn mark(&self, changes: u32, hash: u32, under_way: Option<UnderWay>) -> Unfinished {
        Unfinished { changes, hash, under_way, ..self.so_far.clone() }
    }
}

/// Decides when to seal a layer and when to pause a command.
#[derive(Clone, Copy)]
pub(super) struct Pace {
    pub(super) pending_bytes_max: u64,
    pub(super) flush_pages_max: u32,
    pub(super) page_bytes: u32,
    /// The pending bytes when this part began.
    pub(super) pending_before: u64,
}

impl Pace {
    /// Returns whether to seal the active layer. Its changes to the small tables must fit into one transaction.
    pub(super) fn closes_layer(&self, pending: &Pending) -> bool {
        pending.active.small_pages(self.page_bytes.into()) >= self.flush_pages_max.into()
    }

    /// Returns whether to pause, given the number of changes that this part has made.
    pub(super) fn pauses(&self, pending: &Pending, changes: u32) -> bool {
        let (bytes, max) = (pending.bytes(), self.pending_bytes_max);
        changes >= CHANGES_PER_PART || (bytes >= max && bytes - self.pending_before >= max / PART_SHARE)
    }
}
