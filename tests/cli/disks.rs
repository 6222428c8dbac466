//! Commands that write files, with and without enough disk space.

use std::fs;
use std::path::{Path, PathBuf};

use test_support::fault::SmallDisk;
use test_support::server::Server;
use test_support::wait::until;

use super::board::Board;

const MIB: u64 = 1 << 20;

/// Writes about 4 MiB of values.
fn fill(board: &Board) {
    let value = "v".repeat(100_000);
    for n in 0..40 {
        board.ok(&["put", &format!("k{n:02}"), &value]);
    }
}

fn text(path: &Path) -> &str {
    path.to_str().expect("text")
}

fn names(dir: &Path) -> Vec<String> {
    let files = fs::read_dir(dir).expect("it can be listed");
    let mut names: Vec<String> = files
        .map(|file| file.expect("a file").file_name().to_string_lossy().into_owned())
        .collect();
    names.sort();
    names
}

fn file_bytes(server: &Server) -> u64 {
    fs::metadata(server.data_dir().join("db/data.mdb")).expect("it is there").len()
}

#[test]
fn a_data_directory_is_defragmented_without_a_server() {
    let mut board = Board::new();
    fill(&board);
    board.ok(&["put", "stays", "1"]);
    board.ok(&["del", "k", "--prefix"]);
    board.ok(&["compaction", "--physical", &board.revision().to_string()]);
    let dir = board.0.data_dir();
    let refused = board.refused(&["defrag", "--data-dir", text(&dir)]);
    assert!(refused.contains("is in use by process"), "{refused}");
    board.0.terminate();
    let before = file_bytes(&board.0);
    let done = board.ok(&["defrag", "--data-dir", text(&dir)]);
    assert!(
        done.starts_with(&format!("Finished defragmenting etcd data[{}]: ", dir.display())),
        "{done}"
    );
    let after = file_bytes(&board.0);
    assert!(before > 3 * MIB && after < MIB, "{before} -> {after}");
    assert_eq!(names(&dir.join("db")), ["LOCK", "data.mdb"]);
    board.0.start();
    assert_eq!(board.ok(&["get", "", "--prefix"]), "stays\n1\n");
}

#[test]
fn a_directory_without_data_is_not_touched() {
    let board = Board::new();
    let home = tempfile::tempdir().expect("a directory");
    let nowhere = home.path().join("nowhere");
    for dir in [&nowhere, home.path()] {
        let refused = board.refused(&["defrag", "--data-dir", text(dir)]);
        assert!(refused.contains("no store found"), "{refused}");
    }
    assert_eq!(names(home.path()), Vec::<String>::new());
}

/// The disk fills up while the snapshot is written.
#[test]
fn an_incomplete_snapshot_is_removed() {
    let Some(disk) = SmallDisk::mount(2 * MIB) else { return };
    let mut board = Board::new();
    fill(&board);
    let file = disk.path().join("snapshot");
    let refused = board.refused(&["snapshot", "save", text(&file)]);
    assert!(refused.contains("snapshot.part: no space left on device"), "{refused}");
    assert_eq!(names(disk.path()), Vec::<String>::new());
    assert_eq!(board.ok(&["get", "k00", "--keys-only"]), "k00\n\n", "the server goes on");
    let dir = board.0.data_dir();
    board.0.terminate();
    let offline = ["snapshot", "save", text(&file), "--data-dir", text(&dir)];
    let refused = board.refused(&offline);
    assert!(
        refused.contains("snapshot.partial cannot be written: No space left on device"),
        "{refused}"
    );
    assert_eq!(names(disk.path()), Vec::<String>::new());
}

#[test]
fn a_snapshot_that_does_not_fit_makes_no_directory() {
    let Some(disk) = SmallDisk::mount(12 * MIB) else { return };
    let board = Board::new();
    fill(&board);
    let scratch = tempfile::tempdir().expect("a directory");
    let file = scratch.path().join("snapshot");
    board.ok(&["snapshot", "save", text(&file)]);
    let dir = disk.path().join("data");
    let restore = ["snapshot", "restore", text(&file), "--data-dir", text(&dir)];
    // The disk fills up early, or later on.
    for spare_bytes in [2 * MIB, 7 * MIB] {
        disk.fill(spare_bytes);
        let refused = board.refused(&restore);
        assert!(
            refused.to_lowercase().contains("no space left") || refused.contains("out of space"),
            "{refused}"
        );
        assert!(refused.contains(text(disk.path())), "which disk it is: {refused}");
        assert_eq!(names(disk.path()), ["ballast"]);
        disk.free();
    }
    let Some(larger) = SmallDisk::mount(40 * MIB) else { return };
    let dir = larger.path().join("data");
    board.ok(&["snapshot", "restore", text(&file), "--data-dir", text(&dir)]);
}

