//! Receives a copy of another board's store, for a board that is too far behind for the Raft log.
//! `transfer` is the sending side.
//!
//! 1. `receive_begin` stores a `ReceiveMark`. While it exists, the store is incomplete, so it
//!    serves no reads and applies no entries.
//! 2. `receive_slice` adds a batch of *records* (puts and tombstones), in order of revision. The
//!    *cursor* is the position in history up to which the store has them all.
//! 3. `receive_check` checks the database, including the records that this store has kept.
//! 4. `receive_finish` stores the *tail*, which has everything else: the applied entry, members,
//!    leases and alarms. It removes the mark.
//!
//! Each write is one synced transaction. After a crash, the store can resume from its cursor, with
//! the same sender or a different one.
//!
//! The receiver prefers to keep its records and fetch only later ones. The danger is garbage
//! collection (GC) on the sender. Suppose that a key was put at revision 5 and deleted at 12, and
//! the cursor is at 10. If the sender has removed both records, the receiver never gets the
//! tombstone, and the key stays alive. The receiver must then start from scratch.
//!
//! To decide, it uses the sender's *base*, which describes its GC with two positions:
//!
//! - `done`: all garbage before this position is certainly removed.
//! - `reach`: tombstones before this position may be removed. All later ones still exist.

use serde::{Deserialize, Serialize};
use solder_base::types::{EntryId, KeyRev, LeaseId, Lineage};

use super::format::Version;
use super::gc::GcProgress;
use super::state::{self, AppliedState, StoreState};
use super::versions::{VersionWriter, Versions};
use super::view::KeyVersion;
use super::{
    CHECK_SLICE, CheckSource, CheckTicket, RevRecord, SliceLimits, Store, StoreError, Table,
    Transaction, TransferBase, TransferSlice, TransferTail, format,
};

/// The progress of an incoming transfer. It is stored in the database while the store catches up.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReceiveMark {
    /// Everything up to here is stored.
    pub cursor: KeyRev,
    /// The lowest `done` and the highest `reach` across this store's own records and everything
    /// received.
    pub base: TransferBase,
    /// The last entry applied by this store or by any sender. It is committed. A leader that does
    /// not know this yet must be told, because it may be waiting for this board's acknowledgement.
    pub committed: EntryId,
}

/// The check of a received store.
#[derive(Clone, Copy)]
pub(super) struct ReceiveCheck {
    ticket: CheckTicket,
    /// The cursor when the check began. Later records are verified separately, because a busy
    /// sender has new records after every check.
    cursor: KeyRev,
}

/// The result of a transfer's last step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReceiveResult {
    /// The store is complete, as of the tail's entry.
    Done,
    /// The sender has not applied as much as this store has received. Ask it for a tail again
    /// later.
    SenderBehind,
    /// Records before the tail are missing. Ask for slices from the cursor on.
    SliceMissing,
    /// The tail is invalid and was ignored.
    Invalid,
}

impl Store {
    /// Set while this store is catching up, which means that a transfer has begun and not finished.
    pub fn receive_mark(&self) -> Option<ReceiveMark> {
        self.receive_mark
    }

    /// Starts or resumes a transfer from a sender with the given base, and returns the cursor to
    /// send from.
    ///
    /// The cursor is the start of history if the existing records cannot be extended. If an entry
    /// is partly applied here, the cursor lies within that entry's revision. Changes that are not
    /// flushed to the database are dropped, since the WAL has them. No flush or defragmentation job
    /// may be running.
    ///
    /// A damaged store sets its database aside, and starts from scratch.
    pub fn receive_begin(&mut self, sender: TransferBase) -> Result<KeyRev, StoreError> {
        assert_eq!(self.job, None, "a transfer began during a job");

        let before = self.receive_mark.unwrap_or_else(|| self.initial_mark());
        let committed = later_entry(before.committed, sender.applied);
        let keeps_records = !self.is_damaged && self.can_keep_records(&before, &sender);
        let mark = if keeps_records {
            // The store will mix records from several boards, so keep the weakest guarantees.
            let base = TransferBase {
                done: before.base.done.min(sender.done),
                reach: before.base.reach.max(sender.reach),
                applied: before.base.applied,
            };
            ReceiveMark { cursor: before.cursor, base, committed }
        } else {
            ReceiveMark { cursor: KeyRev::default(), base: sender, committed }
        };

        self.restart_from(&mark, keeps_records)?;
        Ok(mark.cursor)
    }

