//! A cache of recently read keys, which another thread can read without touching the database.
//!
//! Most reads ask for one small key, and the same keys are read again and again. Handing such a
//! read to the store's thread costs more than the read itself. The main thread cannot use the
//! database either, because a page fault on a slow SD card would stall every client.
//!
//! The store is the only writer. It adds a key when it serves a read of that key, and replaces the
//! record whenever the key changes, whether or not that change is still in a pending layer. So the
//! cache always has the *newest* record of each of its keys. For a key that does not exist, that is
//! a tombstone.
//!
//! The reader names the revision that it needs, which may be behind the store:
//!
//! ```text
//!   cached record of key k:      put at revision 7
//!   the store has applied:       revision 9, and a part of revision 10
//!
//!   read k at 6:                 miss, because the cache has no older records
//!   read k at 7, 8 or 9:         hit
//! ```
//!
//! A command's changes therefore appear together, even if it is applied in parts. The lock is never
//! held while the database is read.

use std::collections::BTreeMap;
use std::ops::{Bound, RangeInclusive};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use solder_base::types::{
    Bug, Bugs, Bytes, KeyRev, LeaseId, RangeEnd, RangeRequest, Revision, SortTarget,
};

use super::{RangeSlice, RangeTotals, RecordBuffer, RecordRef, RevRecord};

/// Larger records are not cached. Copying them costs more than the handover to another thread.
const RECORD_BYTES_MAX: u64 = 2 << 10;

/// The limit on the cache's memory: about 1000 keys with values of 200 bytes. Memory is only
/// allocated as keys are read.
const BYTES_MAX: u64 = 512 << 10;

/// The memory of a key beyond its record's weight: its slot in the tree, which is half empty at
/// worst, and the headers of two allocations.
const OVERHEAD_BYTES: u64 = 192;

/// A full cache adds only one in this many missed keys. A hot key soon gets its turn, and a client
/// that reads many keys once does not pay for an eviction with every read.
const MISSES_PER_ADMISSION: u32 = 32;

/// A handle to a store's cache of hot keys. Clones share the cache.
#[derive(Clone)]
pub struct HotKeys {
    cache: Arc<Mutex<KeyCache>>,
    bugs: Bugs,
}

struct KeyCache {
    keys: BTreeMap<Bytes, CachedKey>,
    bytes: u64,
    /// The revisions that the store has had since it was opened or replaced.
    revisions: RangeInclusive<Revision>,
    /// The key that eviction has examined last. It moves through the keys like a clock hand.
    clock_hand: Bytes,
    /// How many missed keys are ignored before the next is added. Each eviction resets it.
    misses_to_ignore: u32,
}

struct CachedKey {
    record: RevRecord,
    /// The key was read since the clock hand last passed it, so the hand spares it once. This keeps
    /// a client that reads many keys once from evicting the keys that others poll.
    was_read: bool,
}

impl HotKeys {
    pub(super) fn new(bugs: Bugs) -> HotKeys {
        let cache = KeyCache::starting_at(Revision(0));
        HotKeys { cache: Arc::new(Mutex::new(cache)), bugs }
    }

    /// Returns the result of `request` as of `revision`, or `None` if the store has to be asked.
    pub fn read(&self, request: &RangeRequest, revision: Revision) -> Option<RangeSlice> {
        if !is_point_read(request) {
            return None;
        }
        let record = self.lock().get(&request.range.key, revision)?;

        let mut rows = RecordBuffer::default();
        if !record.tombstone {
            rows.push(&record.as_record(), 0);
        }
        let totals = RangeTotals { count: rows.len() as u64, more: false };
        Some(RangeSlice { rows, end: Some(totals) })
    }

    /// Remembers the result of a read at the store's current revision, if it is a point read.
    pub(super) fn on_read(&self, request: &RangeRequest, rows: &RecordBuffer, revision: Revision) {
        if !is_point_read(request) || !self.lock().admit_miss() {
            return;
        }

        let record = match rows.iter().next() {
            Some(row) if row.weight_bytes() > RECORD_BYTES_MAX => return,
            Some(row) => RevRecord::from(row),
            None => missing_key(request.range.key.clone(), revision),
        };
        self.lock().insert(record);
    }

