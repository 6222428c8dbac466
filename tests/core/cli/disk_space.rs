//! `solder defrag` and `solder snapshot`, and how they and the server handle a full or read-only
//! disk. Tests that mount a [`SmallDisk`] need root.
//!
//! A `SmallDisk` is a temporary file system. `fill(n)` writes the file `ballast` until only `n`
//! bytes are free, and `free` deletes that file. An *offline* command works directly on the data
//! directory of a stopped server, and an *online* command sends a request to a running server.

use std::fs;
use std::path::Path;

use tempfile::TempDir;
use test_support::fault::SmallDisk;
use test_support::files::file_names;
use test_support::{Server, assert_contains, golden};

use super::inspect::current_revision;

const MIB: u64 = 1 << 20;

/// Starts a server whose data is on `disk`. Its WAL segments are small enough to fit.
fn start_on(disk: &SmallDisk) -> Server {
    Server::in_dir(disk.path()).args("--wal-segment-bytes=2MiB").started()
}

/// Writes `count` keys, named `k00`, `k01` and so on.
fn write_keys(server: &Server, count: usize, value_bytes: usize) {
    let mut client = server.client();
    for index in 0..count {
        client.put(format!("k{index:02}").as_bytes(), &vec![b'v'; value_bytes]).unwrap();
    }
}

/// Writes the keys `k00` to `k39`.
fn write_4_mb(server: &Server) {
    write_keys(server, 40, 100_000);
}

fn database_bytes(server: &Server) -> u64 {
    fs::metadata(server.data_dir().join("db/data.mdb")).unwrap().len()
}

fn offline_defrag_command(data_dir: &Path) -> String {
    format!("defrag --data-dir {}", data_dir.display())
}

fn offline_save_command(file: &Path, data_dir: &Path) -> String {
    format!("snapshot save {} --data-dir {}", file.display(), data_dir.display())
}

fn restore_command(file: &Path, data_dir: &Path) -> String {
    format!("snapshot restore {} --data-dir {}", file.display(), data_dir.display())
}

/// Replaces `dir` with `DIR`, and each number after a space with `N`. Sizes and process IDs vary
/// between runs.
fn without_numbers(message: &str, dir: &Path) -> String {
    let mut words = Vec::new();
    for word in message.replace(dir.to_str().unwrap(), "DIR").split(' ') {
        let rest = word.trim_start_matches(|symbol: char| symbol.is_ascii_digit());
        words.push(if rest == word { word.to_owned() } else { format!("N{rest}") });
    }
    words.join(" ")
}

#[test]
#[ignore = "slow"]
fn offline_defrag_shrinks_the_database_of_a_stopped_server() {
    let mut server = Server::new().started();
    let cli = server.cli();
    let data_dir = server.data_dir();
    write_4_mb(&server);
    cli.ok("put kept 1");
    // Delete the 4 MB and their history. The database file keeps its size until it is defragmented.
    cli.ok("del k00 k40");
    cli.ok(format!("compaction --physical {}", current_revision(&cli)));

    let stderr = cli.fails(offline_defrag_command(&data_dir));
    golden::assert_message("server is running", &without_numbers(&stderr, &data_dir));

    server.terminate();
    assert!(database_bytes(&server) > 3 * MIB);
    let stdout = cli.ok(offline_defrag_command(&data_dir));

    // Scripts for etcdutl expect this prefix.
    let prefix = format!("Finished defragmenting etcd data[{}]: ", data_dir.display());
    assert!(stdout.starts_with(&prefix), "{stdout}");
    assert!(database_bytes(&server) < MIB);
    assert_eq!(file_names(&data_dir.join("db")), ["LOCK", "data.mdb"]);

    server.start();
    assert_eq!(cli.ok("get '' --prefix"), "kept\n1\n");
}

#[test]
fn offline_defrag_does_not_create_a_missing_store() {
    let cli = Server::new().cli();
    let empty = TempDir::new().unwrap();
    let missing = empty.path().join("missing");

    golden::assert_message("missing directory", &cli.fails(offline_defrag_command(&missing)));
    golden::assert_message("empty directory", &cli.fails(offline_defrag_command(empty.path())));

    assert!(file_names(empty.path()).is_empty());
}

#[test]
#[ignore = "needs root"]
fn snapshot_save_removes_its_file_when_the_disk_fills_up() {
    let disk = SmallDisk::mount(2 * MIB);
    let mut server = Server::new().started();
    let cli = server.cli();
    write_4_mb(&server);
    let file = disk.path().join("snapshot");

    let stderr = cli.fails(format!("snapshot save {}", file.display()));
    golden::assert_message("online", &without_numbers(&stderr, disk.path()));
    assert!(file_names(disk.path()).is_empty());
    assert_eq!(cli.ok("get k00 --keys-only"), "k00\n\n", "the server keeps running");

    server.terminate();
    let stderr = cli.fails(offline_save_command(&file, &server.data_dir()));
    golden::assert_message("offline", &without_numbers(&stderr, disk.path()));
    assert!(file_names(disk.path()).is_empty());
}

