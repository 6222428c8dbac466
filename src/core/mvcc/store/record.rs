//! The record types that reads of the store return.
//!
//! A *record* is one change of a key: a put, or a *tombstone* that deletes the key. `RevRecord`
//! owns its bytes, `RecordRef` borrows them, and `RecordBuffer` packs many records together.

use serde::{Deserialize, Serialize};
use solder_base::types::{Bytes, KeyRev, LeaseId, Revision};

/// One change of a key: a value or a tombstone (then value, create, version and lease are empty).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RevRecord {
    /// Its `main` is etcd's mod_revision.
    pub rev: KeyRev,
    pub key: Bytes,
    pub value: Bytes,
    /// etcd's create_revision.
    pub create: Revision,
    pub version: i64,
    pub lease: LeaseId,
    pub tombstone: bool,
}

/// A `RevRecord` with borrowed bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RecordRef<'a> {
    pub rev: KeyRev,
    pub key: &'a [u8],
    pub value: &'a [u8],
    pub create: Revision,
    pub version: i64,
    pub lease: LeaseId,
    pub tombstone: bool,
}

impl RevRecord {
    /// The size that counts against byte limits.
    pub fn weight_bytes(&self) -> u64 {
        self.as_record().weight_bytes()
    }

    pub fn as_record(&self) -> RecordRef<'_> {
        let RevRecord { rev, ref key, ref value, create, version, lease, tombstone } = *self;
        RecordRef { rev, key, value, create, version, lease, tombstone }
    }
}

impl RecordRef<'_> {
    /// The size that counts against byte limits: key, value and a fixed overhead.
    pub fn weight_bytes(&self) -> u64 {
        const OVERHEAD_BYTES: u64 = 96;
        OVERHEAD_BYTES + (self.key.len() + self.value.len()) as u64
    }
}

impl From<RecordRef<'_>> for RevRecord {
    fn from(record: RecordRef<'_>) -> RevRecord {
        let RecordRef { rev, key, value, create, version, lease, tombstone } = record;
        RevRecord { rev, key: key.into(), value: value.into(), create, version, lease, tombstone }
    }
}

/// A list of records, packed into two allocations regardless of its length. This matters because a
/// different thread frees it.
#[derive(Clone, Debug, Default)]
pub struct RecordBuffer {
    metas: Vec<RecordMeta>,
    /// Key, value, key, value, ..
    bytes: Vec<u8>,
}

/// The fixed-size fields of a record in a `RecordBuffer`.
#[derive(Clone, Debug)]
struct RecordMeta {
    rev: KeyRev,
    create: Revision,
    version: i64,
    lease: LeaseId,
    key_len: u32,
    value_len: u32,
    tombstone: bool,
}

impl RecordBuffer {
    pub fn len(&self) -> usize {
        self.metas.len()
    }

    pub fn is_empty(&self) -> bool {
        self.metas.is_empty()
    }

    pub fn iter(&self) -> impl Iterator<Item = RecordRef<'_>> {
        let mut rest = &self.bytes[..];
        self.metas.iter().map(move |meta| {
            let (key, tail) = rest.split_at(meta.key_len as usize);
            let (value, tail) = tail.split_at(meta.value_len as usize);
            rest = tail;

            let RecordMeta { rev, create, version, lease, tombstone, .. } = *meta;
            RecordRef { rev, key, value, create, version, lease, tombstone }
        })
    }

    /// Frees unused capacity.
    pub(super) fn shrink_to_fit(&mut self) {
        self.metas.shrink_to_fit();
        self.bytes.shrink_to_fit();
    }

    pub(super) fn memory_bytes(&self) -> usize {
        self.metas.capacity() * size_of::<RecordMeta>() + self.bytes.capacity()
    }

    /// Appends a record. `expected` is a capacity hint: the number of further records of similar
    /// size.
    pub(super) fn push(&mut self, record: &RecordRef<'_>, expected: usize) {
        let RecordRef { rev, key, value, create, version, lease, tombstone } = *record;

        let record_bytes = key.len() + value.len();
        let spare_bytes = self.bytes.capacity() - self.bytes.len();
        if spare_bytes < record_bytes {
            self.metas.reserve(1 + expected);
            self.bytes.reserve(record_bytes * (1 + expected));
        }

        let key_len = key.len() as u32;
        let value_len = value.len() as u32;
        self.metas.push(RecordMeta { rev, create, version, lease, key_len, value_len, tombstone });
        self.bytes.extend_from_slice(key);
        self.bytes.extend_from_slice(value);
    }
}

/// The stored part of a lease. The store has no clock, so it does not expire leases itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lease {
    pub ttl_s: i64,
    /// The remaining time at the last checkpoint, or `None` if there was no checkpoint. The leader
    /// writes checkpoints so that the next leader need not restart the full TTL.
    pub remaining_s: Option<i64>,
}