    fn restart_from(&mut self, mark: &ReceiveMark, keeps_records: bool) -> Result<(), StoreError> {
        if !keeps_records {
            self.wipes += 1;
            self.receive_check = None;
        }
        if self.is_damaged {
            let committed = later_entry(mark.committed, self.applied());
            return self.replace_damaged(&ReceiveMark { committed, ..*mark });
        }

        // Delete the rows that an interrupted flush has left, before their revisions are reused.
        self.remove_orphans()?;
        self.write(&mut |txn| {
            state::migrate::raise_format(txn)?;
            state::put_mark(txn, Some(mark))?;
            if !keeps_records {
                txn.clear(Table::Keys)?;
                txn.clear(Table::Revs)?;
                txn.clear(Table::LeaseKeys)?;
            }
            Ok(())
        })?;
        self.load()
    }

    /// Like `receive_begin`, but discards all records. It also works in a database that has reached
    /// its maximum size.
    pub fn receive_begin_fresh(&mut self, sender: TransferBase) -> Result<KeyRev, StoreError> {
        // Even clearing a table needs free pages, so the file is replaced like a damaged file.
        let keeps_old_file = self.is_damaged || self.has_set_aside();
        self.mark_damaged();
        let cursor = self.receive_begin(sender)?;
        if !keeps_old_file {
            self.discard_set_aside()?;
        }
        Ok(cursor)
    }

    /// The mark that describes the database before anything was received.
    fn initial_mark(&self) -> ReceiveMark {
        let flushed = self.flushed_as_of();
        ReceiveMark {
            cursor: flushed.last_change(),
            base: TransferBase { applied: self.flushed(), ..self.transfer_base() },
            committed: flushed.last(),
        }
    }

    /// Returns whether this sender can extend the existing records without leaving a deleted key
    /// alive.
    fn can_keep_records(&self, mark: &ReceiveMark, sender: &TransferBase) -> bool {
        // The sender still has every tombstone after the cursor.
        let has_later_tombstones = sender.reach <= mark.cursor.next();

        // Or the records of an interrupted transfer all came from boards whose GC had got at least
        // as far. If this sender lacks a tombstone, those boards had already removed the put that
        // it deletes, so the put is not here either.
        let can_resume = self.receive_mark.is_some() && sender.reach <= mark.base.done;
        has_later_tombstones || can_resume
    }

    /// Records which history the next slices are from. Returns false if it has discarded all
    /// records, because earlier slices were from a term that the sender has lost and used again.
    pub fn receive_lineage(&mut self, sender: &Lineage) -> Result<bool, StoreError> {
        let earlier = state::lineage(&*self.db_snapshot()?);
        if sender.is_unknown() || *sender == earlier {
            return Ok(true);
        }

        let keeps_records = !earlier.has_reused_term(sender);
        if !keeps_records {
            let mark = self.receive_mark.expect("a transfer has begun");
            self.restart_from(&ReceiveMark { cursor: KeyRev::default(), ..mark }, keeps_records)?;
        }
        self.write(&mut |txn| state::put_lineage(txn, sender))?;
        Ok(keeps_records)
    }

    /// Stores a slice, and returns the cursor for the next slice. Records that already exist are
    /// skipped. The whole slice is ignored if it is invalid, or if it starts after the cursor
    /// because an earlier slice was lost. Do not call this after the transfer has finished.
    pub fn receive_slice(&mut self, slice: &TransferSlice) -> Result<KeyRev, StoreError> {
        self.database()?;
        let Some(before) = self.receive_mark else {
            panic!("a slice up to {} without a beginning", slice.next);
        };
        if slice.after > before.cursor || !slice.is_valid() {
            return Ok(before.cursor);
        }

        let committed = later_entry(before.committed, slice.applied);
        let mut mark = ReceiveMark { committed, ..before };
        self.write(&mut |txn| {
            // The closure may run more than once.
            mark.cursor = before.cursor;
            for record in &slice.records {
                if record.rev > mark.cursor {
                    insert_record(txn, record)?;
                    mark.cursor = record.rev;
                }
            }
            state::put_mark(txn, Some(&mark))
        })?;

        self.receive_mark = Some(mark);
        Ok(mark.cursor)
    }

    /// Runs one slice of the check that `receive_finish` needs. Returns whether it has passed.
    pub fn receive_check(&mut self, limits: SliceLimits) -> Result<bool, StoreError> {
        self.database()?;
        let check = self.receive_check.unwrap_or_else(|| {
            // This disk has damaged a database before.
            let source = if self.has_set_aside() { CheckSource::Disk } else { CheckSource::Cache };
            let mark = self.receive_mark.expect("a transfer has begun");
            ReceiveCheck { ticket: self.begin_check(source), cursor: mark.cursor }
        });

        self.receive_check = Some(check);
        self.continue_check(check.ticket, limits)
    }

