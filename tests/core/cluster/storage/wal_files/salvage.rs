//! Tests of `solder wal salvage --give-up`, which repairs a damaged WAL by discarding everything
//! from the damage on. `fixture.rs` shows the layout of the sample WAL.
//!
//! The sample write-ahead log (WAL) belongs to a sole voter. It has entries 1 to 6 of term 1, and
//! then term 2 replaces entries 5 and 6 and adds entry 7. A *batch* is a group of records that were
//! synced together. `01.seg` has one batch each for entries 3 to 5, and `03.seg` has entry 7. `cli`
//! runs `solder` in the data directory. `golden::assert_message` compares a text with the section
//! of that name in the `.golden` file next to this one.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{MetadataExt as _, lchown, symlink};
use std::process::{Output, Stdio};

use rustix::fs::{FlockOperation, flock};
use solder_base::types::{
    Entry, EntryId, Membership, MembershipChange, NodeId, Payload, ProposalId,
};
use solder_wal::Record;
use tempfile::TempDir;
use test_support::wal::{MEMBER, members, options, write_and_sync};
use test_support::{assert_contains, golden, require};

use super::fixture::{IN_FIRST_BATCH, IN_SECOND_BATCH, WalFiles, write_sample};

const SALVAGE: &str = "wal salvage --give-up .";

/// Returns the sample WAL with a corrupt entry 4.
fn damaged_sample() -> WalFiles {
    let files = WalFiles::sample();
    files.corrupt("01.seg", IN_SECOND_BATCH);
    files
}

fn first_term_entries(last_index: u64) -> Vec<EntryId> {
    (1..=last_index).map(|index| EntryId::new(1, index)).collect()
}

