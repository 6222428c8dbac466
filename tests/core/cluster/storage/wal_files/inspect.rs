//! Tests of `solder wal dump` and `solder wal verify`. `fixture.rs` shows the sample's layout.
//!
//! The sample write-ahead log (WAL) has the files `00.seg` to `04.seg`. Each has two header blocks
//! of 4096 bytes, and then *batches*: records that were synced together. `03.seg` holds only the
//! last batch, and `04.seg` is unused. `cli` runs `solder` in the data directory.
//! `golden::assert_message` compares a text with a section of `inspect.golden`. The running test's
//! name and the given label select the section, so each test has its own expected messages.

use std::{fs, thread};

use solder_base::types::{EntryId, Index};
use test_support::wal::{SEGMENT_HEADERS_BYTES, entry, options, write_and_sync};
use test_support::{assert_contains, golden};

use super::fixture::{IN_FIRST_BATCH, IN_SECOND_BATCH, SEGMENT_BYTES, WalFiles};

#[test]
fn dump_prints_each_record() {
    let files = WalFiles::sample();

    let dump = files.cli().ok("wal dump .");

    // The other lines describe segments and batches.
    let records: Vec<&str> = dump.lines().filter(|line| !line.starts_with('#')).collect();
    // Two votes, nine entries, and seven records of the commit index.
    assert_eq!(records.len(), 18, "{dump}");
    golden::assert_message("first entry", records[1]);
}

#[test]
fn dump_accepts_the_wal_directory_or_the_data_directory() {
    let files = WalFiles::sample();

    assert_eq!(files.cli().ok("wal dump ./wal"), files.cli().ok("wal dump ."));
}

#[test]
fn verify_prints_a_summary() {
    let files = WalFiles::sample();

    golden::assert_message("stdout", &files.cli().ok("wal verify ."));
}

#[test]
fn verify_fails_without_a_wal() {
    let files = WalFiles::empty();
    let cli = files.cli();

    golden::assert_message("missing directory", &cli.fails("wal verify missing"));
    golden::assert_message("empty directory", &cli.fails("wal verify ."));
}

#[test]
fn verify_accepts_a_torn_last_batch_but_no_earlier_damage() {
    let files = WalFiles::sample();

    // Without its header, the last batch may have been torn, so this is only a warning.
    files.corrupt("03.seg", SEGMENT_HEADERS_BYTES);
    files.corrupt("03.seg", SEGMENT_HEADERS_BYTES + 1);
    golden::assert_message("torn last batch", &files.cli().ok("wal verify ."));

    files.corrupt("00.seg", IN_SECOND_BATCH);
    let stderr = files.cli().fails("wal verify .");
    // The second batch starts after three blocks: two headers and the first batch.
    assert_contains(&stderr, "wal/00.seg at offset 12288");
    assert_eq!(stderr.lines().count(), 1, "{stderr}");
}

#[test]
fn verify_does_not_mistake_concurrent_writes_for_damage() {
    const ENTRIES: u64 = 80;
    let mut files = WalFiles::empty();
    // Files of six blocks are small, so the writer often switches to another file.
    files.options = options(6);
    let (mut wal, _) = files.open().unwrap();

    // The writer appends entries of varying sizes, and keeps reusing its files.
    let writer = thread::spawn(move || {
        for index in 1..=ENTRIES {
            // The sizes are scattered below 7000 bytes, so a batch takes one or two blocks. All
            // entries have term 1.
            let bytes = index as usize * 997 % 7000;
            write_and_sync(&mut wal, &[entry(1, index, bytes)]).unwrap();
            // A mark is a record of the commit index. Version 0.1 wrote it without a sync, where
            // the next batch then overwrites it. So `verify` also meets blocks that change.
            wal.write_unsynced_mark(EntryId::new(1, index)).unwrap();
            // Let the WAL reuse the files of all but the last eight entries, and have an unused
            // file ready for its next switch.
            wal.release(Index(index.saturating_sub(8)));
            wal.ensure_spare().unwrap();
        }
    });
    while !writer.is_finished() {
        files.cli().ok("wal verify .");
    }
    writer.join().unwrap();

    assert_eq!(files.cli().json("wal verify .")["last_index"], ENTRIES);
}

#[test]
fn commands_succeed_on_an_undamaged_wal() {
    check_commands_succeed(&WalFiles::sample());
}

/// A file of a valid size with neither a header nor batches counts as unused. The other files then
/// look like a WAL whose oldest entries were already released.
#[test]
fn commands_succeed_if_the_oldest_file_is_garbage() {
    let files = WalFiles::sample();
    fs::write(files.path("00.seg"), [0xa5; SEGMENT_BYTES]).unwrap();

    check_commands_succeed(&files);
}

#[test]
fn commands_report_a_corrupt_batch() {
    let files = WalFiles::sample();
    files.corrupt("01.seg", IN_FIRST_BATCH);

    check_commands_fail(&files);
}

#[test]
fn commands_report_a_missing_file() {
    let files = WalFiles::sample();
    fs::remove_file(files.path("01.seg")).unwrap();

    check_commands_fail(&files);
}

#[test]
fn commands_report_a_truncated_file() {
    let files = WalFiles::sample();
    // This cuts the file inside the block of its first batch, which starts at offset 8192.
    files.truncate("02.seg", 9000);

    check_commands_fail(&files);
}

/// Unlike garbage, an empty file cannot pass as unused. Even an unused file must have a minimum
/// size and consist of whole blocks, so a wrong size is always damage.
#[test]
fn commands_report_an_empty_file() {
    let files = WalFiles::sample();
    files.truncate("00.seg", 0);

    check_commands_fail(&files);
}

#[test]
fn commands_find_no_wal_if_all_files_are_garbage() {
    let files = WalFiles::sample();
    let mut contents = files.contents();
    for byte in contents.values_mut().flatten() {
        *byte ^= 0x5a;
    }
    files.restore(&contents);

    check_commands_fail(&files);
}

const READ_ONLY_COMMANDS: [&str; 2] = ["dump", "verify"];

/// Checks that each command succeeds and changes no file.
fn check_commands_succeed(files: &WalFiles) {
    let before = files.contents();

    for command in READ_ONLY_COMMANDS {
        let output = files.cli().run(["wal", command, "."]);
        assert!(output.is_success() && output.stderr.is_empty(), "{output:?}");
    }

    assert!(files.contents() == before, "a command changed the WAL");
}

/// Checks that each command fails with a one-line error and changes no file. The golden file has
/// the exact error for each calling test and command.
fn check_commands_fail(files: &WalFiles) {
    let before = files.contents();

    for command in READ_ONLY_COMMANDS {
        let output = files.cli().run(["wal", command, "."]);
        assert_eq!(output.code, Some(1), "{output:?}");
        assert_eq!(output.stderr.lines().count(), 1, "{output:?}");
        golden::assert_message(command, &output.stderr);
    }

    assert!(files.contents() == before, "a command changed the WAL");
}