#[test]
fn defragmenting_a_full_disk_is_refused_and_changes_nothing() {
    let Some(disk) = SmallDisk::mount(64 * MIB) else { return };
    let mut board = Board(Server::in_dir(disk.path()).args(["--wal-segment-bytes=2MiB"]));
    board.0.start();
    fill(&board);
    // A restart writes the pending changes to the database.
    board.0.terminate();
    board.0.start();
    disk.fill(MIB);
    let (status, _, errors) = board.run(&["defrag"]);
    assert!(status == 1 && errors.contains("Free some space"), "{errors}");
    let copy: PathBuf = board.0.data_dir().join("db/data.mdb.copy");
    assert!(!copy.exists());
    assert_eq!(board.ok(&["get", "k39", "--keys-only"]), "k39\n\n", "reads go on");
    board.0.terminate();
    let dir = board.0.data_dir();
    let refused = board.refused(&["defrag", "--data-dir", text(&dir)]);
    assert!(refused.contains("Free some space") && !copy.exists(), "{refused}");
    disk.free();
    board.ok(&["defrag", "--data-dir", text(&dir)]);
    board.0.start();
    assert_eq!(
        board.ok(&["defrag"]),
        format!("Finished defragmenting etcd member[{}]\n", board.0.address())
    );
    assert_eq!(board.ok(&["get", "k", "--prefix", "--keys-only"]).matches('k').count(), 40);
}

/// On a disk where even changing a file needs space, a full disk must not stop the board: reads,
/// deletes and restarts still work.
#[test]
fn a_full_disk_that_copies_on_write_stops_nothing() {
    let Some(disk) = SmallDisk::mount_btrfs() else { return };
    let mut board = Board(Server::in_dir(disk.path()).args(["--wal-segment-bytes=2MiB"]));
    board.0.start();
    let value = "v".repeat(50_000);
    (0..20).for_each(|n| drop(board.ok(&["put", &format!("k{n:02}"), &value])));
    for round in 0..2 {
        disk.fill(0);
        let probe = disk.path().join(format!("probe{round}"));
        assert!(fs::write(probe, vec![1; 4 * MIB as usize]).is_err(), "the disk is not full");
        let first = board.ok(&["get", "k", "--prefix", "--keys-only", "--limit=1"]);
        assert!(first.starts_with('k'), "{first}");
        assert_eq!(board.ok(&["del", first.trim()]), "1\n");
        // A power cut.
        board.0.kill();
        board.0.start();
        assert_eq!(board.ok(&["get", first.trim()]), "", "what was deleted stays so");
    }
    assert_eq!(board.ok(&["del", "k", "--prefix"]), "18\n");
    disk.free();
    let is_writable = || board.run(&["put", "after", "1"]).0 == 0;
    until("writes resume", is_writable);
}

/// A card from another board, in a card reader, mounted read-only.
#[test]
fn a_snapshot_is_saved_from_a_disk_that_is_read_only() {
    let Some(disk) = SmallDisk::mount(64 * MIB) else { return };
    let mut board = Board(Server::in_dir(disk.path()).args(["--wal-segment-bytes=2MiB"]));
    board.0.start();
    board.ok(&["put", "key", "value"]);
    let dir = board.0.data_dir();
    board.0.kill();
    disk.make_read_only();
    let scratch = tempfile::tempdir().expect("a directory");
    let (file, restored) = (scratch.path().join("snapshot"), scratch.path().join("data"));
    board.ok(&["snapshot", "save", text(&file), "--data-dir", text(&dir)]);
    // The target is the root of another disk, as it is after formatting.
    fs::create_dir_all(restored.join("lost+found")).expect("room");
    board.ok(&["snapshot", "restore", text(&file), "--data-dir", text(&restored)]);
    assert_eq!(names(&restored), ["LOCK", "db", "lost+found", "member.toml", "wal"]);
}
