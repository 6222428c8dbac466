//! The sending side of a store transfer, which copies this store's contents to a board that is
//! catching up.
//!
//! ```text
//!   sender                                        receiver
//!   pin_transfer -> base          ------------->  receive_begin(base) -> cursor
//!   move_transfer(cursor)         <-------------
//!   transfer_slice(cursor)        ------------->  receive_slice -> new cursor, synced
//!   move_transfer(new cursor)     <-------------
//!     .. until a slice is `done`
//!   transfer_tail                 ------------->  receive_finish
//! ```
//!
//! A slice holds the records of `revs` after the cursor, in ascending order. The only difference
//! between a full and an incremental transfer is the starting cursor. A full transfer starts at the
//! beginning of history.
//!
//! Invariant: the sender removes no tombstone after the cursor, because the tombstone may delete a
//! put that the receiver has. GC therefore never passes the cursor of an active transfer. If GC has
//! already passed the receiver's cursor, the receiver starts from the beginning.
//!
//! A *record* is one change of a key, and the `revs` table holds them in order of revision. GC
//! (garbage collection) deletes the records that a compaction has made unreachable. *Pinning* a
//! transfer makes GC stop at its cursor. The *tail* is the rest of the store's state, such as
//! members and leases.

use serde::{Deserialize, Serialize};
use solder_base::types::{
    AlarmKind, Bytes, ClusterId, EntryId, KeyRev, LeaseId, Lineage, Membership, NodeId, Revision,
    limits,
};

use super::gc::{Collector, TransferId};
use super::state::NEVER_COMPACTED;
use super::{Job, Lease, RevRecord, Store, StoreError, Table, format};

/// How far GC has progressed on the sender. The receiver uses it to decide whether it can keep its
/// records.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TransferBase {
    /// GC is complete for all records before this position.
    pub done: KeyRev,
    /// No tombstone at or after this position has been removed.
    pub reach: KeyRev,
    /// The last entry that the sender has applied: it is committed.
    pub applied: EntryId,
}

/// A batch of records in ascending order: all records after `after`, up to and including `next`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TransferSlice {
    /// The requested cursor.
    pub after: KeyRev,
    pub records: Vec<RevRecord>,
    /// The cursor once these records are stored.
    pub next: KeyRev,
    /// There was nothing after `next` when the slice was read. If no entry was applied since, the
    /// tail may follow.
    pub done: bool,
    /// The last entry that the sender has applied: it is committed.
    pub applied: EntryId,
}

/// The final message of a transfer: everything except the records, as of one applied entry.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TransferTail {
    pub cluster: ClusterId,
    pub at: EntryId,
    pub revision: Revision,
    pub compacted: Revision,
    /// The last existing record. A receiver whose cursor is before it has missed a slice.
    pub last: KeyRev,
    /// The running checksum of all applied changes, which members compare to detect divergence.
    pub state_hash: u32,
    pub membership: Membership,
    /// The encoded rows of the `members` table.
    pub members: Vec<(NodeId, Bytes)>,
    pub alarms: Vec<(NodeId, AlarmKind)>,
    pub leases: Vec<(LeaseId, Lease)>,
    /// The wire format has this field outside the tail (see `codec` in `solder_replica`).
    #[serde(skip)]
    pub lineage: Lineage,
}

// Data from a peer is checksummed and comes from a known sender, but it may still be invalid. It
// must not be stored in that case, because the store's contents are later compared with those of
// other members.

/// A bound that no real cluster reaches: it would take 70 000 years at a million revisions per
/// second.
const REVISION_MAX: i64 = 1 << 61;

impl TransferSlice {
    /// Returns whether the slice is well-formed, so that a correct sender could have sent it.
    pub(super) fn is_valid(&self) -> bool {
        let mut previous = self.after;
        for record in &self.records {
            let has_valid_revision = (0..=REVISION_MAX).contains(&record.rev.main.0);
            let has_valid_key = (1..=limits::KEY_BYTES_MAX).contains(&record.key.len());
            if record.rev <= previous || !has_valid_revision || !has_valid_key {
                return false;
            }
            previous = record.rev;
        }

        self.next == previous
    }
}

