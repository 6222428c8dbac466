//! Fuzz targets for the WAL and for snapshots: files that may be damaged, or written by another
//! board or a user.
//!
//! Random bytes hardly ever have valid checksums, so they would not reach the code after the
//! checks. So the targets write valid checksums into the input, unless its first byte is 0.

use std::fs;

use sha2::{Digest, Sha256};
use solder_base::types::{ClusterId, Index, Membership, NodeId};
use solder_mvcc::store::LmdbOptions;
use solder_replica::snapshot::{self, BlockReader, RestoreOptions};
use solder_wal::{BLOCK, Inspector, StoreCheckpoint, VERSION, WalDirectory, peek};
use tempfile::TempDir;

/// Returns a temporary directory, in memory if possible, because its files need not survive.
pub(super) fn temp_dir() -> TempDir {
    TempDir::new_in("/dev/shm").or_else(|_| TempDir::new()).expect("a temporary directory")
}

/// Opens a WAL of one segment, which must be read or rejected without a panic.
///
/// If the first byte is 0, the others are the whole segment. Otherwise it is the number of records
/// in the segment's only batch, and the others are these records.
pub fn wal_records(data: &[u8]) {
    let Some((&mode, bytes)) = data.split_first() else { return };
    let segment = if mode == 0 { bytes.to_vec() } else { segment_with(u32::from(mode), bytes) };
    let temp_dir = temp_dir();
    fs::write(temp_dir.path().join("00.seg"), segment).unwrap();
    let mut disk = WalDirectory::open_read_only(temp_dir.path()).expect("a directory");
    let mut records = 0u64;
    let mut inspector = Inspector { on_item: &mut |_| records += 1, pause: &mut || () };
    let seen = inspector.inspect(&mut disk);
    let members = Membership::from_voters([NodeId(1)]);
    let known = StoreCheckpoint { applied: Index(0), catching_up: false, members: &members };
    let Ok(Some((_, recovered))) = peek(&mut disk, known) else { return };
    // `peek` skips damage that has lost nothing, but the inspector reports it.
    if recovered.damage.is_some() {
        return;
    }
    let seen = seen.expect("a WAL that can be opened can be inspected");
    let last = recovered.entries.last().map_or(recovered.start, |entry| entry.id);
    assert_eq!(
        (last, recovered.hard_state),
        (seen.last, seen.hard_state),
        "`peek` and `Inspector` disagree"
    );
    let holds = |id| recovered.entries.iter().any(|entry| entry.id == id);
    assert!(
        recovered.committed.is_none_or(holds),
        "the committed entry {:?} is missing",
        recovered.committed
    );
}

/// Returns a segment with these records as its only batch, and with valid checksums. For the
/// format, see `src/core/wal/header.rs` and `src/core/wal/batch.rs`.
fn segment_with(records: u32, payload: &[u8]) -> Vec<u8> {
    const SEED: u32 = 7;
    let block = BLOCK as usize;
    let batch_bytes = (40 + payload.len()).next_multiple_of(block);
    let segment_bytes = u32::try_from(2 * block + batch_bytes).expect("inputs are small");
    let mut header = b"SolderWl".to_vec();
    header.extend([VERSION, 0].iter().flat_map(|number| number.to_le_bytes()));
    // Sequence, first batch, cluster, member, preceding entry, hard state.
    header.extend([1u64, 1, 2, 1, 0, 0, 1, 1].iter().flat_map(|number| number.to_le_bytes()));
    header.extend([SEED, segment_bytes, 1, 0].iter().flat_map(|number| number.to_le_bytes()));
    header.extend(1u64.to_le_bytes());
    header.resize(block, 0);
    let sum = crc(0, &[&header[..12], &header[16..]]);
    header[12..16].copy_from_slice(&sum.to_le_bytes());

    let mut segment = [header.clone(), header].concat();
    let mut batch = b"SolderBt".to_vec();
    batch.extend([1u64, 1].iter().flat_map(|number| number.to_le_bytes()));
    let length = u32::try_from(payload.len()).expect("inputs are small");
    batch.extend(
        [length, records, crc(SEED, &[payload])].iter().flat_map(|number| number.to_le_bytes()),
    );
    let sum = crc(SEED, &[&batch]);
    batch.extend(sum.to_le_bytes());
    batch.extend(payload);
    batch.resize(batch_bytes, 0);
    segment.extend(batch);
    segment
}

/// Restores a snapshot. This must make a data directory, or fail without leaving anything behind.
pub fn snapshot_stream(data: &[u8]) {
    let Some((&mode, bytes)) = data.split_first() else { return };
    let mut bytes = bytes.to_vec();
    if mode != 0 {
        correct_checksums(&mut bytes);
    }
    let temp_dir = temp_dir();
    let file = temp_dir.path().join("snapshot");
    fs::write(&file, bytes).unwrap();
    let verified = snapshot::verify(&file, false);
    let restored = BlockReader::open(&file, false).and_then(|mut blocks| {
        snapshot::restore(&mut blocks, temp_dir.path(), &options(), fastrand::Rng::with_seed(1))
    });
    if let Ok(restored) = restored {
        let summary = verified.expect("a snapshot that can be restored can be verified");
        assert_eq!((restored.records, restored.revision), (summary.total_keys, summary.revision));
    }
}

pub(super) fn options() -> RestoreOptions {
    RestoreOptions {
        cluster: ClusterId(5),
        membership: Membership::from_voters([NodeId(1)]),
        members: Vec::new(),
        member: NodeId(1),
        bump_revision: 0,
        mark_compacted: false,
        quota_bytes: None,
        source_cluster: None,
        internal_keys: None,
        users: None,
        lmdb: LmdbOptions { map_bytes: 4 << 20, headroom_bytes: 0, ..LmdbOptions::default() },
        wal_segment_bytes: 3 * BLOCK as u32,
    }
}

/// Treats the bytes as the blocks of a snapshot, and writes valid checksums for each block and for
/// the whole file.
fn correct_checksums(bytes: &mut Vec<u8>) {
    let Some(begin) = bytes.get(..12) else { return };
    let mut sum = crc(0, &[begin]);
    let mut at = 12;
    while let Some(header) = bytes.get(at..at + 9) {
        let length = u32::from_le_bytes(header[1..5].try_into().expect("four bytes")) as usize;
        let kind = header[0];
        let Some(items) = bytes.get(at + 9..at.saturating_add(9).saturating_add(length)) else {
            break;
        };
        sum = crc(sum, &[&bytes[at..at + 5], items]);
        bytes[at + 5..at + 9].copy_from_slice(&sum.to_le_bytes());
        at += 9 + length;
        // This is the end block.
        if kind == 5 {
            break;
        }
    }
    bytes.truncate(at);
    let sha = Sha256::digest(&*bytes);
    bytes.extend(&sha[..]);
}

fn crc(seed: u32, parts: &[&[u8]]) -> u32 {
    let mut hasher = crc32fast::Hasher::new_with_initial(seed);
    for part in parts {
        hasher.update(part);
    }
    hasher.finalize()
}
