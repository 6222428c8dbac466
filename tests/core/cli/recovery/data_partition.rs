//! `solder restore`, `solder recover` and `solder join --fresh` when the data directory is a
//! separate partition. These tests need root to mount file systems.
//!
//! Solder *swaps* the files one by one. It works in subdirectories called `replace.*`. At a mount
//! point, the old data stays in `solder.old-*`.
//!
//! A `Service` is a real server under a simulated systemd, whose data directory is `data`.

use std::fs;
use std::os::unix::fs::{MetadataExt as _, chown, symlink};
use std::path::{Path, PathBuf};

use tempfile::TempDir;
use test_support::fault::{CRASH_AT, SmallDisk};
use test_support::files::file_names;
use test_support::{Cli, Service, golden};

use super::bind_mount::BindMount;
use super::{
    discard_data_and_join, restore_backup, save_backup, start_board, start_cluster, value_of,
    wait_for_condition,
};
use crate::cli::inspect::line_containing;

/// The user ID that these tests use for the service's user.
const NOBODY: u32 = 65534;

/// The crash points of a swap before its commit point, and from that point on. A crash point is a
/// named place at which a command aborts if an environment variable names it. A swap moves the old
/// files out, commits with one rename, and moves the new files in. The next start undoes an
/// uncommitted swap, and completes a committed one.
const UNCOMMITTED_STEPS: [&str; 6] = [
    "swap-filled",
    "swap-created",
    "swap-out-member.toml",
    "swap-out-wal",
    "swap-out-services.toml",
    "swap-out-db",
];
const COMMITTED_STEPS: [&str; 6] = [
    "swap-committed",
    "swap-backed-up",
    "swap-in-db",
    "swap-in-services.toml",
    "swap-in-wal",
    "swap-in-member.toml",
];

/// Returns a service in which `key` is "current", and a backup in which `key` is "restored".
fn service_with_backup() -> (Service, String) {
    let service = Service::start();
    let cli = service.cli();
    cli.ok("put key restored");
    // This creates `services.toml`, which a restore must carry over.
    cli.ok("service add web --port 8080 --check off");
    let backup = save_backup(&service, "backup");
    cli.ok("put key current");
    (service, backup)
}

/// Moves the data of a service to `target`, and leaves a symbolic link.
fn move_data(service: &Service, target: &Path) {
    let data = service.path("data");
    service.systemctl("stop");
    Cli::new().program("cp").ok(format!("-aT {} {}", data.display(), target.display()));
    fs::remove_dir_all(&data).unwrap();
    symlink(target, &data).unwrap();

    service.systemctl("restart");
    assert_eq!(value_of(service, "key"), "current");
}

#[test]
#[ignore = "needs root"]
fn restores_and_rolls_back_at_a_mount_point() {
    let (service, backup) = service_with_backup();
    let partition = BindMount::partition(&service.path("data"));

    service.fail_next_start();
    golden::assert_message("failed start", &service.cli().fails(["restore", &backup]));
    assert_eq!(value_of(&service, "key"), "current");
    partition.assert_clean_with_backups(0);

    for backups in 1..=2 {
        restore_backup(&service, &backup);
        assert_eq!(value_of(&service, "key"), "restored");
        partition.assert_clean_with_backups(backups);
    }
}

#[test]
#[ignore = "needs root"]
fn recovers_and_rejoins_at_a_mount_point() {
    let [kitchen, hall] = start_cluster(["kitchen", "hall"]);
    hall.cli().ok("put key first-cluster");
    let partition = BindMount::partition(&hall.path("data"));

    kitchen.systemctl("stop");
    wait_for_condition(&hall, "no-quorum");
    hall.cli().ok("recover --yes");
    assert_eq!(value_of(&hall, "key"), "first-cluster");
    partition.assert_clean_with_backups(1);

    let attic = start_board("attic");
    attic.cli().ok("put key second-cluster");
    discard_data_and_join(&hall, &attic);
    assert_eq!(value_of(&hall, "key"), "second-cluster");
    partition.assert_clean_with_backups(2);
}

/// Runs `solder restore`, and makes it abort at the crash point `step`.
#[track_caller]
fn crash_restore(service: &Service, backup: &str, step: &str) {
    // A core dump would go to the current directory.
    let cli = service.cli().current_dir(service.dir()).env(CRASH_AT, step);
    let output = cli.run(["restore", backup]);
    // A process that a signal has ended has no exit code.
    assert_eq!(output.code, None, "{step} was not reached: {output:?}");
}

/// Crashes a restore at `step` and restarts the service. Returns the value of `key` afterwards.
#[track_caller]
fn value_after_crash(service: &Service, backup: &str, step: &str) -> String {
    service.cli().ok("put key current");
    crash_restore(service, backup, step);

    service.systemctl("restart");
    let value = value_of(service, "key");
    assert!(service.path("data/services.toml").exists(), "{step}");
    value
}

