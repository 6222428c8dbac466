//! Produces the snapshot stream in chunks, while the store continues to accept writes.
//!
//! `SnapshotCursor::begin` encodes the store's global state, members and leases. Each call of
//! `next_chunk` then encodes some more records (changes of keys), as of the same applied entry.
//! Chunks are arbitrary pieces of the stream, and need not end where a block ends.

use solder_base::types::{Revision, is_private};
use solder_mvcc::store::{ExportCursor, ReadError, SliceLimits, Store};

use super::format::{BlockKind, Counts, Encoder, Head, LeaseItem};
use super::omitted_tokens;

/// The most rows that one chunk looks at: a few milliseconds, because puts wait for it.
const ROWS_PER_CHUNK: u32 = 512;

/// The position in a stream.
#[derive(Debug)]
pub struct SnapshotCursor {
    export: ExportCursor,
    encoder: Encoder,
    /// How much of `encoder.out` has been returned. Removing each chunk from the front would copy
    /// the rest of a large value every time.
    returned_bytes: usize,
    counts: Counts,
    remaining_bytes: u64,
    /// Everything is encoded.
    done: bool,
    scope: SnapshotScope,
}

/// The part of the store that a snapshot holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SnapshotScope {
    Full,
    /// Only what clients can see: no private keys, which hold internal data such as access tokens,
    /// and none of their leases.
    ClientVisible,
}

impl SnapshotCursor {
    /// Begins a snapshot of the store's current state. Holds its leases until they are sent: 1.5
    /// MiB at most.
    ///
    /// Errors: `NotReady` while the store is *catching up*: receiving another member's store.
    pub fn begin(store: &Store, scope: SnapshotScope) -> Result<SnapshotCursor, ReadError> {
        // `tail` is everything except the records, and `export` is a cursor over the records.
        let (mut tail, export) = store.export()?;
        if scope == SnapshotScope::ClientVisible {
            tail.leases = without_private_leases(store, tail.leases)?;
            // An extra row names the omitted access tokens, so that a restore can list them.
            if let Some(row) = omitted_tokens::row(store)? {
                tail.members.push(row);
            }
        }

        let mut encoder = Encoder::new();
        encoder.push(BlockKind::Head, &Head::from(&tail));
        for member in &tail.members {
            encoder.push(BlockKind::Members, member);
        }
        for lease in &tail.leases {
            encoder.push(BlockKind::Leases, lease);
        }

        let counts = Counts {
            members: tail.members.len() as u64,
            leases: tail.leases.len() as u64,
            records: 0,
        };
        let remaining_bytes = store.in_use_bytes();
        Ok(SnapshotCursor {
            export,
            encoder,
            returned_bytes: 0,
            counts,
            remaining_bytes,
            done: false,
            scope,
        })
    }

    /// The revision that the caller must protect from garbage collection, with `Store::pin`, while
    /// the stream lasts.
    pub fn pinned(&self) -> Revision {
        self.export.pinned()
    }

    /// An estimate of the remaining bytes. It is 0 only at the end.
    pub fn remaining_bytes(&self) -> u64 {
        if self.done { self.encoded().len() as u64 } else { self.remaining_bytes.max(1) }
    }

    /// The bytes that are ready to be returned.
    fn encoded(&self) -> &[u8] {
        &self.encoder.out[self.returned_bytes..]
    }
}

/// Drops the leases that hold only private keys.
fn without_private_leases(
    store: &Store,
    leases: Vec<LeaseItem>,
) -> Result<Vec<LeaseItem>, ReadError> {
    let mut visible = Vec::with_capacity(leases.len());
    for (id, lease) in leases {
        if !store.is_private_lease(id)? {
            visible.push((id, lease));
        }
    }
    Ok(visible)
}

/// Returns the next chunk, of at most `bytes_max`. A chunk can be empty if many records are
/// compacted, or while the store is checked. Returns `None` when the stream is complete. To make a
/// file, the caller must append the sha256.
///
/// Errors: `Compacted` if the revision was not pinned; `NotReady` while catching up. After an error
/// the cursor cannot be used any more.
pub fn next_chunk(
    store: &Store,
    cursor: &mut SnapshotCursor,
    bytes_max: usize,
) -> Result<Option<Vec<u8>>, ReadError> {
    assert!(bytes_max > 0, "the chunk size is zero");
    if !cursor.done && cursor.encoded().len() < bytes_max {
        cursor.encoder.out.drain(..cursor.returned_bytes);
        cursor.returned_bytes = 0;
        encode_records(store, cursor, bytes_max)?;
    }

    let encoded = cursor.encoded();
    if cursor.done && encoded.is_empty() {
        return Ok(None);
    }

    let chunk = encoded[..encoded.len().min(bytes_max)].to_vec();
    cursor.returned_bytes += chunk.len();
    cursor.remaining_bytes = cursor.remaining_bytes.saturating_sub(chunk.len() as u64);
    Ok(Some(chunk))
}

/// Encodes about `bytes` of further records. After the last record, ends the stream.
fn encode_records(
    store: &Store,
    cursor: &mut SnapshotCursor,
    bytes: usize,
) -> Result<(), ReadError> {
    let limits = SliceLimits { rows: ROWS_PER_CHUNK, bytes: bytes as u64 };
    let slice = store.export_slice(&mut cursor.export, limits)?;

    for record in &slice.records {
        if cursor.scope == SnapshotScope::Full || !is_private(&record.key) {
            cursor.encoder.push(BlockKind::Records, record);
            cursor.counts.records += 1;
        }
    }

    if slice.done {
        cursor.encoder.push(BlockKind::End, &cursor.counts);
        cursor.encoder.finish();
        cursor.done = true;
    }
    Ok(())
}
