//! Applies large commands in parts. A command is split if its changes exceed the pending limit, or
//! if it would delay other requests for too long.
//!
//! ```text
//!   apply(entry) -> Paused -> flush -> apply(the same entry) -> Paused -> .. -> Done
//!
//!   layers, database:   the state BEFORE the command | rows of its revision so far | PartialApply
//! ```
//!
//! Until the command is done, readers see the store as it was before. Reads never go past the
//! state's revision, and that revision only advances at the end. After a restart, the command
//! resumes from the `PartialApply` row in the database, which was written together with the rows
//! that it describes.
//!
//! To resume, the store executes the command again from the start and skips the finished work. The
//! result is the same, because the command's inputs do not change:
//!
//! - Keys are read at positions in history that no compaction can reach before the command is done.
//! - Only later commands change leases and alarms.
//! - Rows of `lease_keys` are deleted along the way, but are not read again.
//!
//! For example, a transaction with two range deletes pauses after 1024 changes. It saves that its
//! compares succeeded, that the first delete removed 1000 keys, and that the second has removed 24,
//! up to key `k`. The next execution takes the same branch, adds 1000 to its count without reading
//! any keys, and continues the second delete after `k`.
//!
//! The outcome and the state hash therefore do not depend on when a board paused, flushed or lost
//! power. Splitting adds no work either, because the results of finished deletes and compares are
//! remembered.
//!
//! A *layer* holds applied changes in memory until a flush writes them to the database. The
//! *pending limit* bounds the size of all layers together.
//!
//! Later writes wait for the command, also while the disk is full. Clients can notice two more
//! effects:
//!
//! - `solder lease timetolive --keys` shows the keys of an expiring lease disappear one by one.
//! - In a cluster of several members, or after a restart during the command, a linearizable read
//!   waits for the command to finish. A serializable read does not wait.

use serde::{Deserialize, Serialize};
use solder_base::types::{Bytes, EntryId};

use super::layer::PendingLayers;

/// A command yields to other requests after this many changes, which take a few milliseconds.
pub(super) const CHANGES_PER_PART: u32 = 1024;

/// Each part decodes its whole transaction again. To keep that from taking quadratic time, the
/// operations of a transaction are split into at most this many parts, if memory allows.
const TXN_PARTS_MAX: usize = 4;

/// A part adds at least `1 / PART_SHARE` of the pending limit before it pauses for that limit. This
/// keeps small commands from being split when the limit is nearly reached.
const PART_SHARE: u64 = 64;

/// The progress of a partly applied command. It is stored in `meta`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct PartialApply {
    /// The entry of the command.
    pub(super) entry: EntryId,
    /// The number of keys changed so far.
    pub(super) changes: u32,
    /// The state hash: the running checksum of all applied changes, including these changes.
    pub(super) hash: u32,
    /// Whether the compares succeeded, for the transaction and each nested transaction, in order of
    /// evaluation.
    branches: Vec<bool>,
    /// The number of keys deleted by each finished delete.
    deletes: Vec<u32>,
    current_delete: Option<DeleteProgress>,
}

/// The progress of a delete.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct DeleteProgress {
    /// The last key that it deleted.
    pub(super) after: Bytes,
    pub(super) deleted: u32,
}

impl PartialApply {
    /// A command that has not begun.
    fn new(entry: EntryId, hash: u32) -> PartialApply {
        PartialApply {
            entry,
            changes: 0,
            hash,
            branches: Vec::new(),
            deletes: Vec::new(),
            current_delete: None,
        }
    }

    /// Its size in memory.
    pub(super) fn weight_bytes(&self) -> u64 {
        let key_bytes = self.current_delete.as_ref().map_or(0, |delete| delete.after.len());
        let branches_bytes = size_of_val(self.branches.as_slice());
        let deletes_bytes = size_of_val(self.deletes.as_slice());
        (size_of::<PartialApply>() + key_bytes + branches_bytes + deletes_bytes) as u64
    }
}

/// Tracks one execution of a command: what earlier executions have done, and what this one adds.
pub(super) struct Execution {
    progress: PartialApply,
    /// The number of changes made by earlier executions.
    prior_changes: u32,
    /// The indexes of the next compare result in `progress.branches` and of the next delete in
    /// `progress.deletes`.
    next_branch: usize,
    next_delete: usize,
}

