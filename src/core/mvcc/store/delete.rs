//! Commands that can delete many keys: range deletes and lease revocations.
//!
//! The number of keys is unlimited, so they are read in batches, and the command may pause between
//! any two keys.
//!
//! A paused command is executed again from the start. `execution` remembers the finished deletes
//! and the last deleted key, so that work is only added to `changes`, the command's count of
//! changed keys, and not repeated.
//!
//! Each delete passes a *gap*: the distance in bytes from the previously deleted row. It only
//! serves to estimate how many pages the next flush writes. 0 means adjacent, and `PAGE_GAP_BYTES`
//! means on another page.

use solder_base::types::{
    Bytes, DeleteOutcome, DeleteRangeRequest, Error, KeyRange, KeyRev, LeaseId, Outcome, RangeAt,
    RangeRequest, Term,
};

use super::apply::{Applier, ApplyError, require_term};
use super::format::{self, Version};
use super::layer::PAGE_GAP_BYTES;
use super::walk::{self, Bounds, KeyWalk};
use super::{StoreError, Table};

/// The number of keys read in one batch.
const BATCH_KEYS: usize = 256;

/// A key to be deleted.
struct KeyToDelete {
    key: Bytes,
    lease: LeaseId,
    /// The distance in bytes between this key's rows and the previous key's rows.
    gap_bytes: u64,
}

impl Applier<'_> {
    pub(super) fn delete_range(
        &mut self,
        delete: &DeleteRangeRequest,
    ) -> Result<DeleteOutcome, ApplyError> {
        let at = self.position();
        let deleted = match self.execution.saved_delete() {
            Some(deleted) => {
                self.changes += deleted;
                deleted
            }
            None => self.delete_keys(&delete.range, at)?,
        };

        // The deleted keys are read later, at the position before the delete.
        let prev = if delete.prev_kv && deleted > 0 {
            let request = RangeRequest { range: delete.range.clone(), ..RangeRequest::default() };
            Some(RangeAt { request, at })
        } else {
            None
        };
        Ok(DeleteOutcome { revision: self.revision(), deleted: deleted.into(), prev })
    }

    /// Deletes the keys that `range` has at position `at`. Returns their number, including the keys
    /// deleted before a pause.
    fn delete_keys(&mut self, range: &KeyRange, at: KeyRev) -> Result<u32, ApplyError> {
        let mut bounds = Bounds::from_range(range);
        let mut deleted = 0;
        if let Some(progress) = self.execution.take_current_delete() {
            bounds.start_after(&format::key_prefix(&progress.after));
            deleted = progress.deleted;
            self.changes += deleted;
        }

        loop {
            let keys = self.next_batch(&mut bounds, at)?;
            let mut prev_lease = LeaseId::NONE;
            for KeyToDelete { key, lease, gap_bytes } in &keys {
                // Consecutive keys of the same lease have adjacent rows in `lease_keys`.
                let lease_gap = if *lease == prev_lease { 0 } else { PAGE_GAP_BYTES };
                prev_lease = *lease;

                self.delete(key, *lease, *gap_bytes, lease_gap);
                deleted += 1;
                self.maybe_pause(Some((key, deleted)))?;
            }

            if keys.len() < BATCH_KEYS {
                self.execution.save_delete(deleted);
                return Ok(deleted);
            }
        }
    }

    /// Reads up to `BATCH_KEYS` keys, and moves the start of `bounds` past them.
    fn next_batch(&self, bounds: &mut Bounds, at: KeyRev) -> Result<Vec<KeyToDelete>, StoreError> {
        let mut keys = Vec::new();
        let mut walk = KeyWalk::new(self.view(), bounds, at)?;
        while keys.len() < BATCH_KEYS {
            let Some(found) = walk.next()? else { break };
            let key = format::decode_prefix(walk.prefix())?;
            keys.push(KeyToDelete { key, lease: found.version.lease, gap_bytes: walk.gap_bytes() });
            bounds.start_after(walk.prefix());
        }
        Ok(keys)
    }

    /// Detaches a key from its lease, and writes its tombstone. The two gaps are those in the
    /// tables `keys` and `lease_keys`.
    fn delete(&mut self, key: &[u8], lease: LeaseId, gap_bytes: u64, lease_gap_bytes: u64) {
        self.move_to_lease(key, lease, LeaseId::NONE, lease_gap_bytes);
        self.write_version(key, &Version::TOMBSTONE, &[], gap_bytes);
    }

    /// Deletes a lease's keys, then the lease itself. While the command is paused, the lease still
    /// exists and holds the remaining keys.
    ///
    /// If `only_in` is set, the command is rejected unless its entry has that term.
    pub(super) fn revoke(
        &mut self,
        id: LeaseId,
        only_in: Option<Term>,
        term: Term,
    ) -> Result<Outcome, ApplyError> {
        require_term(only_in, term)?;
        if self.view().lease(id)?.is_none() {
            return Err(Error::LeaseNotFound.into());
        }

        self.delete_lease_keys(id)?;
        self.set(Table::Leases, format::lease_key(id).to_vec(), None);
        let leases = self.state.leases.checked_sub(1);
        self.state.leases = leases.ok_or_else(|| StoreError::corrupt("a revoked lease is back"))?;
        Ok(Outcome::LeaseRevoked { revision: self.revision() })
    }

    /// Deletes all keys that the lease still holds. Keys deleted before a pause are no longer
    /// attached to the lease.
    fn delete_lease_keys(&mut self, id: LeaseId) -> Result<(), ApplyError> {
        self.changes = self.execution.prior_changes();
        let progress = self.execution.take_current_delete();
        let mut after = progress.map(|progress| progress.after);

        // The first key has no known predecessor, so it normally counts as far apart.
        let mut prev_prefix = Vec::new();
        loop {
            let keys = self.view().lease_keys(id, after.as_deref(), BATCH_KEYS)?;
            let mut keys: Vec<Bytes> = keys.into_iter().map(Bytes::from).collect();
            if keys.is_empty() {
                return Ok(());
            }

            for key in &keys {
                let prefix = format::key_prefix(key);
                let gap_bytes = walk::gap_bytes(&self.view(), &prev_prefix, &prefix)?;
                prev_prefix = prefix;

                // The keys of one lease have adjacent rows in `lease_keys`.
                let lease_gap = 0;
                self.delete(key, id, gap_bytes, lease_gap);
                self.maybe_pause(Some((key, self.changes)))?;
            }

            after = keys.pop();
        }
    }
}
