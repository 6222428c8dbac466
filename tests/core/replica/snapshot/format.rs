//! Tests the snapshot file format: it never changes, and any damage to a file is detected.
//!
//! ```text
//! | header | blocks, each with a CRC | zeros, up to a multiple of 512 bytes | SHA-256 |
//! ```
//!
//! `--skip-hash-check` ignores the final SHA-256. The rest of the file is still checked.
//!
//! `sample_store` is a small store in memory, with two keys, some history, two leases, a learner (a
//! non-voting member) and an active NOSPACE alarm. `snapshot_bytes` returns its snapshot file, and
//! `SnapshotFile` writes bytes to a temporary file.

use std::fs;

use solder_base::types::{AlarmKind, Bytes, EntryId, Revision};
use solder_replica::snapshot::{Block, FileKind, SnapshotError, SnapshotSummary, verify};
use test_support::{golden, repo_path};

use super::fixture::{
    ALARM_MEMBER, OLD_CLUSTER, SAMPLE_LEARNER, SnapshotFile, sample_store, snapshot_bytes,
    with_sha256,
};
use crate::mvcc::store::fixture::redact_dir;

const SHA256_BYTES: usize = 32;

/// The file must be the same with any word size, byte order and page size.
#[test]
fn writes_and_reads_the_format_of_version_0_1_0() {
    let released = fs::read(repo_path("tests/data/0.1.0/snapshot")).unwrap();
    assert!(
        snapshot_bytes(&sample_store().store) == released,
        "A released format must not change. Raise VERSION in src/core/replica/snapshot/format.rs, and \
         keep reading the old version."
    );

    let file = SnapshotFile::with_bytes(&released);
    let summary = file.verify().unwrap();
    assert_eq!(summary.cluster, OLD_CLUSTER);
    // These numbers follow from the 17 entries of term 3 in `fixture::apply_sample_entries`.
    // `total_keys` counts the stored changes of keys, including old versions and deletions.
    assert_eq!(summary.applied, EntryId::new(3, 17));
    assert_eq!(summary.revision, Revision(11));
    assert_eq!(summary.compacted, Revision(7));
    assert_eq!(summary.total_keys, 7);
    assert_eq!(summary.leases, 2);

    let mut reader = file.reader().unwrap();
    let Some(Block::Head(head)) = reader.next_block().unwrap() else { panic!("no head block") };
    assert_eq!(head.alarms, [(ALARM_MEMBER, AlarmKind::NoSpace)]);
    assert_eq!(head.membership.learners, [SAMPLE_LEARNER].into());
    let members = vec![(SAMPLE_LEARNER, Bytes::from("info"))];
    assert_eq!(reader.next_block().unwrap(), Some(Block::Members(members)));
}

#[test]
fn detects_a_change_to_any_byte() {
    let valid = snapshot_bytes(&sample_store().store);
    let file = SnapshotFile::with_bytes(&valid);
    file.verify().unwrap();

    for offset in 0..valid.len() {
        for mask in [0x01, 0x80, 0xff] {
            let mut bytes = valid.clone();
            bytes[offset] ^= mask;
            fs::write(&file.path, bytes).unwrap();

            let case = format!("byte {offset} ^ {mask:#04x}");
            assert_invalid(file.verify(), &case);
            if offset < valid.len() - SHA256_BYTES {
                assert_invalid(verify_without_hash(&file), &case);
            }
        }
    }
}

#[test]
fn detects_truncation_at_any_length() {
    let valid = snapshot_bytes(&sample_store().store);
    let blocks_end = without_padding_and_hash(&valid).len();
    let file = SnapshotFile::with_bytes(&valid);

    for length in 0..valid.len() {
        fs::write(&file.path, &valid[..length]).unwrap();

        let case = format!("truncated to {length} bytes");
        assert_invalid(file.verify(), &case);
        // Without the hash check, a file that lacks only padding or the hash need not be rejected.
        if length < blocks_end {
            assert_invalid(verify_without_hash(&file), &case);
        }
    }
}

#[test]
fn detects_trailing_bytes() {
    let valid = snapshot_bytes(&sample_store().store);

    let one_more_byte = SnapshotFile::with_bytes(&[&valid[..], b"x"].concat());
    assert_invalid(one_more_byte.verify(), "one more byte");

    let two_snapshots = SnapshotFile::with_bytes(&valid.repeat(2));
    assert_invalid(two_snapshots.verify(), "two snapshots");
}

/// Older versions wrote no padding.
#[test]
fn accepts_a_file_without_padding() {
    let padded = snapshot_bytes(&sample_store().store);
    // The hash follows the padding, which ends at a multiple of 512 bytes.
    assert_eq!(padded.len() % 512, SHA256_BYTES);

    let unpadded = with_sha256(without_padding_and_hash(&padded).to_vec());

    SnapshotFile::with_bytes(&unpadded).verify().unwrap();
}

/// The hash is the last message of the stream, so a client may have saved everything else.
#[test]
fn skipping_the_hash_check_accepts_a_missing_or_wrong_hash() {
    let valid = snapshot_bytes(&sample_store().store);
    let missing_hash = &valid[..valid.len() - SHA256_BYTES];
    let wrong_hash = &[missing_hash, &[7; SHA256_BYTES]].concat();

    for (case, bytes) in [("missing hash", missing_hash), ("wrong hash", wrong_hash)] {
        let file = SnapshotFile::with_bytes(bytes);
        assert_invalid(file.verify(), case);
        verify_without_hash(&file).unwrap();
    }
}

#[test]
fn recognizes_a_newer_format() {
    const VERSION_OFFSET: usize = 8;
    let mut bytes = snapshot_bytes(&sample_store().store);
    // The current format is version 1.
    bytes[VERSION_OFFSET] = 2;
    let file = SnapshotFile::with_bytes(&bytes);

    let error = file.verify().unwrap_err();

    golden::assert_message("error", &redact_dir(&error, file.dir.path()));
}

#[test]
fn recognizes_an_etcd_snapshot() {
    // etcd's snapshot is a bbolt database. It starts with a meta page, which has a magic number.
    const META_PAGE_FLAG: u8 = 4;
    const BBOLT_MAGIC: u32 = 0xed0c_daed;
    let mut page = vec![0; 4096];
    page[8] = META_PAGE_FLAG;
    page[16..20].copy_from_slice(&BBOLT_MAGIC.to_le_bytes());
    let file = SnapshotFile::with_bytes(&page);

    let error = file.restore().unwrap_err();

    golden::assert_message("error", &redact_dir(&error, file.dir.path()));
}

fn verify_without_hash(file: &SnapshotFile) -> Result<SnapshotSummary, SnapshotError> {
    let skip_hash_check = true;
    verify(&file.path, skip_hash_check)
}

fn without_padding_and_hash(bytes: &[u8]) -> &[u8] {
    let padded = &bytes[..bytes.len() - SHA256_BYTES];
    let last_nonzero = padded.iter().rposition(|&byte| byte != 0).unwrap();
    &padded[..=last_nonzero]
}

/// Damage to the version number makes a file look like a newer format, so both errors count.
#[track_caller]
fn assert_invalid(result: Result<SnapshotSummary, SnapshotError>, case: &str) {
    let is_invalid = matches!(
        result,
        Err(SnapshotError::Corrupt { .. }
            | SnapshotError::WrongFile { kind: FileKind::Empty, .. }
            | SnapshotError::Version { .. })
    );
    assert!(is_invalid, "{case}: {result:?}");
}
