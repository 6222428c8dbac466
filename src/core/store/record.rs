//! The record types that reads of the store return.

use serde::{Deserialize, Serialize};
use solder_base::types::{Bytes, KeyRev, LeaseId, Revision};

/// One change of a key: a value or a tombstone (then value, create, version and lease are empty).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RevRecord {
    /// Its `main` is etcd's mod_revision.
    pub rev: KeyRev,
    pub key: Bytes,
    pub value: Bytes,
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

    /// Appends a record. `more` is a capacity hint: the number of further records of similar size
    /// to expect.
    pub(super) fn push(&mut self, record: &RecordRef<'_>, more: usize) {
        let RecordRef { rev, key, value, create, version, lease, tombstone } = *record;
        let (key_len, value_len) = (key.len() as u32, value.len() as u32);
        if self.bytes.capacity() - self.bytes.len() < key.len() + value.len() {
            self.metas.reserve(1 + more);
            self.bytes.reserve((key.len() + value.len()) * (1 + more));
        }
        self.metas.push(RecordMeta { rev, create, version, lease, key_len, value_len, tombstone });
        self.bytes.extend_from_slice(key);
        self.bytes.extend_from_slice(value);
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lease {
    pub ttl_s: i64,
    /// The remaining time at the last checkpoint, or `None` if there was no checkpoint.
    pub remaining_s: Option<i64>,
}
