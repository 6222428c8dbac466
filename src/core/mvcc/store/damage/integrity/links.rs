//! Checks a database that has no digests yet, so that its first digests do not vouch for damage.
//!
//! Every record has a checksum, `keys` and `revs` list the same changes, and `lease_keys` repeats
//! the lease of each key. This needs a lookup for every change, so later checks rely on digests.

use solder_base::types::{KeyRev, Revision};

use super::scan::{Budget, Position};
use crate::store::layer::PendingLayers;
use crate::store::state::Meta;
use crate::store::versions::Versions;
use crate::store::view::{KeyVersion, View};
use crate::store::{Lease, Row, Snapshot, StoreError, Table, format};

/// A lookup may have to read a page, so it counts as a row of this size.
const LOOKUP_BYTES: usize = 512;

/// Checks one slice of rows, and moves `position` past them.
pub(super) fn advance(
    snapshot: &dyn Snapshot,
    position: &mut Position,
    budget: &mut Budget,
) -> Result<(), StoreError> {
    let meta = Meta::read(snapshot)?;
    let view = View { pending: &PendingLayers::default(), base: snapshot };
    let last_change = meta.orphans_after().unwrap_or(snapshot.state());
    let collecting = meta.progress.is_under_way().then_some(meta.progress.reach.main);
    let mut links = Links { view, last_change, collecting, budget };

    while let Some(table) = position.table() {
        for row in snapshot.scan(table, &position.key)? {
            let row = row?;
            if !links.is_consistent(table, row)? {
                let what = format!("table {} contradicts the other tables", table.name());
                return Err(StoreError::corrupt(what));
            }

            position.move_past(row.0);
            links.budget.spend_row(LOOKUP_BYTES + row.1.len());
            if links.budget.is_spent() {
                return Ok(());
            }
        }
        position.finish_table();
    }

    let leases = snapshot.scan(Table::Leases, &[])?.count();
    if meta.as_of.is_some_and(|as_of| as_of.state.leases as usize != leases) {
        return Err(StoreError::corrupt("table leases has a wrong number of rows"));
    }
    Ok(())
}

struct Links<'a> {
    view: View<'a>,
    /// Later changes are orphans, which may be only in `revs`.
    last_change: KeyRev,
    /// The garbage of a compaction at this revision may be in only one table (see `gc`).
    collecting: Option<Revision>,
    budget: &'a mut Budget,
}

impl Links<'_> {
    fn is_consistent(&mut self, table: Table, (key, value): Row<'_>) -> Result<bool, StoreError> {
        match table {
            Table::Keys => self.has_records_and_lease(key, value),
            Table::Revs => {
                let record = format::decode_record(format::decode_rev(key)?, value)?;
                let indexed = self.view.newest_at(record.key, record.rev)?;
                let is_orphan = record.rev > self.last_change;
                let is_garbage = record.tombstone
                    && self.collecting.is_some_and(|revision| record.rev.main < revision);
                Ok(is_orphan
                    || (is_garbage && indexed.is_none())
                    || indexed == Some(KeyVersion::from_record(&record)))
            }
            Table::LeaseKeys => {
                let Some((lease, key)) = key.split_first_chunk() else { return Ok(false) };
                let live = self.view.live_at(key, self.last_change)?;
                Ok(live.is_some_and(|live| format::lease_key(live.version.lease) == *lease))
            }
            Table::Leases => Ok(format::decode_plain::<Lease>("a lease", value).is_ok()),
            Table::Members | Table::Meta | Table::Root => Ok(true),
        }
    }

    /// Returns whether this is a replaced version, whose record GC has deleted.
    fn is_collected(&self, key: &[u8], rev: KeyRev) -> Result<bool, StoreError> {
        let Some(revision) = self.collecting.filter(|&revision| rev.main < revision) else {
            return Ok(false);
        };

        let newest = self.view.newest_at(key, KeyRev::end_of(revision))?;
        Ok(newest.is_some_and(|newest| newest.rev > rev) && self.view.record(rev)?.is_none())
    }

    fn has_records_and_lease(&mut self, row: &[u8], versions: &[u8]) -> Result<bool, StoreError> {
        let (prefix, first) = format::split_version_key(row)?;
        let key = format::decode_prefix(prefix)?;
        for found in Versions::parse(first, versions)? {
            let found = found?;
            if self.is_collected(&key, found.rev)? {
                self.budget.spend_row(LOOKUP_BYTES);
                continue;
            }

            let record = self.view.record_under(prefix, &found)?;
            self.budget.spend_row(LOOKUP_BYTES + record.value.len());
        }

        match self.view.live_at(&key, self.last_change)? {
            Some(live) if !live.version.lease.is_none() => {
                let row = format::lease_keys_row(live.version.lease, &key);
                Ok(self.view.get(Table::LeaseKeys, &row)?.is_some())
            }
            _ => Ok(true),
        }
    }
}
