//! Commands that can delete many keys: range deletes and lease revocations.
//!
//! The number of keys is unlimited, so they are read in batches, and the command may pause between any two keys.

use solder_base::types::{
    Bytes, DeleteOutcome, DeleteRangeRequest, Error, KeyRange, KeyRev, LeaseId, Outcome, RangeAt,
    RangeRequest, Term,
};

use super::{
    StoreError, Table,
    apply::{Apply, Stop, need_term},
    format::{self, Version},
    layer::FAR_APART,
    unfinished::UnderWay,
    walk::{self, Bounds, Walk},
};

/// The number of keys read in one batch.
const KEYS_AT_A_TIME: usize = 256;

/// A key to be deleted.
struct Doomed {
    key: Bytes,
    lease: LeaseId,
    /// The distance in bytes between this key's rows and the previous key's rows.
    apart_bytes: u64,
}

impl Apply<'_> {
    pub(super) fn delete_range(&mut self, delete: &DeleteRangeRequest) -> Result<DeleteOutcome, Stop> {
        let at = self.here();
        let deleted = match self.course.deleted() {
            Some(deleted) => {
                self.changes += deleted;
                deleted
            }
            None => self.delete_keys(&delete.range, at)?,
        };
        let prev = delete.prev_kv.then(|| RangeAt { request: all_of(&delete.range), at });
        let prev = prev.filter(|_| deleted > 0);
        Ok(DeleteOutcome { revision: self.revision(), deleted: deleted.into(), prev })
    }

    fn delete_keys(&mut self, range: &KeyRange, at: KeyRev) -> Result<u32, Stop> {
        let (mut bounds, mut deleted) = (Bounds::of(range), 0);
        if let Some(before) = self.course.under_way() {
            bounds.after(&format::key_prefix(&before.after));
            deleted = before.deleted;
            self.changes += deleted;
        }
        loop {
            let keys = self.some_keys(&mut bounds, at)?;
            let mut lease_before = LeaseId::NONE;
            for Doomed { key, lease, apart_bytes } in &keys {
                // Consecutive keys of the same lease have adjacent rows in `lease_keys`.
                let lease_apart = if *lease == lease_before { 0 } else { FAR_APART };
                lease_before = *lease;
                self.delete(key, *lease, *apart_bytes, lease_apart);
                deleted += 1;
                self.breathe(Some((key, deleted)))?;
            }
            if keys.len() < KEYS_AT_A_TIME {
                self.course.delete_done(deleted);
                return Ok(deleted);
            }
        }
    }

    fn some_keys(&self, bounds: &mut Bounds, at: KeyRev) -> Result<Vec<Doomed>, StoreError> {
        let mut keys = Vec::new();
        let mut walk = Walk::new(self.view(), bounds, at)?;
        while keys.len() < KEYS_AT_A_TIME
            && let Some(found) = walk.next()?
        {
            let key = format::decode_prefix(walk.prefix())?;
            keys.push(Doomed { key, lease: found.version.lease, apart_bytes: walk.apart_bytes() });
            bounds.after(walk.prefix());
        }
        Ok(keys)
    }

    fn delete(&mut self, key: &[u8], lease: LeaseId, apart_bytes: u64, lease_apart_bytes: u64) {
        self.hold(key, lease, LeaseId::NONE, lease_apart_bytes);
        self.change(key, &Version::TOMBSTONE, &[], apart_bytes);
    }

    /// Deletes a lease's keys, then the lease itself. While the command is paused, the lease still exists and holds the
    /// remaining keys.
    pub(super) fn revoke(&mut self, id: LeaseId, only_in: Option<Term>, term: Term) -> Result<Outcome, Stop> {
        need_term(only_in, term)?;
        if self.view().lease(id)?.is_none() {
            return Err(Error::LeaseNotFound.into());
        }
        self.delete_held(id)?;
        self.set(Table::Leases, format::lease_key(id).to_vec(), None);
        self.state.leases -= 1;
        Ok(Outcome::LeaseRevoked { revision: self.revision() })
    }

    /// Deletes all keys that the lease still holds. Keys deleted before a pause are no longer attached to the lease.
    fn delete_held(&mut self, id: LeaseId) -> Result<(), Stop> {
        self.changes = self.course.done();
        let mut after = self.course.under_way().map(|UnderWay { after, .. }| after);
        // The first key has no known predecessor, so it normally counts as far apart.
        let mut before = Vec::new();
        loop {
            let keys = self.view().lease_keys(id, after.as_deref(), KEYS_AT_A_TIME)?;
            let keys: Vec<Bytes> = keys.into_iter().map(Bytes::from).collect();
            for key in &keys {
                let prefix = format::key_prefix(key);
                let apart_bytes = walk::apart_bytes(&self.view(), &before, &prefix)?;
                before = prefix;
                self.delete(key, id, apart_bytes, 0);
                self.breathe(Some((key, self.changes)))?;
            }
            match keys.into_iter().next_back() {
                Some(last) => after = Some(last),
                None => return Ok(()),
            }
        }
    }
}

fn all_of(range: &KeyRange) -> RangeRequest {
    RangeRequest { range: range.clone(), ..RangeRequest::default() }
}
