//! Makes random reads from a store, and compares the results with the reference model.
//!
//! The store returns large results in *slices* of bounded size. The checks pick random slice limits
//! and join the slices, because the limits must not affect the result.
//!
//! The *model test* (see `mod.rs`) applies the same random log entries to real stores and to a
//! simple in-memory reference model, and compares the results. A *position* (`KeyRev`) identifies
//! one change by its revision and its number within that revision. A large entry is applied in
//! parts, and is *partly applied* in between.

use solder_base::types::{
    Bytes, DeleteOutcome, Error, KeyRange, KeyRev, LeaseId, OpOutcome, Outcome, PutOutcome, RangeAt,
};
use solder_mvcc::store::{
    KeySet, RangeCursor, RangeTotals, ReadError, RecordRef, RevRecord, SliceLimits, Store,
    check_range,
};
use test_support::store::StoreExt as _;

use super::driver::Driver;
use super::faulty_store::FaultyStore;
use super::generator::LEASE_IDS;
use super::hot_keys;
use crate::mvcc::store::fixture::hash_at;

impl Driver {
    /// Checks the store's revisions, membership and cached keys, and one random kind of read.
    pub(super) fn check_random_read(&mut self, store: &Store) {
        assert_eq!(store.revision(), self.model.revision);
        assert_eq!(store.compacted(), self.model.compacted);
        assert_eq!(*store.membership(), self.model.membership);
        hot_keys::check(store, &self.model);

        match self.generator.rng.u8(..9) {
            0..=4 => self.check_range_request(store),
            5 | 6 => {
                self.check_history(store);
                self.check_listed_history(store);
            }
            7 => {
                self.check_leases(store);
                self.check_members_and_alarms(store);
            }
            _ => self.check_get(store),
        }
    }

    /// The model has no hash, so this compares the stores with each other.
    pub(super) fn check_hashes_agree(&mut self, nodes: &[FaultyStore]) {
        let revision = self.generator.revision(self.model.revision);
        let limits = self.generator.slice_limits();

        let expected = hash_at(nodes[0].store(), revision, limits);
        for node in &nodes[1..] {
            assert_eq!(hash_at(node.store(), revision, limits), expected, "at {revision}");
        }
    }

    /// An outcome refers to previous values and range results by their position in history, instead
    /// of containing them. Checks that reading those positions returns the right records.
    pub(super) fn check_outcome_records(&mut self, store: &Store, outcome: &Outcome) {
        match outcome {
            Outcome::Put(PutOutcome { prev: Some(rev), .. }) => self.check_record(store, *rev),
            Outcome::Delete(DeleteOutcome { prev: Some(range), .. }) => {
                self.check_range(store, range);
            }
            Outcome::Txn(txn) => self.check_txn_records(store, &txn.parts),
            _ => {}
        }
    }

    fn check_txn_records(&mut self, store: &Store, outcomes: &[OpOutcome]) {
        for outcome in outcomes {
            match outcome {
                OpOutcome::Range { range, .. }
                | OpOutcome::Delete(DeleteOutcome { prev: Some(range), .. }) => {
                    self.check_range(store, range);
                }
                OpOutcome::Put(PutOutcome { prev: Some(rev), .. }) => {
                    self.check_record(store, *rev)
                }
                OpOutcome::Txn { parts, .. } => self.check_txn_records(store, parts),
                OpOutcome::Put(_) | OpOutcome::Delete(_) => {}
            }
        }
    }

    fn check_record(&self, store: &Store, rev: KeyRev) {
        assert_eq!(store.record(rev).unwrap().as_ref(), self.model.record(rev), "record {rev}");
    }

