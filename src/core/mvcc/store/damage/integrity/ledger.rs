//! The digests in memory, shared by the store's thread and the flush thread.
//!
//! A check must compare rows and digests of the same commit, but must not wait for a sync. So a
//! transaction *stages* its changes before it commits. They take effect when either thread finds
//! the transaction's sequence number in the database. That also settles a commit which reported an
//! error but is in the file.

use std::mem;
use std::sync::{Mutex, MutexGuard};

use solder_base::types::KeyRev;

use super::digest::{self, Digest, TableDigests};
use super::scan::{Budget, Scan};
use super::segments::Segments;
use super::tracked_txn::{Changes, TrackedTxn};
use super::{CHECK_SLICE, CheckSource, CheckTicket, Seal, links};
use crate::store::state::Meta;
use crate::store::{
    Backend, Inspection, SliceLimits, StoreError, Table, Transaction, TxnBody, format,
};

#[derive(Default)]
pub(in crate::store) struct Ledger(Mutex<LedgerState>);

#[derive(Default)]
struct LedgerState {
    /// The transaction that the other fields describe.
    sequence: u64,
    /// The digests of all rows, including orphans.
    digests: TableDigests,
    /// The digests in the seal.
    sealed: TableDigests,
    /// The next transaction, which may or may not be committed.
    staged: Option<StagedTxn>,
    /// Known once a check has passed.
    segments: Option<Segments>,
    scan: Option<Scan>,
    next_source: CheckSource,
    passed_checks: u64,
    /// What a check has found.
    damage: Option<String>,
}

struct StagedTxn {
    changes: Changes,
    sealed: TableDigests,
}

impl Ledger {
    /// Loads the digests of a database. Reads only `meta` and any orphans, and writes nothing.
    pub(in crate::store) fn load(&self, backend: &dyn Backend) -> Result<(), StoreError> {
        let usage = backend.usage()?;
        let inspection = backend.inspect(CheckSource::Cache)?;
        let meta = Meta::decode(Some(&usage), &|name| inspection.get(Table::Meta, name))?;
        let seal = Seal::inspect(&*inspection)?;
        let sealed = seal.valid_digests(&meta, Digest::of_table(&*inspection, Table::Meta)?)?;

        let mut digests = sealed;
        if let Some(last_change) = meta.orphans_after() {
            for (table, orphans) in digest::of_orphans(&*inspection, last_change)? {
                if let Some(digest) = &mut digests[table as usize] {
                    *digest += orphans;
                }
            }
        }

        self.reset(seal.sequence, digests, sealed);
        Ok(())
    }

    fn reset(&self, sequence: u64, digests: TableDigests, sealed: TableDigests) {
        let mut state = self.lock();
        let passed_checks = state.passed_checks;
        *state = LedgerState { sequence, digests, sealed, passed_checks, ..LedgerState::default() };
    }

    /// Like `Backend::write`, but also updates the digests. A transaction that leaves orphans must
    /// change no other rows of `keys` and `revs`.
    pub(in crate::store) fn write(
        &self,
        backend: &dyn Backend,
        work: &mut TxnBody<'_>,
    ) -> Result<(), StoreError> {
        backend.write(&mut |txn| self.run_and_seal(txn, work))?;
        self.lock().commit();
        Ok(())
    }

    /// Like `Backend::replace`, but also starts new digests.
    pub(in crate::store) fn replace(
        &self,
        backend: &dyn Backend,
        fill: &mut TxnBody<'_>,
    ) -> Result<(), StoreError> {
        let empty = Table::ALL.map(|_| Some(Digest::default()));
        self.reset(0, empty, empty);
        backend.replace(&mut |txn| self.run_and_seal(txn, fill))?;
        self.lock().commit();
        Ok(())
    }