impl TransferTail {
    /// Returns whether the tail is well-formed, so that a correct sender could have sent it.
    pub(super) fn is_valid(&self) -> bool {
        let has_valid_revisions = (1..=REVISION_MAX).contains(&self.revision.0)
            && (NEVER_COMPACTED..=self.revision).contains(&self.compacted)
            && self.last.main <= self.revision;
        let has_valid_leases = self.leases.len() <= limits::LEASES_MAX
            && self.leases.is_sorted_by(|(id, _), (next_id, _)| id < next_id);
        let has_valid_index = self.at.index.0 <= REVISION_MAX as u64;

        has_valid_revisions && has_valid_leases && has_valid_index
    }
}

impl Store {
    /// Starts a transfer, and returns the base to send to the receiver. GC pauses until
    /// `move_transfer` is called. Returns `None` if a flush is removing records right now. In that
    /// case, retry after the flush.
    pub fn pin_transfer(&mut self, id: TransferId) -> Option<TransferBase> {
        if self.job == Some(Job::Flush { removes: true }) {
            return None;
        }

        // The current batch of garbage may have tombstones that this transfer has to send.
        self.collector = Collector::default();
        self.pins.transfers.insert(id, KeyRev::default());
        Some(self.transfer_base())
    }

    pub fn transfer_base(&self) -> TransferBase {
        TransferBase {
            done: self.gc_progress.done,
            reach: self.gc_progress.reach,
            applied: self.applied(),
        }
    }

    /// Lets GC advance to `cursor`, up to which the receiver has stored everything. The cursor
    /// never moves back.
    pub fn move_transfer(&mut self, id: TransferId, cursor: KeyRev) {
        let Some(pinned) = self.pins.transfers.get_mut(&id) else {
            panic!("{id:?} moves to {cursor} without having been pinned");
        };
        *pinned = cursor.max(*pinned);
    }

    /// Releases the pin of a finished or abandoned transfer. The transfer cannot be resumed
    /// afterwards.
    pub fn unpin_transfer(&mut self, id: TransferId) {
        self.pins.transfers.remove(&id);
    }

    /// Reads the records after `after`, up to `bytes_max`. Returns at least one record if there is
    /// any.
    ///
    /// The slice is verified, so the receiver never gets a gap. Unless the store `was_checked`,
    /// that takes a whole check.
    pub fn transfer_slice(
        &self,
        after: KeyRev,
        bytes_max: u64,
    ) -> Result<TransferSlice, StoreError> {
        self.check_once()?;
        let slice = self.read_transfer_slice(after, bytes_max)?;
        let last = if slice.done { KeyRev::end_of(self.revision()) } else { slice.next };
        self.ledger.verify_records(self.database()?, after, last)?;
        Ok(slice)
    }

    fn read_transfer_slice(
        &self,
        after: KeyRev,
        bytes_max: u64,
    ) -> Result<TransferSlice, StoreError> {
        let snapshot = self.db_snapshot()?;
        let mut rows = self.view(&*snapshot).scan(Table::Revs, &format::rev_key(after.next()))?;

        let applied = self.applied();
        let mut slice =
            TransferSlice { after, records: Vec::new(), next: after, done: false, applied };
        let mut bytes = 0;
        while let Some((row, record)) = rows.next()? {
            let rev = format::decode_rev(row)?;
            // Skip the changes of a partly applied command. The sender's state and the tail do not
            // include them.
            if rev.main > self.revision() {
                break;
            }

            let record = format::decode_record(rev, record)?;
            bytes += record.weight_bytes();
            if bytes > bytes_max && !slice.records.is_empty() {
                return Ok(slice);
            }

            slice.next = record.rev;
            slice.records.push(record.into());
        }

        slice.done = true;
        Ok(slice)
    }

    /// Builds the tail. Call it right after reading the `done` slice, with no entry applied in
    /// between.
    pub fn transfer_tail(&self) -> Result<TransferTail, StoreError> {
        let state = self.state();
        Ok(TransferTail {
            cluster: state.cluster,
            at: state.applied,
            revision: state.revision,
            compacted: state.compacted,
            last: self.last_record()?,
            state_hash: state.hash,
            membership: state.membership.clone(),
            members: self.members()?,
            alarms: state.alarms.iter().copied().collect(),
            leases: self.leases()?,
            lineage: state.lineage.clone(),
        })
    }

    /// The position of the newest applied record, or the start of history if there is none.
    fn last_record(&self) -> Result<KeyRev, StoreError> {
        let snapshot = self.db_snapshot()?;
        let end = format::rev_key(KeyRev::end_of(self.revision()));
        match self.view(&*snapshot).seek_before(Table::Revs, &end)? {
            Some((row, _)) => format::decode_rev(row),
            None => Ok(KeyRev::default()),
        }
    }
}