    /// Replaces the record of a key that has changed, if the key is cached.
    pub(super) fn on_change(&self, record: RecordRef<'_>) {
        if record.tombstone && self.bugs.has(Bug::HotKeySurvivesDelete) {
            return;
        }

        let mut cache = self.lock();
        let is_cached = cache.keys.contains_key(record.key);
        if !is_cached {
            return;
        }

        if record.weight_bytes() <= RECORD_BYTES_MAX {
            cache.insert(record.into());
        } else {
            cache.remove(record.key);
        }
    }

    /// Allows reads up to `revision`, after all its changes have been passed to `on_change`.
    pub(super) fn on_applied(&self, revision: Revision) {
        let mut cache = self.lock();
        cache.revisions = *cache.revisions.start()..=revision;
    }

    /// Forgets all keys, because the store was opened or replaced and is now at `revision`.
    pub(super) fn reset(&self, revision: Revision) {
        if self.bugs.has(Bug::HotKeySurvivesTransfer) {
            return self.on_applied(revision);
        }
        *self.lock() = KeyCache::starting_at(revision);
    }

    fn lock(&self) -> MutexGuard<'_, KeyCache> {
        // A panic on the store's thread ends the process, and that thread reports it.
        self.cache.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl KeyCache {
    fn starting_at(revision: Revision) -> KeyCache {
        KeyCache {
            keys: BTreeMap::new(),
            bytes: 0,
            revisions: revision..=revision,
            clock_hand: Bytes::new(),
            misses_to_ignore: 0,
        }
    }

    fn get(&mut self, key: &[u8], revision: Revision) -> Option<RevRecord> {
        if !self.revisions.contains(&revision) {
            return None;
        }

        let cached = self.keys.get_mut(key)?;
        cached.was_read = true;
        if cached.record.rev.main > revision {
            return None;
        }
        Some(cached.record.clone())
    }

    /// Counts a miss, and returns whether its key should be added.
    fn admit_miss(&mut self) -> bool {
        let is_admitted = self.misses_to_ignore == 0;
        self.misses_to_ignore = self.misses_to_ignore.saturating_sub(1);
        is_admitted
    }

    /// Adds or replaces a key's record, and evicts keys if the cache is then too large.
    fn insert(&mut self, record: RevRecord) {
        let replaced = self.remove(&record.key);
        let was_read = replaced.is_some_and(|cached| cached.was_read);

        self.bytes += memory_bytes(&record);
        self.keys.insert(record.key.clone(), CachedKey { record, was_read });
        while self.bytes > BYTES_MAX {
            self.advance_clock_hand();
            self.misses_to_ignore = MISSES_PER_ADMISSION - 1;
        }
    }

    fn remove(&mut self, key: &[u8]) -> Option<CachedKey> {
        let removed = self.keys.remove(key)?;
        self.bytes -= memory_bytes(&removed.record);
        Some(removed)
    }

    /// Moves the hand to the next key, and evicts that key unless it was read recently.
    fn advance_clock_hand(&mut self) {
        let after_hand = (Bound::Excluded(&self.clock_hand[..]), Bound::Unbounded);
        let Some((key, cached)) = self.keys.range_mut::<[u8], _>(after_hand).next() else {
            // Start again at the first key. No key is empty.
            self.clock_hand = Bytes::new();
            return;
        };

        let key = key.clone();
        if cached.was_read {
            cached.was_read = false;
        } else {
            self.remove(&key);
        }
        self.clock_hand = key;
    }
}

/// Returns whether `request` asks for the whole current record of a single key.
fn is_point_read(request: &RangeRequest) -> bool {
    request.range.end() == RangeEnd::Single
        && request.revision.0 <= 0
        && request.sort_target == SortTarget::Key
        && !request.keys_only
        && !request.count_only
        && !request.has_filters()
}

/// A tombstone for a key that does not exist at `revision`. The key may have existed earlier.
fn missing_key(key: Bytes, revision: Revision) -> RevRecord {
    RevRecord {
        rev: KeyRev::end_of(revision),
        key,
        value: Bytes::new(),
        create: Revision(0),
        version: 0,
        lease: LeaseId::NONE,
        tombstone: true,
    }
}

fn memory_bytes(record: &RevRecord) -> u64 {
    record.weight_bytes() + OVERHEAD_BYTES
}

#[cfg(test)]
mod tests {
    use solder_base::types::KeyRange;