#[test]
#[ignore = "needs root"]
fn snapshot_restore_removes_its_directory_when_the_disk_fills_up() {
    let disk = SmallDisk::mount(12 * MIB);
    let server = Server::new().started();
    let cli = server.cli();
    write_4_mb(&server);
    let file = server.path("snapshot");
    cli.ok(format!("snapshot save {}", file.display()));

    // The disk fills up early in the restore, or late.
    for spare_bytes in [2 * MIB, 7 * MIB] {
        disk.fill(spare_bytes);

        let stderr = cli.fails(restore_command(&file, &disk.path().join("data")));

        // The error comes from the database or from the WAL, whichever fills the disk.
        let is_disk_full = stderr.contains("out of space") || stderr.contains("No space left");
        assert!(is_disk_full, "{stderr}");
        assert_contains(&stderr, disk.path().to_str().unwrap());
        assert_eq!(file_names(disk.path()), ["ballast"], "only the file of `fill` is left");
        disk.free();
    }

    let larger_disk = SmallDisk::mount(40 * MIB);
    cli.ok(restore_command(&file, &larger_disk.path().join("data")));
}

#[test]
#[ignore = "needs root"]
fn defrag_on_a_full_disk_fails_and_changes_nothing() {
    let disk = SmallDisk::mount(64 * MIB);
    let mut server = start_on(&disk);
    let cli = server.cli();
    let data_dir = server.data_dir();
    let temporary_copy = data_dir.join("db/data.mdb.copy");
    write_4_mb(&server);
    // A restart flushes the pending changes to the database.
    server.terminate();
    server.start();
    // A defrag writes a copy of the database, and the 4 MB do not fit into 1 MiB.
    disk.fill(MIB);

    let online = cli.run("defrag");
    assert_eq!(online.code, Some(1), "{online:?}");
    golden::assert_message("online", &without_numbers(&online.stderr, &data_dir));
    assert!(!temporary_copy.exists());
    assert_eq!(cli.ok("get k39 --keys-only"), "k39\n\n", "reads still work");

    server.terminate();
    let stderr = cli.fails(offline_defrag_command(&data_dir));
    golden::assert_message("offline", &without_numbers(&stderr, &data_dir));
    assert!(!temporary_copy.exists());

    // With free space, both kinds of defrag succeed.
    disk.free();
    cli.ok(offline_defrag_command(&data_dir));
    server.start();
    golden::assert_message("success", &cli.ok("defrag"));
    assert_eq!(server.client().get_prefix(b"k").unwrap().count, 40);
}

/// On btrfs, even overwriting part of a file needs free space, because the file system writes a
/// copy. Solder disables copy-on-write for its WAL and database directories, so it can still record
/// a delete in space that its files already have.
#[test]
#[ignore = "needs root and mkfs.btrfs"]
fn reads_deletes_and_restarts_work_on_a_full_copy_on_write_disk() {
    let disk = SmallDisk::mount_btrfs();
    let mut server = start_on(&disk);
    let cli = server.cli();
    write_keys(&server, 20, 50_000);

    // The second round repeats the checks on a server that has started with a full disk.
    for key in ["k00", "k01"] {
        disk.fill(0);
        let probe = fs::write(disk.path().join(format!("probe-{key}")), vec![1; 4 * MIB as usize]);
        assert!(probe.is_err(), "the disk is not full");

        assert_eq!(cli.ok("get k --prefix --keys-only --limit=1").trim(), key);
        assert_eq!(cli.ok(["del", key]), "1\n");

        server.kill();
        server.start();
        assert_eq!(cli.ok(["get", key]), "", "the delete is durable");
    }
    assert_eq!(cli.ok("del k --prefix"), "18\n");

    disk.free();
    cli.retry("put after 1");
}

/// A user rescues the data of a broken board by mounting its SD card read-only.
#[test]
#[ignore = "needs root"]
fn a_snapshot_can_be_saved_from_a_read_only_disk() {
    let disk = SmallDisk::mount(64 * MIB);
    let mut server = start_on(&disk);
    let cli = server.cli();
    cli.ok("put key value");
    server.kill();
    disk.make_read_only();

    let scratch = TempDir::new().unwrap();
    let file = scratch.path().join("snapshot");
    cli.ok(offline_save_command(&file, &server.data_dir()));

    // The target looks like the root of a newly formatted disk.
    let target = scratch.path().join("data");
    fs::create_dir_all(target.join("lost+found")).unwrap();
    cli.ok(restore_command(&file, &target));
    assert_eq!(file_names(&target), ["db", "lost+found", "member.toml", "wal"]);
}