#[test]
#[ignore = "needs root"]
fn a_crash_while_swapping_files_leaves_the_old_or_the_new_data() {
    let (service, backup) = service_with_backup();
    let partition = BindMount::partition(&service.path("data"));

    for step in UNCOMMITTED_STEPS {
        assert_eq!(value_after_crash(&service, &backup, step), "current", "{step}");
    }
    for step in COMMITTED_STEPS {
        assert_eq!(value_after_crash(&service, &backup, step), "restored", "{step}");
    }

    // The user repeats a crashed restore, and that crashes too while it moves the old files back.
    // The `swap-in-*` crash points follow every move into the data directory, of old or new files.
    // So the second restore aborts before its own swap begins, and keeps no copy of the old data.
    service.cli().ok("put key current");
    crash_restore(&service, &backup, "swap-out-db");
    crash_restore(&service, &backup, "swap-in-db");
    restore_backup(&service, &backup);

    assert_eq!(value_of(&service, "key"), "restored");
    // Each committed swap has kept a copy of the old data, and so has the last restore.
    partition.assert_clean_with_backups(COMMITTED_STEPS.len() + 1);
}

#[test]
#[ignore = "needs root"]
fn a_full_partition_keeps_its_data() {
    let disk = SmallDisk::mount(256 << 20);
    let (service, backup) = service_with_backup();
    move_data(&service, disk.path());

    // Leave 32 KiB free. A restore needs space for both the old and the new data.
    disk.fill(32 << 10);
    let stderr = service.cli().fails(["restore", &backup]);
    // The rest of the line has the free space, which depends on the file system.
    let (explanation, _) = line_containing(&stderr, "both").split_once(',').unwrap();
    golden::assert_message("explanation", explanation);
    assert!(!disk.path().join("replace.partial").exists());

    disk.free();
    assert_eq!(value_of(&service, "key"), "current");

    restore_backup(&service, &backup);
    assert_eq!(value_of(&service, "key"), "restored");
    assert!(service.path("data").is_symlink());
}

/// A board may have a read-only root file system, with only its data partition writable.
#[test]
#[ignore = "needs root"]
fn restores_below_a_read_only_parent() {
    let parent = TempDir::new().unwrap();
    let dir = parent.path().join("solder");
    let (service, backup) = service_with_backup();
    move_data(&service, &dir);
    service.write("solder.toml", &format!("data-dir = {dir:?}\n{}", service.read("solder.toml")));

    let partition = BindMount::partition(&dir);
    let _read_only = BindMount::new(parent.path(), "rbind,ro");
    assert!(fs::write(parent.path().join("file"), "").is_err());

    restore_backup(&service, &backup);

    assert_eq!(value_of(&service, "key"), "restored");
    partition.assert_clean_with_backups(1);
}

/// Creates a directory with one file, `file`, that a restore must not touch.
fn create_private_dir(service: &Service) -> PathBuf {
    fs::create_dir(service.path("private")).unwrap();
    service.write("private/file", "private");
    service.path("private")
}

/// The service's user owns the data directory, but root runs the restore. A link must not make
/// root read or change other files.
#[test]
#[ignore = "needs root"]
fn root_does_not_follow_links_in_the_data_directory() {
    let (service, backup) = service_with_backup();
    let data = service.path("data");
    let partition = BindMount::partition(&data);
    service.systemctl("stop");
    chown(&data, Some(NOBODY), Some(NOBODY)).unwrap();

    let private = create_private_dir(&service);
    for name in ["replace.partial", "replace.old", "replace.new"] {
        // These are the names of the swap's working directories.
        symlink(&private, data.join(name)).unwrap();
    }
    for (name, target) in [("services.toml", "file"), ("db/LOCK", "missing")] {
        fs::remove_file(data.join(name)).unwrap();
        symlink(private.join(target), data.join(name)).unwrap();
    }

    // The restore would have to copy `services.toml`, so it fails until that link is removed.
    golden::assert_message("linked file", &service.cli().fails(["restore", &backup]));
    fs::remove_file(data.join("services.toml")).unwrap();
    restore_backup(&service, &backup);

    assert_eq!(fs::metadata(data.join("db")).unwrap().uid(), NOBODY);
    partition.assert_clean_with_backups(1);
    assert_eq!(file_names(&private), ["file"]);
    assert_eq!(fs::metadata(private.join("file")).unwrap().uid(), 0);
}

#[test]
#[ignore = "needs root"]
fn root_restores_its_private_backup_on_another_users_partition() {
    use crate::cli::links::{OWNER, give_to_another_user};

    let (service, backup) = service_with_backup();
    let data = service.path("data");
    let partition = BindMount::partition(&data);
    service.systemctl("stop");
    give_to_another_user(&data);

    restore_backup(&service, &backup);

    assert_eq!(fs::metadata(data.join("db/data.mdb")).unwrap().uid(), OWNER);
    partition.assert_clean_with_backups(1);
}

/// An older version's interrupted `snapshot restore` leaves a marker that lists files.
#[test]
fn snapshot_restore_does_not_delete_files_outside_the_data_directory() {
    let (service, backup) = service_with_backup();
    let private = create_private_dir(&service);
    fs::create_dir_all(service.path("other/restore.partial")).unwrap();
    service.write("other/restore.partial/RESTORING", "../private/file\n");

    let data_dir = service.path("other");
    service.cli().ok(format!("snapshot restore {backup} --data-dir {}", data_dir.display()));

    assert_eq!(file_names(&private), ["file"]);
}