    /// Stores the tail. On success the store is complete, as of the tail's entry. Runs whatever
    /// remains of `receive_check`.
    pub fn receive_finish(&mut self, tail: &TransferTail) -> Result<ReceiveResult, StoreError> {
        let mark = self.receive_mark.expect("a transfer has begun");
        if let Some(rejection) = self.reject_tail(tail, &mark) {
            self.receive_check = None;
            return Ok(rejection);
        }

        while !self.receive_check(CHECK_SLICE)? {}
        if let Some(check) = self.receive_check.filter(|check| check.cursor < mark.cursor) {
            self.ledger.verify_records(self.database()?, check.cursor, mark.cursor)?;
        }

        let progress = GcProgress::received(mark.base.done, mark.base.reach);
        let as_of = AppliedState { state: state_of(tail), partial_apply: None };
        self.write(&mut |txn| {
            replace_small_tables(txn, tail)?;
            state::put_as_of(txn, &as_of)?;
            state::put_progress(txn, &progress)?;
            state::put_mark(txn, None)
        })?;

        self.receive_check = None;
        self.load()?;
        Ok(ReceiveResult::Done)
    }

    fn reject_tail(&self, tail: &TransferTail, mark: &ReceiveMark) -> Option<ReceiveResult> {
        if !tail.is_valid() {
            Some(ReceiveResult::Invalid)
        } else if self.is_ahead_of(tail, mark) {
            Some(ReceiveResult::SenderBehind)
        } else if mark.cursor < tail.last {
            Some(ReceiveResult::SliceMissing)
        } else {
            None
        }
    }

    /// Returns whether this store has anything that the sender has not applied yet: entries,
    /// records, or a compaction that removed records.
    fn is_ahead_of(&self, tail: &TransferTail, mark: &ReceiveMark) -> bool {
        // The repair of an idle cluster's member ends at the entry that it had applied before.
        let has_later_entry = self.flushed().index > tail.at.index;
        let has_later_records = mark.cursor.main > tail.revision;

        // Tombstones were removed up to `reach`, but the sender has not compacted that far.
        let reach = mark.base.reach;
        let has_later_compaction = reach > KeyRev::default() && reach.main > tail.compacted;

        has_later_entry || has_later_records || has_later_compaction
    }
}

fn later_entry(a: EntryId, b: EntryId) -> EntryId {
    if a.index < b.index { b } else { a }
}

/// Adds a record to all tables. Records arrive in order, so any existing records of the same key
/// are older.
fn insert_record(txn: &mut dyn Transaction, record: &RevRecord) -> Result<(), StoreError> {
    let RevRecord { rev, key, value, .. } = record;
    let version = KeyVersion::from_record(&record.as_record()).version;
    let replaced = newest_version(txn, key)?;
    move_to_lease(txn, key, replaced.lease, version.lease)?;

    let mut writer = VersionWriter::default();
    writer.add(txn, &format::version_key(key, *rev), &format::encode_version(&version))?;
    writer.finish(txn)?;

    let row = format::encode_record(*rev, &version, key, value);
    txn.put(Table::Revs, &format::rev_key(*rev), &row)
}

/// Detaches a key from `old_lease`, and attaches it to `lease`. Either may be `NONE`.
fn move_to_lease(
    txn: &mut dyn Transaction,
    key: &[u8],
    old_lease: LeaseId,
    lease: LeaseId,
) -> Result<(), StoreError> {
    if old_lease == lease {
        return Ok(());
    }

    if !old_lease.is_none() {
        txn.delete(Table::LeaseKeys, &format::lease_keys_row(old_lease, key))?;
    }
    if !lease.is_none() {
        txn.put(Table::LeaseKeys, &format::lease_keys_row(lease, key), &[])?;
    }
    Ok(())
}

/// The newest version of a key, or a tombstone if it has none.
fn newest_version(txn: &dyn Transaction, key: &[u8]) -> Result<Version, StoreError> {
    let prefix = format::key_prefix(key);
    match txn.seek(Table::Keys, &prefix)? {
        Some((row, versions)) if row.starts_with(&prefix) => {
            let first = format::decode_version_rev(row, prefix.len())?;
            let newest = Versions::parse(first, versions)?.newest();
            Ok(newest.version)
        }
        _ => Ok(Version::TOMBSTONE),
    }
}

fn state_of(tail: &TransferTail) -> StoreState {
    StoreState {
        cluster: tail.cluster,
        applied: tail.at,
        revision: tail.revision,
        compacted: tail.compacted,
        hash: tail.state_hash,
        membership: tail.membership.clone(),
        alarms: tail.alarms.iter().copied().collect(),
        leases: tail.leases.len() as u32,
        lineage: tail.lineage.clone(),
    }
}

fn replace_small_tables(txn: &mut dyn Transaction, tail: &TransferTail) -> Result<(), StoreError> {
    txn.clear(Table::Leases)?;
    for (id, lease) in &tail.leases {
        txn.put(Table::Leases, &format::lease_key(*id), &format::encode_plain(lease))?;
    }

    txn.clear(Table::Members)?;
    for (id, info) in &tail.members {
        txn.put(Table::Members, &format::member_key(*id), info)?;
    }
    Ok(())
}
