//! The fuzz target for snapshots of etcd.
//!
//! A real snapshot is mostly zeros, and inserting one byte would move all later pages. So the input
//! is a list of pages without their trailing zeros, separated by `PAGE_SEPARATOR`.

use std::fs;

use solder_backup::etcd_snapshot::{EtcdSnapshot, HashCheck};
use solder_replica::snapshot;

use super::disk::{options, temp_dir};

/// A byte that is rare in etcd's files.
const PAGE_SEPARATOR: u8 = 0xf5;
const PAGE_BYTES: usize = 4096;
const PAGES_MAX: usize = 32;

/// Imports a snapshot. This must create a readable store at the snapshot's revision, or fail
/// without leaving anything behind.
pub fn etcd_snapshot(data: &[u8]) {
    let temp_dir = temp_dir();
    let file = temp_dir.path().join("etcd.db");
    fs::write(&file, database(data)).unwrap();
    let Ok(etcd) = EtcdSnapshot::open(&file, HashCheck::Skipped) else { return };

    let dir = temp_dir.path();
    let rng = fastrand::Rng::with_seed(1);
    if let Ok(restored) = snapshot::restore(&mut etcd.blocks(), dir, &options(), rng) {
        assert_eq!(restored.revision, etcd.summary().revision);
        let keys = snapshot::count_keys(dir).expect("the imported store is readable");
        assert!(keys <= restored.records, "{keys} keys from {} records", restored.records);
    }
}

/// Expands the input to a bbolt database whose two meta pages have valid checksums.
fn database(data: &[u8]) -> Vec<u8> {
    let mut file = Vec::new();
    for page in data.split(|&byte| byte == PAGE_SEPARATOR).take(PAGES_MAX) {
        let end = file.len() + PAGE_BYTES;
        file.extend_from_slice(page);
        file.resize(end, 0);
    }

    for meta in file.chunks_mut(PAGE_BYTES).take(2) {
        let checksum = fnv1a(&meta[16..72]);
        meta[72..80].copy_from_slice(&checksum.to_le_bytes());
    }
    file
}

fn fnv1a(bytes: &[u8]) -> u64 {
    let step = |hash: u64, &byte| (hash ^ u64::from(byte)).wrapping_mul(0x100_0000_01b3);
    bytes.iter().fold(0xcbf2_9ce4_8422_2325, step)
}