#[test]
fn only_shows_the_loss_without_give_up() {
    let files = damaged_sample();
    let before = files.contents();

    let output = files.cli().run("wal salvage .");

    assert_eq!(output.code, Some(1));
    assert_contains(&output.stdout, r#"put "key/7" = "last""#);
    golden::assert_message("stderr", &output.stderr);
    assert!(files.contents() == before, "the WAL has changed");
}

#[test]
fn discards_the_damaged_part_and_keeps_backups() {
    let files = damaged_sample();
    let damaged_file = fs::read(files.path("01.seg")).unwrap();

    files.cli().ok(SALVAGE);

    // Entry 4 is corrupt, so only entries 1 to 3 remain. The intact later entries are lost too.
    assert_eq!(files.recover().entry_ids(), first_term_entries(3));
    assert_eq!(fs::read(files.path("01.seg.before-salvage-1")).unwrap(), damaged_file);
    assert!(files.path("03.seg.before-salvage-1").exists());
    assert_eq!(files.cli().json("wal salvage .")["event"], "undamaged");
}

#[test]
#[ignore = "needs root"]
fn root_does_not_save_the_backup_through_a_link() {
    const OWNER: u32 = 1234;
    require::root("to change the owner of files");
    let files = damaged_sample();
    let segments = files.names().into_iter().map(|name| files.path(&name));
    for path in segments.chain([files.wal_dir(), files.data_dir().to_owned()]) {
        lchown(path, Some(OWNER), Some(OWNER)).unwrap();
    }
    let private = TempDir::new().unwrap();
    let target = private.path().join("file");
    symlink(&target, files.path("01.seg.before-salvage-1")).unwrap();

    files.cli().ok(SALVAGE);

    assert!(!target.exists());
    assert!(files.path("01.seg.before-salvage-2").exists());
    fs::remove_file(files.path("01.seg.before-salvage-1")).unwrap();
    for name in files.names() {
        assert_eq!(fs::metadata(files.path(&name)).unwrap().uid(), OWNER, "{name}");
    }
}

#[test]
fn discards_nothing_if_the_damage_is_covered() {
    let files = WalFiles::sample();
    // This batch holds only a vote, which later batches repeat.
    files.corrupt("00.seg", IN_FIRST_BATCH);
    let before = files.contents();

    assert_eq!(files.cli().json(SALVAGE)["event"], "covered");
    assert!(files.contents() == before, "the WAL has changed");
}

#[test]
fn repairs_a_truncated_file() {
    let files = WalFiles::sample();
    // This cuts the batch that starts term 2.
    let length = IN_SECOND_BATCH + 55;
    files.truncate("02.seg", length);
    assert_contains(&files.cli().fails("wal verify ."), &format!("{length} bytes"));

    files.cli().ok(SALVAGE);

    // Without term 2, the original entries 5 and 6 are back.
    assert_eq!(files.recover().entry_ids(), first_term_entries(6));
}

#[test]
fn rejects_a_data_directory_that_is_in_use() {
    let files = damaged_sample();
    // A running server holds this lock.
    let lock = File::create(files.data_dir().join("LOCK")).unwrap();
    flock(&lock, FlockOperation::LockExclusive).unwrap();

    assert_eq!(files.cli().error_code(SALVAGE), "rejected");

    // Closing the file is not enough, because a process that another test is starting may have a
    // copy of the descriptor.
    flock(&lock, FlockOperation::Unlock).unwrap();
    files.cli().ok(SALVAGE);
}

/// A voter that forgets entries would break the promises that it made to the other voters.
#[test]
fn rejects_the_wal_of_one_of_several_voters() {
    let files = WalFiles::empty();
    let voters = Membership::from_voters([NodeId(1), NodeId(2), NodeId(3)]);
    write_sample(&files.wal_dir(), &files.options, &voters);
    files.corrupt("00.seg", IN_SECOND_BATCH);

    assert_salvage_fails(&files, "stderr");
}

#[test]
fn counts_a_voter_that_was_added_after_the_damage() {
    let mut files = WalFiles::empty();
    // Each segment (one WAL file) has eight blocks here, instead of the usual five.
    files.options = options(8);
    write_sample(&files.wal_dir(), &files.options, &members());

    // Only this entry mentions the second voter. No segment header does.
    let payload = Payload::Membership {
        id: ProposalId { origin: MEMBER, number: 8 },
        change: MembershipChange::AddVoter(NodeId(2)),
        info: "".into(),
    };
    let (mut wal, _) = files.open().unwrap();
    write_and_sync(&mut wal, &[Record::Entry(Entry { id: EntryId::new(2, 8), payload })]).unwrap();
    files.corrupt("00.seg", IN_SECOND_BATCH);

    assert_salvage_fails(&files, "stderr");
}

#[test]
fn fails_if_there_is_nothing_to_keep() {
    let files = WalFiles::empty();
    assert_salvage_fails(&files, "no files");

    // The command also accepts a directory that holds the WAL files directly.
    fs::write(files.data_dir().join("00.seg"), "").unwrap();
    golden::assert_message("one empty file", &files.cli().fails("wal salvage ."));
}

#[track_caller]
fn assert_salvage_fails(files: &WalFiles, label: &str) {
    let output = files.cli().run(SALVAGE);
    assert_eq!(output.code, Some(1), "{output:?}");
    golden::assert_message(label, &output.stderr);
}

/// The output is the user's only record of what was lost.
#[test]
fn discards_nothing_if_the_output_cannot_be_written() {
    let files = WalFiles::sample();
    files.corrupt("01.seg", IN_FIRST_BATCH);
    let before = files.contents();

    // As is usual for Unix tools, a closed pipe causes no message.
    let (reader, writer) = io::pipe().unwrap();
    drop(reader);
    let output = run_with_stdout(&files, SALVAGE, writer.into());
    assert_eq!(output.status.code(), Some(1));
    assert_eq!(String::from_utf8_lossy(&output.stderr), "");

    for command in ["wal dump .", SALVAGE] {
        let full_device = File::options().write(true).open("/dev/full").unwrap();
        let output = run_with_stdout(&files, command, full_device.into());
        assert_eq!(output.status.code(), Some(1), "{command}");
        golden::assert_message(command, &String::from_utf8_lossy(&output.stderr));
    }

    assert!(files.contents() == before, "the WAL has changed");
}

fn run_with_stdout(files: &WalFiles, args: &str, stdout: Stdio) -> Output {
    files.cli().command(args).stdout(stdout).output().unwrap()
}