    use super::*;

    const NOW: Revision = Revision(5);

    fn empty_cache() -> HotKeys {
        let hot_keys = HotKeys::new(Bugs::default());
        hot_keys.reset(NOW);
        hot_keys
    }

    fn get(key: &str) -> RangeRequest {
        RangeRequest { range: KeyRange::single(key.as_bytes()), ..RangeRequest::default() }
    }

    fn record(key: &str, value_bytes: usize) -> RevRecord {
        let value = vec![b'v'; value_bytes].into();
        RevRecord { value, tombstone: false, ..missing_key(key.as_bytes().into(), NOW) }
    }

    fn read_from_store(hot_keys: &HotKeys, key: &str, value_bytes: usize) {
        let mut rows = RecordBuffer::default();
        rows.push(&record(key, value_bytes).as_record(), 0);
        hot_keys.on_read(&get(key), &rows, NOW);
    }

    fn is_cached(hot_keys: &HotKeys, key: &str) -> bool {
        hot_keys.read(&get(key), NOW).is_some()
    }

    #[test]
    fn a_scan_neither_exceeds_the_limit_nor_evicts_a_polled_key() {
        let hot_keys = empty_cache();
        read_from_store(&hot_keys, "polled", 200);

        for number in 0..100_000_u32 {
            let scattered = number.reverse_bits();
            read_from_store(&hot_keys, &format!("scan/{scattered:08x}"), 200);
            assert!(hot_keys.lock().bytes <= BYTES_MAX);
            if number.is_multiple_of(100) {
                assert!(is_cached(&hot_keys, "polled"), "evicted after {number} other keys");
            }
        }

        let cache = hot_keys.lock();
        let bytes: u64 = cache.keys.values().map(|cached| memory_bytes(&cached.record)).sum();
        assert_eq!(cache.bytes, bytes);
        assert!(cache.keys.len() > 1000);
    }

    #[test]
    fn a_full_cache_ignores_most_new_keys_but_admits_a_polled_key() {
        let hot_keys = empty_cache();
        let mut admitted = 0;
        for number in 0..10_000 {
            let key = format!("scan/{number:05}");
            read_from_store(&hot_keys, &key, 200);
            admitted += usize::from(hot_keys.lock().keys.contains_key(key.as_bytes()));
        }
        assert!(admitted < 2000, "{admitted} keys were added");

        for _ in 0..MISSES_PER_ADMISSION {
            read_from_store(&hot_keys, "polled", 200);
        }
        assert!(is_cached(&hot_keys, "polled"));
    }

    #[test]
    fn large_records_are_not_cached() {
        let hot_keys = empty_cache();

        read_from_store(&hot_keys, "large", 4000);
        assert!(!is_cached(&hot_keys, "large"));

        read_from_store(&hot_keys, "growing", 10);
        assert!(is_cached(&hot_keys, "growing"));
        hot_keys.on_change(record("growing", 4000).as_record());
        assert!(!is_cached(&hot_keys, "growing"));
        assert_eq!(hot_keys.lock().bytes, 0);
    }

    #[test]
    fn writes_alone_cache_nothing() {
        let hot_keys = empty_cache();

        hot_keys.on_change(record("written", 10).as_record());

        assert!(!is_cached(&hot_keys, "written"));
    }

    #[test]
    fn serves_only_revisions_that_the_store_has_had_since_it_was_replaced() {
        let hot_keys = empty_cache();
        let old_record = RevRecord { rev: KeyRev::new(2, 0), ..record("key", 10) };
        hot_keys.lock().insert(old_record);
        let is_served = |revision| hot_keys.read(&get("key"), Revision(revision)).is_some();

        assert!(!is_served(4));
        assert!(is_served(5));
        assert!(!is_served(6));

        hot_keys.on_applied(Revision(6));
        assert!(is_served(5));
        assert!(is_served(6));
    }
}