impl Execution {
    /// Starts an execution. `saved` is the progress of earlier executions, if any, and `hash` is
    /// the current state hash.
    pub(super) fn new(entry: EntryId, saved: Option<PartialApply>, hash: u32) -> Execution {
        let progress = saved.unwrap_or_else(|| PartialApply::new(entry, hash));
        assert_eq!(progress.entry, entry, "resumed with a different entry");
        Execution { prior_changes: progress.changes, progress, next_branch: 0, next_delete: 0 }
    }

    /// The state hash with which this execution continues.
    pub(super) fn hash(&self) -> u32 {
        self.progress.hash
    }

    /// The number of changes to skip.
    pub(super) fn prior_changes(&self) -> u32 {
        self.prior_changes
    }

    /// Returns whether the command is resuming, in which case its preconditions were already
    /// checked.
    pub(super) fn is_resuming(&self) -> bool {
        self.prior_changes > 0
    }

    /// The saved result of the next transaction's compares, or `None` if they must be evaluated.
    ///
    /// Each call moves on to the next transaction.
    pub(super) fn saved_branch(&mut self) -> Option<bool> {
        let succeeded = self.progress.branches.get(self.next_branch).copied();
        self.next_branch += 1;
        succeeded
    }

    pub(super) fn save_branch(&mut self, succeeded: bool) {
        self.progress.branches.push(succeeded);
    }

    /// The saved key count of the next delete, or `None` if that delete has not finished.
    ///
    /// Each call moves on to the next delete.
    pub(super) fn saved_delete(&mut self) -> Option<u32> {
        let deleted = self.progress.deletes.get(self.next_delete).copied();
        self.next_delete += 1;
        deleted
    }

    /// Takes the saved position of the paused delete. Returns `None` if the delete has not started.
    pub(super) fn take_current_delete(&mut self) -> Option<DeleteProgress> {
        self.progress.current_delete.take()
    }

    pub(super) fn save_delete(&mut self, deleted: u32) {
        self.progress.deletes.push(deleted);
    }

    /// Captures the progress between two changes.
    pub(super) fn snapshot(
        &self,
        changes: u32,
        hash: u32,
        delete: Option<DeleteProgress>,
    ) -> PartialApply {
        PartialApply { changes, hash, current_delete: delete, ..self.progress.clone() }
    }
}

/// Decides when to freeze a layer and when to pause a command.
#[derive(Clone, Copy)]
pub(super) struct ApplyLimits {
    pub(super) pending_bytes_max: u64,
    pub(super) flush_pages_max: u32,
    pub(super) page_bytes: u32,
    pub(super) changes_per_part: u32,
    /// The pending bytes when this part began.
    pub(super) pending_before: u64,
}

impl ApplyLimits {
    /// Makes the parts longer for a transaction with thousands of operations.
    pub(super) fn fit_transaction(&mut self, op_count: usize) {
        self.changes_per_part = CHANGES_PER_PART.max(op_count.div_ceil(TXN_PARTS_MAX) as u32);
    }

    /// Returns whether to freeze the active layer for a flush, and start a new layer.
    /// A flush writes a layer's changes to the small tables (leases, their keys, and members) in a
    /// single transaction, so they must stay within that transaction's page limit.
    pub(super) fn should_freeze(&self, pending: &PendingLayers) -> bool {
        pending.active.small_pages(self.page_bytes.into()) >= self.flush_pages_max.into()
    }

    /// Returns whether to pause, given the number of changes that this part has made.
    ///
    /// A command pauses after `changes_per_part` changes. It also pauses at the pending limit, but
    /// only once this part has added its minimum share of that limit.
    pub(super) fn should_pause(&self, pending: &PendingLayers, changes: u32) -> bool {
        if changes >= self.changes_per_part {
            return true;
        }
        if pending.bytes() < self.pending_bytes_max {
            return false;
        }

        let added_bytes = pending.bytes() - self.pending_before;
        added_bytes >= self.pending_bytes_max / PART_SHARE
    }
}