    fn run_and_seal(
        &self,
        txn: &mut dyn Transaction,
        work: &mut TxnBody<'_>,
    ) -> Result<(), StoreError> {
        let sequence = Seal::read(txn)?.sequence;
        self.lock().advance_to(sequence)?;

        let mut tracked = TrackedTxn { inner: txn, changes: Changes::default() };
        work(&mut tracked)?;
        let meta = Meta::read(&tracked)?;
        meta.stamp(&mut tracked)?;
        let changes = tracked.changes;

        let has_orphans = match meta.orphans_after() {
            Some(last) => txn.seek(Table::Revs, &format::rev_key(last.next()))?.is_some(),
            None => false,
        };
        let digests = self.lock().stage(changes, has_orphans);
        let Meta { as_of, progress, mark, .. } = meta;
        let is_catching_up = mark.is_some();
        Seal { sequence: sequence + 1, digests, as_of, is_catching_up, progress }.write(txn)
    }

    /// Returns whether a check has computed the first digests, and no transaction has stored them.
    pub(in crate::store) fn has_unsealed_digests(&self) -> bool {
        let state = self.lock();
        state.sealed.contains(&None) && !state.digests.contains(&None)
    }

    fn lock(&self) -> MutexGuard<'_, LedgerState> {
        self.0.lock().expect("the lock is not poisoned")
    }
}

// Checks.
impl Ledger {
    pub(super) fn current_check(&self) -> CheckTicket {
        CheckTicket(self.lock().passed_checks + 1)
    }

    pub(in crate::store) fn next_check(&self, source: CheckSource) -> CheckTicket {
        let mut state = self.lock();
        state.next_source = state.next_source.max(source);
        CheckTicket(state.passed_checks + 1 + u64::from(state.scan.is_some()))
    }

    pub(super) fn was_checked(&self) -> bool {
        let state = self.lock();
        state.segments.is_some() && state.damage.is_none()
    }

    pub(in crate::store) fn check_now(&self, backend: &dyn Backend) -> Result<(), StoreError> {
        let ticket = self.next_check(CheckSource::Cache);
        while !self.continue_check(backend, ticket, CHECK_SLICE)? {}
        Ok(())
    }

    pub(in crate::store) fn continue_check(
        &self,
        backend: &dyn Backend,
        ticket: CheckTicket,
        limits: SliceLimits,
    ) -> Result<bool, StoreError> {
        let mut state = self.lock();
        state.check_intact()?;
        if state.passed_checks >= ticket.0 {
            return Ok(true);
        }
        let source = state.ensure_scan().source;
        drop(state);

        let limits = SliceLimits { rows: limits.rows.max(1), bytes: limits.bytes.max(1) };
        self.remember_damage(self.check_slice(backend, source, &mut Budget(limits)))?;
        Ok(self.lock().passed_checks >= ticket.0)
    }

    /// The other thread may finish the same scan whenever the lock is released.
    fn check_slice(
        &self,
        backend: &dyn Backend,
        source: CheckSource,
        budget: &mut Budget,
    ) -> Result<(), StoreError> {
        let (inspection, mut guard) = self.inspect(backend, source)?;
        let state = &mut *guard;
        let Some(scan) = &mut state.scan else { return Ok(()) };
        if !scan.advance(&*inspection, &state.digests, budget)? {
            return Ok(());
        }
        if !state.digests.contains(&None) {
            state.finish_scan();
            return Ok(());
        }

        let passed_checks = state.passed_checks;
        let mut position = scan.links.clone();
        drop((guard, inspection));
        links::advance(&*backend.read()?, &mut position, budget)?;

        let mut state = self.lock();
        if state.passed_checks == passed_checks {
            match position.table() {
                Some(_) => state.ensure_scan().links = position,
                None => state.finish_scan(),
            }
        }
        Ok(())
    }

    /// Verifies a whole table, which must be small.
    pub(in crate::store) fn verify_table(
        &self,
        backend: &dyn Backend,
        table: Table,
    ) -> Result<(), StoreError> {
        let inspected = self.inspect(backend, CheckSource::Cache);
        self.remember_damage(inspected.and_then(|(inspection, state)| {
            Digest::of_table(&*inspection, table)?.verify(table, state.digests[table as usize])
        }))
    }

