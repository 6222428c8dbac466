//! The WAL's record types and their encoding. The payload of a batch is a sequence of records, each
//! serialized with `postcard` and prefixed with its length.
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

use std::iter;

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
        // The length is only known after encoding, so leave space for it.
        let prefix_start = out.len();
        out.extend([0; PREFIX_BYTES]);

        let body_start = out.len();
        postcard::serialize_with_flavor(self, &mut *out).expect("writing to a Vec cannot fail");

        let length = u32::try_from(out.len() - body_start).expect("a record is far below 4 GiB");
        out[prefix_start..body_start].copy_from_slice(&length.to_le_bytes());
    }
}

/// The records of a batch's payload. An error is the offset of an invalid record, and ends the
/// iteration.
pub(super) fn records(payload: &[u8]) -> impl Iterator<Item = Result<Record, usize>> {
    let mut rest = payload;
    iter::from_fn(move || {
        if rest.is_empty() {
            return None;
        }

        match decode_first(rest) {
            Some((record, after)) => {
                rest = after;
                Some(Ok(record))
            }
            None => {
                let offset = payload.len() - rest.len();
                rest = &[];
                Some(Err(offset))
            }
        }
    })
}

/// Returns the first record in `bytes` and the bytes after it, or `None` if the record is invalid.
fn decode_first(bytes: &[u8]) -> Option<(Record, &[u8])> {
    let (prefix, rest) = bytes.split_first_chunk::<PREFIX_BYTES>()?;
    let length = usize::try_from(u32::from_le_bytes(*prefix)).ok()?;
    let (body, rest) = rest.split_at_checked(length)?;

    let (record, unread) = postcard::take_from_bytes(body).ok()?;
    if !unread.is_empty() {
        return None;
    }
    Some((record, rest))
}

#[cfg(test)]
mod tests {
    use solder_base::types::Payload;

    use super::*;

    #[test]
    fn encodes_and_decodes_an_entry() {
        let record = Record::Entry(Entry { id: EntryId::new(2, 7), payload: Payload::Empty });

        let mut bytes = Vec::new();
        record.encode(&mut bytes);

        assert_eq!(bytes, [4, 0, 0, 0, 2, 2, 7, 0]);
        assert_eq!(records(&bytes).collect::<Vec<_>>(), [Ok(record)]);
    }

    #[test]
    fn encodes_and_decodes_a_commit_mark() {
        let record = Record::Committed(EntryId::new(2, 7));

        let mut bytes = Vec::new();
        record.encode(&mut bytes);

        assert_eq!(bytes, [3, 0, 0, 0, 3, 2, 7]);
        assert_eq!(records(&bytes).collect::<Vec<_>>(), [Ok(record)]);
    }

    #[test]
    fn an_invalid_record_ends_the_payload() {
        let valid = Record::LogStart(EntryId::new(1, 1));
        let cases: [(&str, &[u8]); 4] = [
            ("truncated prefix", &[1, 0, 0]),
            ("truncated body", &[9, 0, 0, 0, 2]),
            ("unknown variant", &[1, 0, 0, 0, 9]),
            ("trailing byte", &[5, 0, 0, 0, 2, 2, 7, 0, 0]),
        ];

        for (name, invalid) in cases {
            let mut payload = Vec::new();
            valid.encode(&mut payload);
            let invalid_offset = payload.len();
            payload.extend(invalid);

            let decoded: Vec<_> = records(&payload).collect();

            assert_eq!(decoded, [Ok(valid.clone()), Err(invalid_offset)], "{name}");
        }
    }
}
