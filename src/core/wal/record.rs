//! The WAL's record types and their encoding.
//!
//! ```text
//! | 0             | 4 ..             |
//! | u32 LE, bytes | postcard(Record) |     one after the other, no gaps
//!
//! entry 7@2, empty:   04 00 00 00  02  02  07  00
//!                     |            |   |   |   payload: Empty
//!                     |            |   |   index
//!                     |            |   term
//!                     |            variant 2: Entry
//!                     length
//! ```

use serde::{Deserialize, Serialize};
use solder_base::types::{Entry, EntryId, HardState};

/// One WAL record. The order of the variants is part of the on-disk format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Record {
    /// Replaces the previous hard state.
    HardState(HardState),
    /// Discards all earlier entries. The log restarts after this entry, which the store has.
    LogStart(EntryId),
    /// Appends an entry. If its index already exists, it replaces that entry and drops all later
    /// ones.
    Entry(Entry),
    /// A commit mark: all entries up to this one were known to be committed when the batch was
    /// written. Since format 2.
    Committed(EntryId),
}

/// The size of a record's length prefix.
const PREFIX_BYTES: usize = 4;

impl Record {
    /// Appends the record with its length.
    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        let start = out.len();
        out.extend([0; PREFIX_BYTES]);
        *out = postcard::to_io(self, std::mem::take(out)).expect("writing to a Vec cannot fail");
        let bytes =
            u32::try_from(out.len() - start - PREFIX_BYTES).expect("a record is far below 4 GiB");
        out[start..start + PREFIX_BYTES].copy_from_slice(&bytes.to_le_bytes());
    }
}

/// The records of a batch's payload. An error is the offset of an invalid record, and ends the
/// iteration.
pub(super) fn records(payload: &[u8]) -> impl Iterator<Item = Result<Record, usize>> {
    let mut rest = payload;
    std::iter::from_fn(move || {
        let offset = (!rest.is_empty()).then_some(payload.len() - rest.len())?;
        let (record, after) = split_first(rest).unzip();
        rest = after.unwrap_or_default();
        Some(record.ok_or(offset))
    })
}

fn split_first(bytes: &[u8]) -> Option<(Record, &[u8])> {
    let (prefix, rest) = bytes.split_first_chunk::<PREFIX_BYTES>()?;
    let (body, rest) = rest.split_at_checked(usize::try_from(u32::from_le_bytes(*prefix)).ok()?)?;
    let (record, unread) = postcard::take_from_bytes(body).ok()?;
    unread.is_empty().then_some((record, rest))
}

#[cfg(test)]
mod tests {
    use solder_base::types::Payload;

    use super::*;

    #[test]
    fn the_bytes_of_an_entry() {
        let record = Record::Entry(Entry { id: EntryId::new(2, 7), payload: Payload::Empty });
        let mut bytes = Vec::new();
        record.encode(&mut bytes);
        assert_eq!(bytes, [4, 0, 0, 0, 2, 2, 7, 0]);
        assert_eq!(records(&bytes).collect::<Vec<_>>(), [Ok(record)]);
    }

    #[test]
    fn the_bytes_of_a_mark() {
        let record = Record::Committed(EntryId::new(2, 7));
        let mut bytes = Vec::new();
        record.encode(&mut bytes);
        assert_eq!(bytes, [3, 0, 0, 0, 3, 2, 7]);
        assert_eq!(records(&bytes).collect::<Vec<_>>(), [Ok(record)]);
    }

    #[test]
    fn bytes_that_are_no_record_end_the_payload() {
        let mut bytes = Vec::new();
        Record::LogStart(EntryId::new(1, 1)).encode(&mut bytes);
        let whole = bytes.len();
        for bad in
            [&[1, 0, 0][..], &[9, 0, 0, 0, 2], &[1, 0, 0, 0, 9], &[5, 0, 0, 0, 2, 2, 7, 0, 0]]
        {
            bytes.truncate(whole);
            bytes.extend(bad);
            let records: Vec<_> = records(&bytes).collect();
            assert_eq!(records, [Ok(Record::LogStart(EntryId::new(1, 1))), Err(whole)], "{bad:?}");
        }
    }
}