    /// Verifies the records from `first` to `last`, and returns the position of the next record
    /// that it has not verified. A check must have passed.
    pub(in crate::store) fn verify_records(
        &self,
        backend: &dyn Backend,
        first: KeyRev,
        last: KeyRev,
    ) -> Result<Option<KeyRev>, StoreError> {
        let inspected = self.inspect(backend, CheckSource::Cache);
        self.remember_damage(inspected.and_then(|(inspection, state)| {
            let segments = state.segments.as_ref().expect("a check has passed");
            let [first, last] = [first, last].map(format::rev_key);
            segments.verify(&*inspection, &first, &last)?.map(format::decode_rev).transpose()
        }))
    }

    /// Verifies that `copy` has exactly the rows of the database, to which nothing may be writing.
    pub(in crate::store) fn verify_copy(&self, copy: &dyn Inspection) -> Result<(), StoreError> {
        let digests = self.lock().digests;
        let sequence = Seal::inspect(copy)?.sequence;
        self.lock().advance_to(sequence)?;

        for table in Table::ALL {
            Digest::of_table(copy, table)?.verify(table, digests[table as usize])?;
        }
        Ok(())
    }

    /// Returns the database and the ledger as of the same transaction. A transaction locks the
    /// ledger while it holds the backend's locks, so they are taken in that order here too.
    fn inspect<'a>(
        &self,
        backend: &'a dyn Backend,
        source: CheckSource,
    ) -> Result<(Box<dyn Inspection + 'a>, MutexGuard<'_, LedgerState>), StoreError> {
        loop {
            let oldest = self.lock().sequence;
            let inspection = backend.inspect(source)?;
            let sequence = Seal::inspect(&*inspection)?.sequence;

            let mut state = self.lock();
            let was_overtaken = (oldest..state.sequence).contains(&sequence);
            if !was_overtaken {
                state.advance_to(sequence)?;
                return Ok((inspection, state));
            }
        }
    }

    fn remember_damage<T>(&self, result: Result<T, StoreError>) -> Result<T, StoreError> {
        if let Err(StoreError::Corrupt { what }) = &result {
            self.lock().damage = Some(what.clone());
        }
        result
    }
}

impl LedgerState {
    fn check_intact(&self) -> Result<(), StoreError> {
        self.damage.as_ref().map_or(Ok(()), |what| Err(StoreError::corrupt(what)))
    }

    /// Catches up with a database whose seal has this sequence number.
    fn advance_to(&mut self, sequence: u64) -> Result<(), StoreError> {
        self.check_intact()?;
        if sequence == self.sequence + 1 {
            self.commit();
        }
        if sequence != self.sequence {
            return Err(StoreError::corrupt("the database has reverted to an earlier state"));
        }
        Ok(())
    }

    /// Returns the digests for the transaction's seal.
    fn stage(&mut self, changes: Changes, has_orphans: bool) -> TableDigests {
        let mut sealed = self.digests;
        for (change, _) in changes.iter() {
            change.apply_to(&mut sealed);
        }
        if has_orphans {
            for table in [Table::Keys, Table::Revs] {
                sealed[table as usize] = self.sealed[table as usize];
            }
        }

        self.staged = Some(StagedTxn { changes, sealed });
        sealed
    }

    /// Applies the staged transaction, unless the other thread has done so.
    fn commit(&mut self) {
        let Some(StagedTxn { changes, sealed }) = self.staged.take() else { return };
        self.sequence += 1;
        self.sealed = sealed;

        for (change, key) in changes.iter() {
            change.apply_to(&mut self.digests);
            if let Some(scan) = &mut self.scan {
                scan.on_change(change, key);
            }
            if let Some(segments) = &mut self.segments {
                segments.on_change(change, key);
            }
        }
    }

    fn ensure_scan(&mut self) -> &mut Scan {
        self.scan.get_or_insert_with(|| Scan::new(mem::take(&mut self.next_source)))
    }

    fn finish_scan(&mut self) {
        let scan = self.scan.take().expect("a scan is running");
        self.digests = scan.found.map(Some);
        self.segments = Some(scan.segments);
        self.passed_checks += 1;
    }
}