    /// Checks that a random range request is rejected if and only if it is invalid.
    fn check_range_request(&mut self, store: &Store) {
        let latest = self.model.revision;
        let compacted = self.model.compacted;
        let request = self.generator.range_request(latest);
        if request.range.key.is_empty() {
            // This `check_range` is the store's validation of a request, and not the method below.
            assert_eq!(check_range(&request), Err(Error::EmptyKey));
            return;
        }

        // A revision of 0 or less means the latest. The compacted revision itself is readable.
        let revision = if request.revision.0 > 0 { request.revision } else { latest };
        let result = store.range_at(&request);
        if revision > latest {
            assert_eq!(result, Err(Error::FutureRevision), "{request:?}");
        } else if revision < compacted {
            assert_eq!(result, Err(Error::Compacted(compacted)), "{request:?}");
        } else {
            let range = result.unwrap();
            assert_eq!(range.at, KeyRev::end_of(revision));
            self.check_range(store, &range);
        }
    }

    fn check_range(&mut self, store: &Store, range: &RangeAt) {
        let limits = self.generator.slice_limits();
        self.check_range_with(store, range, limits);
    }

    pub(super) fn check_range_with(&mut self, store: &Store, range: &RangeAt, limits: SliceLimits) {
        let (rows, totals) = self.model.range(range);
        // No key is private, but a client's cursor still reads some ranges in two parts.
        let mut cursor = match RangeCursor::for_client(range.clone()) {
            Ok(cursor) if self.generator.rng.bool() => cursor,
            _ => RangeCursor::new(range.clone()),
        };

        if self.generator.one_in(4) {
            check_size_limit(store, range, limits, self.generator.rng.u64(..500));
        }
        if self.generator.one_in(3)
            && let Some(measured) = measure(store, &mut cursor, limits)
        {
            let bytes: usize = rows.iter().map(|row| row_size(row.as_record())).sum();
            assert_eq!(measured, (bytes, totals), "measuring {range:?} with {limits:?}");
        }
        assert_eq!(
            read_to_end(store, &mut cursor, limits),
            (rows, totals),
            "{range:?} with {limits:?}"
        );
    }

    fn check_get(&mut self, store: &Store) {
        let key = self.generator.key_range().key;
        // A later position would see the changes of a partly applied entry. No client reads there.
        let latest = KeyRev::end_of(self.model.revision);
        let at = self.generator.position(self.model.revision).min(latest);

        match store.get(&key, at) {
            Ok(record) => assert_eq!(record.as_ref(), self.model.get(&key, at), "{key:?} at {at}"),
            Err(ReadError::Refused(Error::Compacted(_)))
                if at < KeyRev::end_of(self.model.compacted) => {}
            Err(error) => panic!("{key:?} at {at}: {error}"),
        }
    }

    fn check_history(&mut self, store: &Store) {
        let range = self.generator.key_range();
        let limits = self.generator.slice_limits();
        let start = self.generator.position(self.model.revision);

        if start.main < self.model.compacted {
            let result = store.history(start, &range, limits);
            let Err(ReadError::Refused(error)) = result else { panic!("{start} is compacted") };
            assert_eq!(error, Error::Compacted(self.model.compacted));
            return;
        }

        let events = whole_history(store, start, &range, limits);
        assert_eq!(events, self.model.history(start, &range), "{range:?} from {start}");
    }

    /// Mostly reads all history that is left, so that it takes several slices.
    fn check_listed_history(&mut self, store: &Store) {
        let keys = ListedKeys((0..8).map(|_| self.generator.key_range().key).collect());
        let limits = self.generator.slice_limits();
        let oldest = KeyRev { main: self.model.compacted, sub: 0 };
        let start = self.generator.position(self.model.revision).max(oldest);

        let mut expected = self.model.history(start, &KeyRange::all());
        expected.retain(|event| keys.contains(&event.key));
        let events = whole_history(store, start, &keys, limits);
        assert_eq!(events, expected, "{:?} from {start}", keys.0);
    }

    fn check_leases(&mut self, store: &Store) {
        assert_eq!(store.leases().unwrap(), Vec::from_iter(self.model.leases.clone()));

        for id in LEASE_IDS {
            assert_eq!(store.lease(id).unwrap().as_ref(), self.model.leases.get(&id));

            let keys = read_lease_keys(store, id, self.generator.rng.usize(1..4));
            // Other reads hide a partly applied entry, because they stop at the store's revision.
            // The keys of a lease have no history, so they already show that entry's changes, which
            // the model does not have yet.
            if store.partly_applied().is_none() {
                assert_eq!(keys, self.model.lease_keys(id), "keys of lease {id}");
            }
        }
    }

