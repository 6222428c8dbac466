//! Collects records for one batch, and encodes them with their header, trailer and padding.

use std::mem;

use solder_base::types::{EntryId, HardState, Index, Membership};

use super::batch::{BATCH_HEADER_BYTES, BatchHeader};
use super::format::BLOCK;
use super::header::SegmentHeader;
use super::record::Record;
use super::trailer::{Trailer, parity};

/// The maximum size of a batch, which bounds the encoded copy in memory. A larger group of records
/// is split into several batches, each synced before the next is written. A single larger record
/// gets its own batch.
pub(super) const BATCH_BYTES_MAX: u64 = 1 << 20;

/// A batch that is ready to be written, and the WAL's state after it.
pub(super) struct PackedBatch {
    pub payload: Vec<u8>,
    records: u32,
    preceding: EntryId,
    pub last: EntryId,
    pub hard_state: HardState,
}

impl PackedBatch {
    /// Returns an empty batch for a WAL in this state.
    pub(super) fn new(last: EntryId, hard_state: HardState) -> PackedBatch {
        PackedBatch { payload: Vec::new(), records: 0, preceding: last, last, hard_state }
    }

    /// Returns an empty batch that follows this batch.
    pub(super) fn successor(&self) -> PackedBatch {
        PackedBatch::new(self.last, self.hard_state)
    }

    /// Adds a record, and takes its bytes out of `encoded`.
    pub(super) fn add(&mut self, record: &Record, encoded: &mut Vec<u8>) {
        match record {
            Record::HardState(state) => self.hard_state = *state,
            Record::LogStart(id) => self.last = *id,
            Record::Entry(entry) => {
                let follows = entry.index() <= self.last.index.next() && entry.index() > Index(0);
                assert!(follows, "entry {} follows {}", entry.id, self.last);
                self.last = entry.id;
            }
            Record::Committed(_) => {}
        }

        self.records += 1;
        if self.payload.is_empty() {
            mem::swap(&mut self.payload, encoded);
        } else {
            self.payload.append(encoded);
        }
    }

    /// The size on disk, including the header and the padding.
    pub(super) fn disk_bytes(&self, alignment: u64) -> u64 {
        ((BATCH_HEADER_BYTES + self.payload.len()) as u64).next_multiple_of(alignment)
    }

    /// Appends the batch to `out`, as batch `number` of `segment`.
    pub(super) fn encode(
        &self,
        segment: &SegmentHeader,
        number: u64,
        members: &Membership,
        alignment: u64,
        out: &mut Vec<u8>,
    ) {
        let seed = segment.crc_seed;
        let header = BatchHeader::new(segment.sequence, number, self.records, &self.payload, seed);
        let disk_bytes = self.disk_bytes(alignment) as usize;
        let end = out.len() + disk_bytes;
        out.reserve(disk_bytes);
        header.encode(seed, out);
        out.extend(&self.payload);

        let trailer = Trailer {
            preceding: self.preceding,
            last: self.last,
            hard_state: self.hard_state,
            voters: members.voters.iter().copied().collect(),
            parity: parity(&self.payload),
        };
        let padding_start = out.len();
        out.extend_from_slice(&[0; BLOCK as usize][..end - padding_start]);
        trailer.encode(&header, seed, &mut out[padding_start..]);
    }
}
