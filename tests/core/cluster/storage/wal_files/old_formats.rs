//! Tests with the WALs in `tests/data/0.1.0`, which that release wrote. Every later version must be
//! able to read them.
//!
//! `wal` has format 1. `wal-2` has format 2, which adds commit marks: records of the commit index.
//!
//! Both write-ahead logs (WALs) hold `sample_content`, which ends with entry 7 of term 2. The files
//! `00.seg` to `03.seg` have the records, and `04.seg` is an unused *spare*. Next to each WAL, a
//! `.dump` file has the output of that release's `solder wal dump`. `put` and `commit_mark` take a
//! term and an index.

use std::fs;
use std::path::PathBuf;

use solder_base::types::EntryId;
use solder_wal::VERSION;
use test_support::wal::{commit_mark, members, options, write_and_sync};
use test_support::{Cli, golden, repo_path};

use super::fixture::{SEGMENT_BLOCKS, WalFiles, put, read_files, sample_content, write_sample};

const SAMPLES: [&str; 2] = ["wal", "wal-2"];

fn samples_dir() -> PathBuf {
    repo_path("tests/data/0.1.0")
}

/// Opening a WAL can change it, so tests open a copy.
fn copy_of(sample: &str) -> WalFiles {
    let files = WalFiles::empty();
    files.restore(&read_files(&samples_dir().join(sample)));
    files
}

fn dump(sample: &str) -> String {
    Cli::new().current_dir(samples_dir()).ok(["wal", "dump", sample])
}

fn dump_path(sample: &str) -> PathBuf {
    samples_dir().join(format!("{sample}.dump"))
}

#[test]
fn recovers_released_wals() {
    for sample in SAMPLES {
        assert_eq!(copy_of(sample).recover(), sample_content(), "{sample}");
    }
}

#[test]
fn dumps_released_wals_as_the_release_did() {
    for sample in SAMPLES {
        let released_dump = fs::read_to_string(dump_path(sample)).unwrap();
        // The released files never change, and this version words one comment differently.
        let expected = released_dump.replace("# the log ends here", "# the WAL ends here");

        assert_eq!(dump(sample), expected);
    }
}

/// A version that only knows format 1 would mistake a commit mark for damage. So marks must go into
/// a file of format 2, which such a version rejects with a clear error.
#[test]
fn format_1_wal_continues_in_a_new_file() {
    let files = copy_of("wal");
    let before = files.contents();

    let (mut wal, _) = files.open().unwrap();
    write_and_sync(&mut wal, &[put(2, 8, "more"), commit_mark(2, 7)]).unwrap();
    drop(wal);

    // The four old files are unchanged, and the spare file now has format 2.
    let after = files.contents();
    let formats: Vec<u32> = after.values().map(|file| format_version(file)).collect();
    assert_eq!(formats, [1, 1, 1, 1, 2]);
    for name in ["00.seg", "01.seg", "02.seg", "03.seg"] {
        assert!(after[name] == before[name], "{name} has changed");
    }

    let (_, recovered) = files.open().unwrap();
    assert_eq!(recovered.last(), EntryId::new(2, 8));
    assert_eq!(recovered.committed, Some(EntryId::new(2, 7)));
}

/// Reads the version field of a file's header. See `src/core/wal/header.rs`.
fn format_version(file: &[u8]) -> u32 {
    u32::from_le_bytes(file[8..12].try_into().unwrap())
}

/// `UPDATE_GOLDENFILES=1` creates the sample of a new format. It never overwrites a sample.
#[test]
fn the_current_format_has_a_sample() {
    let sample = format!("wal-{VERSION}");
    let wal_dir = samples_dir().join(&sample);
    if golden::should_update() && !wal_dir.exists() {
        write_sample(&wal_dir, &options(SEGMENT_BLOCKS), &members());
        fs::write(dump_path(&sample), dump(&sample)).unwrap();
    }

    assert!(wal_dir.exists(), "{sample} is missing. Create it with UPDATE_GOLDENFILES=1");
    assert!(SAMPLES.contains(&sample.as_str()), "add {sample} to SAMPLES");
}
