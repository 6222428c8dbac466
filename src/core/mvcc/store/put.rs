//! Applies a put, on its own or as part of a transaction.
//!
//! A put adds a version of its key, and moves the key to the requested lease. With `ignore_value`
//! or `ignore_lease`, the new version keeps the value or lease of the previous one.
//!
//! A large transaction may pause, and is then executed again from the start (see `partial_apply`).
//! The puts that it has already made are only counted, not repeated.

use solder_base::types::{Error, LeaseId, PutOutcome, PutRequest, Revision};

use super::StoreError;
use super::apply::{Applier, ApplyError};
use super::format::Version;
use super::layer::PAGE_GAP_BYTES;
use super::view::KeyVersion;

impl Applier<'_> {
    /// Checks and applies a put that is not part of a transaction.
    pub(super) fn single_put(&mut self, put: &PutRequest) -> Result<PutOutcome, ApplyError> {
        self.require_lease(put.lease)?;
        let prev = self.view().live_at(&put.key, self.position())?;
        if prev.is_none() && (put.ignore_value || put.ignore_lease) {
            return Err(Error::KeyNotFound.into());
        }

        Ok(self.put_with_prev(put, prev)?)
    }

    /// Puts a key. The caller has already checked the put's preconditions.
    pub(super) fn put(&mut self, put: &PutRequest) -> Result<PutOutcome, StoreError> {
        // A put that was applied before a pause is skipped, so the old version is only needed for
        // `prev_kv`.
        let needs_prev = !self.is_next_change_done() || put.prev_kv;
        let prev = if needs_prev { self.view().live_at(&put.key, self.position())? } else { None };
        self.put_with_prev(put, prev)
    }

    /// Puts a key whose current version is `prev`. A put that was already applied before a pause is
    /// only counted.
    fn put_with_prev(
        &mut self,
        put: &PutRequest,
        prev: Option<KeyVersion>,
    ) -> Result<PutOutcome, StoreError> {
        let revision = self.state.revision.next();
        if self.is_next_change_done() {
            self.changes += 1;
        } else {
            self.write_put(put, prev, revision)?;
        }

        let prev = if put.prev_kv { prev.map(|found| found.rev) } else { None };
        Ok(PutOutcome { revision, prev })
    }

    fn write_put(
        &mut self,
        put: &PutRequest,
        prev: Option<KeyVersion>,
        revision: Revision,
    ) -> Result<(), StoreError> {
        let value = match &prev {
            Some(found) if put.ignore_value => self.view().record_of(found)?.value.into(),
            _ => put.value.clone(),
        };

        let old = prev.map(|found| found.version);
        let version = match old {
            Some(old) => Version {
                tombstone: false,
                create: old.create,
                version: old.version.saturating_add(1),
                lease: if put.ignore_lease { old.lease } else { put.lease },
            },
            None => Version { tombstone: false, create: revision, version: 1, lease: put.lease },
        };

        let old_lease = old.map_or(LeaseId::NONE, |old| old.lease);
        self.move_to_lease(&put.key, old_lease, version.lease, PAGE_GAP_BYTES);
        self.write_version(&put.key, &version, &value, PAGE_GAP_BYTES);
        Ok(())
    }

    pub(super) fn require_lease(&self, id: LeaseId) -> Result<(), ApplyError> {
        if !id.is_none() && self.view().lease(id)?.is_none() {
            return Err(Error::LeaseNotFound.into());
        }
        Ok(())
    }

    /// Returns whether the command made its next change already, before it paused.
    fn is_next_change_done(&self) -> bool {
        self.changes < self.execution.prior_changes()
    }
}