    fn check_members_and_alarms(&self, store: &Store) {
        assert_eq!(store.members().unwrap(), Vec::from_iter(self.model.members.clone()));
        assert_eq!(Vec::from_iter(store.alarms()), Vec::from_iter(self.model.alarms.clone()));
    }
}

fn read_to_end(
    store: &Store,
    cursor: &mut RangeCursor,
    limits: SliceLimits,
) -> (Vec<RevRecord>, RangeTotals) {
    let mut rows = Vec::new();
    loop {
        let slice = store.range(cursor, limits).unwrap();
        // Even with a limit of 0, a slice may have one row, so that the read makes progress.
        assert!(slice.rows.len() <= limits.rows.max(1) as usize, "slice exceeds {limits:?}");
        rows.extend(slice.rows.iter().map(RevRecord::from));
        if let Some(totals) = slice.end {
            return (rows, totals);
        }
    }
}

/// Reads one slice and measures the rest, as a gRPC response does. Returns `None` if there is no
/// rest. The cursor ends up at the first row.
fn measure(
    store: &Store,
    cursor: &mut RangeCursor,
    limits: SliceLimits,
) -> Option<(usize, RangeTotals)> {
    let mut rest = cursor.clone();
    let first = store.range(&mut rest, limits).unwrap();
    if first.end.is_some() {
        return None;
    }
    *cursor = rest;

    cursor.start_measuring(row_size);
    let (rows, totals) = read_to_end(store, cursor, limits);
    assert_eq!(rows, []);

    let first_bytes: usize = first.rows.iter().map(row_size).sum();
    Some((first_bytes + cursor.finish_measuring() as usize, totals))
}

/// An arbitrary size that differs between most rows.
fn row_size(row: RecordRef<'_>) -> usize {
    row.key.len() + row.value.len() + row.rev.main.0 as usize
}

/// Checks that a slice is either complete, or skipped because it exceeds `bytes_max`.
fn check_size_limit(store: &Store, range: &RangeAt, limits: SliceLimits, bytes_max: u64) {
    let mut cursor = RangeCursor::new(range.clone());
    let (bytes, slice) = store.range_within(&mut cursor, limits, bytes_max).unwrap();

    let returned = slice.map(|slice| slice.rows.iter().map(|row| row.weight_bytes()).sum());
    assert_eq!(returned, (bytes <= bytes_max).then_some(bytes), "{range:?}");
}

/// Reads all keys of a lease, one page at a time.
fn read_lease_keys(store: &Store, id: LeaseId, page_size: usize) -> Vec<Bytes> {
    let mut keys: Vec<Bytes> = Vec::new();
    loop {
        let after = keys.last().map(|key| &key[..]);
        let page = store.lease_keys(id, after, page_size).unwrap();
        let is_last_page = page.len() < page_size;
        keys.extend(page);
        if is_last_page {
            return keys;
        }
    }
}

struct ListedKeys(Vec<Bytes>);

impl KeySet for ListedKeys {
    fn contains(&self, key: &[u8]) -> bool {
        self.0.iter().any(|listed| listed[..] == *key)
    }

    fn listed(&self) -> Option<&[Bytes]> {
        Some(&self.0)
    }
}

fn whole_history(
    store: &Store,
    start: KeyRev,
    keys: &impl KeySet,
    limits: SliceLimits,
) -> Vec<RevRecord> {
    let mut events = Vec::new();
    let mut cursor = start;
    loop {
        let slice = store.history(cursor, keys, limits).unwrap();
        events.extend(slice.events);
        if slice.done {
            return events;
        }
        assert!(slice.next > cursor, "no progress at {cursor}");
        cursor = slice.next;
    }
}
