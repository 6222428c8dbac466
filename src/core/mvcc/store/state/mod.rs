//! The store's global state, and its rows in the `meta` table.
//!
//! The `state` row is always written in the same transaction as the data that it describes. If the
//! data were behind the applied index, entries would be lost. If it were ahead, entries would be
//! applied twice.
//!
//! The rows are:
//!
//! - `layout`: the format version, page size and word size of the file.
//! - `state`: the `StoreState` after the last fully applied entry.
//! - `lineage`: which entries were applied or are being received. A store works without this row.
//! - `unfinished`: the progress of the next entry, only if that entry is partly applied.
//! - `progress`: how far garbage collection has deleted compacted records.
//! - `receive`: the progress of an incoming copy of another board's store, only until that copy is
//!   complete.
//!
//! Each row ends with a *stamp*, one byte that its checksum covers. A row without it shows that the
//! digests are out of date (see `migrate`).

pub(super) mod migrate;

use std::collections::BTreeSet;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use solder_base::types::{
    AlarmKind, ClusterId, EntryId, KeyRev, Lineage, Membership, NodeId, Revision,
};

use super::format::{decode_meta, encode_meta};
use super::gc::GcProgress;
use super::partial_apply::PartialApply;
use super::{Inspection, ReceiveMark, Snapshot, StoreError, Table, Transaction, Usage};

/// The on-disk format version. Increment it when the encoding of any row changes.
///
/// 2: a row of `keys` may hold several versions (`versions`). All rows of format 1 are valid in
/// format 2.
const FORMAT: u16 = 2;

const LAYOUT_ROW: &str = "layout";
pub(super) const STATE_ROW: &str = "state";
const LINEAGE_ROW: &str = "lineage";
const PARTIAL_APPLY_ROW: &str = "unfinished";
const GC_PROGRESS_ROW: &str = "progress";
const RECEIVE_MARK_ROW: &str = "receive";

const STAMP: u8 = 1;

/// The compacted revision of a store that was never compacted, as in etcd.
pub(super) const NEVER_COMPACTED: Revision = Revision(-1);

/// The replicated state that is not in any other table, as of the entry `applied`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct StoreState {
    pub(super) cluster: ClusterId,
    pub(super) applied: EntryId,
    pub(super) revision: Revision,
    /// The revision of the last compaction, or `NEVER_COMPACTED`.
    pub(super) compacted: Revision,
    /// A running checksum of everything that was ever applied: equal on all members at the same
    /// applied index.
    pub(super) hash: u32,
    pub(super) membership: Membership,
    pub(super) alarms: BTreeSet<(NodeId, AlarmKind)>,
    /// The number of leases, so that the limit can be checked without counting.
    pub(super) leases: u32,
    /// Has its own row.
    #[serde(skip)]
    pub(super) lineage: Lineage,
}

impl StoreState {
    pub(super) fn new(cluster: ClusterId, membership: Membership) -> StoreState {
        StoreState {
            cluster,
            applied: EntryId::default(),
            // As in etcd, the first write makes revision 2.
            revision: Revision(1),
            compacted: NEVER_COMPACTED,
            hash: 0,
            membership,
            alarms: BTreeSet::new(),
            leases: 0,
            lineage: Lineage::default(),
        }
    }

    pub(super) fn has_alarm(&self, kind: AlarmKind) -> bool {
        self.alarms.iter().any(|&(_, active)| active == kind)
    }
}

/// The state that the database, or a batch of changes waiting to be flushed, represents: the state
/// after some entry, plus the progress of the next entry if that is partly applied.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct AppliedState {
    pub(super) state: StoreState,
    pub(super) partial_apply: Option<PartialApply>,
}

impl AppliedState {
    /// The last entry that is fully or partly included.
    pub(super) fn last(&self) -> EntryId {
        match &self.partial_apply {
            Some(partial_apply) => partial_apply.entry,
            None => self.state.applied,
        }
    }

    /// The position of the last change in this state. A partly applied entry has made its changes
    /// in the next revision, with sub-revisions counted from 0.
    pub(super) fn last_change(&self) -> KeyRev {
        let revision = self.state.revision;
        match &self.partial_apply {
            None => KeyRev::end_of(revision),
            Some(partial_apply) => KeyRev { main: revision.next(), sub: partial_apply.changes - 1 },
        }
    }
}

/// The layout of the file. LMDB's file depends on the page size and word size of the board that
/// made it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Layout {
    format: u16,
    page_bytes: u32,
    word_bits: u32,
}

/// Returns the value of a row of `meta`.
type MetaLookup<'a> = dyn Fn(&[u8]) -> Result<Option<Vec<u8>>, StoreError> + 'a;

/// The rows of `meta` that all versions know.
#[derive(Default)]
pub(super) struct Meta {
    layout: Option<Layout>,
    /// `None` if the store was never initialised.
    pub(super) as_of: Option<AppliedState>,
    pub(super) progress: GcProgress,
    pub(super) mark: Option<ReceiveMark>,
    pub(super) has_stamped_row: bool,
    pub(super) has_unstamped_row: bool,
}

impl Meta {
    pub(super) fn read(snapshot: &dyn Snapshot) -> Result<Meta, StoreError> {
        Meta::decode(None, &|name| Ok(snapshot.get(Table::Meta, name)?.map(<[u8]>::to_vec)))
    }

