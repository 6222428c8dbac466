//! Converts the rows of etcd's `key` bucket, which holds the history, to Solder's records.
//!
//! ```text
//!   | main | '_' | sub | 't' for a deletion |  ->  KeyValue, as in etcd's API
//!   | 8    | 1   | 8   | 0 or 1             |
//! ```
//!
//! `main` is the revision, and `sub` numbers the changes within it. Both are big-endian.

use solder_base::types::{KeyRev, LeaseId, Revision, is_private, limits};
use solder_client::internal::protobuf;
use solder_client::rpc::{KeyValue, proto};
use solder_mvcc::store::RevRecord;

use super::error::ImportError::{self, Damaged};

/// The limit on a key and its value together. No request to Solder could write more.
pub(super) const RECORD_BYTES_MAX: usize = limits::LARGE_COMMAND_BYTES_MAX;

/// The limit on an encoded `KeyValue`, which also has tags, lengths and four numbers.
pub(super) const ROW_BYTES_MAX: usize = RECORD_BYTES_MAX + 64;

const REVISION_BYTES: usize = 17;

/// Converts a row. Returns `None` for a row that only takes up a revision.
pub(super) fn decode(
    row_key: &[u8],
    row_value: &[u8],
    compacted: Revision,
) -> Result<Option<RevRecord>, ImportError> {
    let rev = decode_revision(row_key)?;
    let tombstone = match &row_key[REVISION_BYTES..] {
        b"" => false,
        b"t" => true,
        _ => return Err(Damaged("a revision is damaged")),
    };

    // `etcdutl snapshot restore --bump-revision` writes an empty row.
    if row_value.is_empty() {
        return Ok(None);
    }

    let pair: KeyValue = proto::decode(row_value)?;
    if !is_consistent(&pair, rev.main, tombstone) {
        return Err(Damaged("a key does not match its revision"));
    }

    if let Err(error) = check_limits(&pair) {
        // An operator who deletes such a key and compacts at that revision still has the deletion.
        let is_compacted_deletion = tombstone && rev.main <= compacted;
        return if is_compacted_deletion { Ok(None) } else { Err(error) };
    }

    Ok(Some(RevRecord {
        rev,
        key: pair.key,
        value: pair.value,
        create: Revision(pair.create_revision),
        version: pair.version,
        lease: LeaseId(pair.lease),
        tombstone,
    }))
}

/// Decodes the revision at the start of `bytes`.
pub(super) fn decode_revision(bytes: &[u8]) -> Result<KeyRev, ImportError> {
    let decode = || {
        let (main, rest) = bytes.split_first_chunk()?;
        let sub = rest.strip_prefix(b"_")?.first_chunk()?;

        let main = i64::try_from(u64::from_be_bytes(*main)).ok()?;
        let sub = u32::try_from(u64::from_be_bytes(*sub)).ok()?;
        Some(KeyRev::new(main, sub))
    };
    decode().ok_or(Damaged("a revision is damaged"))
}

/// Returns the error for a row that exceeds `ROW_BYTES_MAX`, given the start of its value.
pub(super) fn oversized_row_error(start: &[u8]) -> ImportError {
    // Decoding fails where the value is cut off, but the key comes first.
    let mut pair = KeyValue::default();
    let _ = protobuf::decode_into(&mut pair, start);
    ImportError::ValueTooLarge(pair.key)
}

fn is_consistent(pair: &KeyValue, revision: Revision, tombstone: bool) -> bool {
    if pair.key.is_empty() {
        return false;
    }
    if tombstone {
        return *pair == KeyValue { key: pair.key.clone(), ..KeyValue::default() };
    }

    pair.mod_revision == revision.0
        && (1..=revision.0).contains(&pair.create_revision)
        && pair.version >= 1
}

fn check_limits(pair: &KeyValue) -> Result<(), ImportError> {
    let key = &pair.key;
    if key.len() > limits::KEY_BYTES_MAX {
        return Err(ImportError::KeyTooLong(key.clone()));
    }
    // Clients could not read such a key, and Solder might take it for an access token.
    if is_private(key) {
        return Err(ImportError::ReservedKey(key.clone()));
    }
    if key.len() + pair.value.len() > RECORD_BYTES_MAX {
        return Err(ImportError::ValueTooLarge(key.clone()));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    const REVISION_2: &[u8] = b"\0\0\0\0\0\0\0\x02_\0\0\0\0\0\0\0\0";

    fn row(value_bytes: usize) -> Vec<u8> {
        proto::encode(&KeyValue {
            key: "k".into(),
            create_revision: 2,
            mod_revision: 2,
            version: 1,
            value: vec![0; value_bytes].into(),
            lease: -1,
        })
    }

    #[test]
    fn accepts_the_largest_record() {
        let largest = row(RECORD_BYTES_MAX - 1);

        assert!(largest.len() <= ROW_BYTES_MAX);
        assert!(matches!(decode(REVISION_2, &largest, Revision(0)), Ok(Some(_))));
    }

    #[test]
    fn names_the_key_of_a_larger_record() {
        let too_large = row(RECORD_BYTES_MAX);
        let names_key =
            |error| matches!(error, ImportError::ValueTooLarge(key) if &key[..] == b"k");

        assert!(decode(REVISION_2, &too_large, Revision(0)).is_err_and(names_key));
        assert!(names_key(oversized_row_error(&too_large[..100])));
    }
}