    /// With `usage`, first checks that this version of Solder and this board can use the rows.
    pub(super) fn decode(usage: Option<&Usage>, rows: &MetaLookup<'_>) -> Result<Meta, StoreError> {
        let mut meta = Meta::default();
        meta.layout = meta.decode_row(rows, LAYOUT_ROW)?;
        if let Some((layout, usage)) = meta.layout.zip(usage) {
            layout.check(usage)?;
        }

        let partial_apply = meta.decode_row(rows, PARTIAL_APPLY_ROW)?;
        if let Some(mut state) = meta.decode_row::<StoreState>(rows, STATE_ROW)? {
            state.lineage = read_lineage(rows).unwrap_or_default().up_to(state.applied);
            meta.as_of = Some(AppliedState { state, partial_apply });
        }
        meta.progress = meta.decode_row(rows, GC_PROGRESS_ROW)?.unwrap_or_default();
        meta.mark = meta.decode_row(rows, RECEIVE_MARK_ROW)?;

        if meta.as_of.is_none() && (meta.has_stamped_row || meta.has_unstamped_row) {
            return Err(StoreError::corrupt("the row \"state\" is missing"));
        }
        Ok(meta)
    }

    fn decode_row<T: DeserializeOwned>(
        &mut self,
        rows: &MetaLookup<'_>,
        name: &str,
    ) -> Result<Option<T>, StoreError> {
        let Some(bytes) = rows(name.as_bytes())? else { return Ok(None) };
        let (value, stamp) = decode_meta(name, &bytes)?;
        self.has_stamped_row |= !stamp.is_empty();
        self.has_unstamped_row |= stamp.is_empty();
        Ok(Some(value))
    }

    /// The position after which changes are orphans. There are none during a transfer.
    pub(super) fn orphans_after(&self) -> Option<KeyRev> {
        self.as_of.as_ref().filter(|_| self.mark.is_none()).map(AppliedState::last_change)
    }
}

impl Layout {
    /// Checks that this version of Solder, on this board, can use the file.
    fn check(&self, usage: &Usage) -> Result<(), StoreError> {
        if self.format > FORMAT {
            let format = self.format;
            let what = format!(
                "the database has format {format}, but this version supports up to {FORMAT}. \
                 Upgrade Solder"
            );
            return Err(StoreError::Foreign { what });
        }

        if self.page_bytes != usage.page_bytes || self.word_bits != usage.word_bits {
            let what = format!(
                "the database was written with {}-byte pages and {}-bit words, but this board \
                 uses {} and {}. Clear the data directory and join the cluster again, or restore \
                 a snapshot",
                self.page_bytes, self.word_bits, usage.page_bytes, usage.word_bits
            );
            return Err(StoreError::Foreign { what });
        }

        Ok(())
    }
}

/// No data depends on this row, so damage to it must not prevent a salvage. The table's digest
/// reveals the damage.
fn read_lineage(rows: &MetaLookup<'_>) -> Option<Lineage> {
    let bytes = rows(LINEAGE_ROW.as_bytes()).ok()??;
    let (lineage, _stamp) = decode_meta(LINEAGE_ROW, &bytes).ok()?;
    Some(lineage)
}

pub(super) fn lineage(snapshot: &dyn Snapshot) -> Lineage {
    let row = |name: &[u8]| Ok(snapshot.get(Table::Meta, name)?.map(<[u8]>::to_vec));
    read_lineage(&row).unwrap_or_default()
}

pub(super) fn put_lineage(txn: &mut dyn Transaction, lineage: &Lineage) -> Result<(), StoreError> {
    put(txn, LINEAGE_ROW, lineage)
}

/// The last entry in a database.
pub(super) fn applied(inspection: &dyn Inspection) -> Result<Option<EntryId>, StoreError> {
    let meta = Meta::decode(None, &|name| inspection.get(Table::Meta, name))?;
    Ok(meta.as_of.map(|as_of| as_of.state.applied))
}

fn get<T: DeserializeOwned>(snapshot: &dyn Snapshot, name: &str) -> Result<Option<T>, StoreError> {
    let row = snapshot.get(Table::Meta, name.as_bytes())?;
    row.map(|bytes| Ok(decode_meta(name, bytes)?.0)).transpose()
}

fn put<T: Serialize>(txn: &mut dyn Transaction, name: &str, value: &T) -> Result<(), StoreError> {
    txn.put(Table::Meta, name.as_bytes(), &encode_meta(name, &(value, STAMP)))
}

pub(super) fn put_layout(txn: &mut dyn Transaction) -> Result<(), StoreError> {
    let layout = Layout { format: FORMAT, page_bytes: txn.page_bytes()?, word_bits: usize::BITS };
    put(txn, LAYOUT_ROW, &layout)
}

/// Stores the state that the database represents once this transaction commits.
pub(super) fn put_as_of(txn: &mut dyn Transaction, as_of: &AppliedState) -> Result<(), StoreError> {
    put(txn, STATE_ROW, &as_of.state)?;
    put_lineage(txn, &as_of.state.lineage)?;
    match &as_of.partial_apply {
        Some(partial_apply) => put(txn, PARTIAL_APPLY_ROW, partial_apply),
        None => txn.delete(Table::Meta, PARTIAL_APPLY_ROW.as_bytes()),
    }
}

pub(super) fn put_progress(
    txn: &mut dyn Transaction,
    progress: &GcProgress,
) -> Result<(), StoreError> {
    put(txn, GC_PROGRESS_ROW, progress)
}

/// Stores the progress of an incoming transfer. `None` marks the store as complete again.
pub(super) fn put_mark(
    txn: &mut dyn Transaction,
    mark: Option<&ReceiveMark>,
) -> Result<(), StoreError> {
    match mark {
        Some(mark) => put(txn, RECEIVE_MARK_ROW, mark),
        None => {
            migrate::delete_gap(txn)?;
            txn.delete(Table::Meta, RECEIVE_MARK_ROW.as_bytes())
        }
    }
}
