//! `restore`, `recover`, `join --fresh` and purge on a data directory that cannot be renamed.

use std::fs;
use std::os::unix::fs::{MetadataExt as _, chown, symlink};
use std::path::{Path, PathBuf};
use std::process::Command;

use tempfile::TempDir;
use test_support::fault::SmallDisk;
use test_support::skip;

use super::recover::{board, cluster, invite, recover, wait_for};
use super::systemd::Service;

/// Stands for the service's user.
const NOBODY: u32 = 65534;

/// A directory that is bind-mounted onto itself. It keeps its parent's device number.
struct BindMount(PathBuf);

impl BindMount {
    fn new(dir: &Path, options: &str) -> Option<BindMount> {
        skip::require_root("to mount a file system").then_some(())?;
        if !Command::new("mount").args(["-o", options]).args([dir, dir]).status().unwrap().success()
        {
            skip::unsupported("the kernel does not allow bind mounts");
            return None;
        }
        Some(BindMount(dir.to_owned()))
    }

    /// Makes `dir` a mount point with files that are not Solder's.
    fn partition(dir: &Path) -> Option<BindMount> {
        fs::create_dir_all(dir.join("lost+found/#12")).unwrap();
        fs::write(dir.join("notes.txt"), "mine").unwrap();
        BindMount::new(dir, "bind")
    }

    #[track_caller]
    fn assert_tidy(&self, backups: usize) {
        let names = names(&self.0);
        let count = |prefix| names.iter().filter(|name| name.starts_with(prefix)).count();
        assert_eq!((count("solder.old-"), count("replace.")), (backups, 0), "{names:?}");
        assert!(
            self.0.join("lost+found/#12").exists() && self.0.join("notes.txt").exists(),
            "{names:?}"
        );
    }
}

impl Drop for BindMount {
    fn drop(&mut self) {
        let _ = Command::new("umount").arg("-l").arg(&self.0).status();
    }
}

fn names(dir: &Path) -> Vec<String> {
    let entries = fs::read_dir(dir).unwrap();
    let mut names: Vec<_> =
        entries.map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect();
    names.sort();
    names
}

/// Returns a service whose key is "current", and a backup in which the key is "restored".
fn service_with_backup() -> (Service, String) {
    let service = Service::start();
    let backup = service.path("backup").display().to_string();
    service.ok(&["put", "key", "restored"]);
    service.ok(&["service", "add", "web", "--port", "8080", "--check", "off"]);
    service.ok(&["snapshot", "save", &backup]);
    service.ok(&["put", "key", "current"]);
    (service, backup)
}

fn value(service: &Service) -> String {
    service.ok(&["get", "key", "--print-value-only"]).trim().to_owned()
}

/// Moves the data of a service to `target`, and leaves a symbolic link.
fn move_data(service: &Service, target: &Path) {
    service.systemctl("stop");
    assert!(
        Command::new("cp")
            .arg("-aT")
            .arg(service.path("data"))
            .arg(target)
            .status()
            .unwrap()
            .success()
    );
    fs::remove_dir_all(service.path("data")).unwrap();
    symlink(target, service.path("data")).unwrap();
    service.systemctl("restart");
    assert_eq!(value(service), "current");
}

#[test]
fn restores_and_rolls_back_at_a_mount_point() {
    let (service, backup) = service_with_backup();
    let Some(mount) = BindMount::partition(&service.path("data")) else { return };

    fs::write(service.path("broken"), "").unwrap();
    let (_, _, stderr) = service.run(&["restore", &backup]);
    assert!(
        stderr.contains("it is broken\nNothing was restored. The data is unchanged"),
        "{stderr}"
    );
    assert_eq!(value(&service), "current");
    mount.assert_tidy(0);

    for backups in 1..=2 {
        service.ok(&["restore", &backup]);
        assert_eq!(value(&service), "restored");
        mount.assert_tidy(backups);
    }
}

#[test]
fn recovers_and_rejoins_at_a_mount_point() {
    let [kitchen, hall] = cluster(["kitchen", "hall"]);
    hall.ok(&["put", "key", "first cluster"]);
    let Some(mount) = BindMount::partition(&hall.path("data")) else { return };

    kitchen.systemctl("stop");
    wait_for(&hall, "no-quorum");
    recover(&hall);
    assert_eq!(value(&hall), "first cluster");
    mount.assert_tidy(1);

    let attic = board("attic", "");
    attic.ok(&["put", "key", "second cluster"]);
    hall.ok(&["join", "--fresh", &invite(&attic)]);
    assert_eq!(value(&hall), "second cluster");
    mount.assert_tidy(2);
}

#[test]
fn a_crash_at_any_step_leaves_the_old_or_the_new_data() {
    let (service, backup) = service_with_backup();
    let crash_at = |step: &str, expected: &str| {
        service.ok(&["put", "key", "current"]);
        service.crash_at(step, &["restore", &backup]);
        service.systemctl("restart");
        assert_eq!(value(&service), expected, "{step}");
        assert!(service.path("data/services.toml").exists(), "{step}");
    };
    crash_at("exchange-filled", "current");
    crash_at("exchange-done", "restored");

    let Some(mount) = BindMount::partition(&service.path("data")) else { return };
    for step in ["filled", "created", "out-member.toml", "out-wal", "out-services.toml", "out-db"] {
        crash_at(&format!("swap-{step}"), "current");
    }
    let committed =
        ["committed", "backed-up", "in-db", "in-services.toml", "in-wal", "in-member.toml"];
    for step in committed {
        crash_at(&format!("swap-{step}"), "restored");
    }

    // Moving the files back is interrupted too, and the operator repeats the command.
    service.ok(&["put", "key", "current"]);
    service.crash_at("swap-out-db", &["restore", &backup]);
    service.crash_at("swap-in-db", &["restore", &backup]);
    service.ok(&["restore", &backup]);
    assert_eq!(value(&service), "restored");
    mount.assert_tidy(committed.len() + 1);
}

#[test]
fn a_full_partition_keeps_its_data() {
    let Some(disk) = SmallDisk::mount(256 << 20) else { return };
    let (service, backup) = service_with_backup();
    move_data(&service, disk.path());

    disk.fill(32 << 10);
    let (status, _, stderr) = service.run(&["restore", &backup]);
    assert!(status == 1 && stderr.contains("must hold both the old and the new data"), "{stderr}");
    assert!(!disk.path().join("replace.partial").exists());
    disk.free();
    assert_eq!(value(&service), "current");

    service.ok(&["restore", &backup]);
    assert_eq!(value(&service), "restored");
    assert!(service.path("data").is_symlink());
}

#[test]
fn restores_in_a_read_only_parent() {
    let parent = TempDir::new().unwrap();
    let dir = parent.path().join("solder");
    let (service, backup) = service_with_backup();
    move_data(&service, &dir);
    let Some(mount) = BindMount::partition(&dir) else { return };
    let Some(_read_only) = BindMount::new(parent.path(), "rbind,ro") else { return };
    assert!(fs::write(parent.path().join("file"), "").is_err());
    let config = fs::read_to_string(service.path("solder.toml")).unwrap();
    fs::write(service.path("solder.toml"), format!("data-dir = {dir:?}\n{config}")).unwrap();

    service.ok(&["restore", &backup]);
    assert_eq!(value(&service), "restored");
    mount.assert_tidy(1);
}

#[test]
fn root_does_not_follow_links_in_the_data_directory() {
    let (service, backup) = service_with_backup();
    let data = service.path("data");
    let Some(mount) = BindMount::partition(&data) else { return };
    service.systemctl("stop");
    chown(&data, Some(NOBODY), Some(NOBODY)).unwrap();

    let private = service.path("private");
    fs::create_dir(&private).unwrap();
    fs::write(private.join("file"), "for root").unwrap();
    for name in ["replace.partial", "replace.old", "replace.new"] {
        symlink(&private, data.join(name)).unwrap();
    }
    for (name, target) in [("services.toml", "file"), ("db/LOCK", "missing")] {
        fs::remove_file(data.join(name)).unwrap();
        symlink(private.join(target), data.join(name)).unwrap();
    }

    let (status, _, stderr) = service.run(&["restore", &backup]);
    assert!(status == 1 && stderr.contains("another user's file"), "{stderr}");
    fs::remove_file(data.join("services.toml")).unwrap();
    service.ok(&["restore", &backup]);
    assert_eq!(fs::metadata(data.join("db")).unwrap().uid(), NOBODY);
    mount.assert_tidy(1);

    // The marker of an interrupted `snapshot restore` lists the files to delete.
    let other = service.path("other");
    fs::create_dir_all(other.join("restore.partial")).unwrap();
    fs::write(other.join("restore.partial/RESTORING"), "../private/file\n").unwrap();
    service.ok(&["snapshot", "restore", &backup, "--data-dir", other.to_str().unwrap()]);

    assert_eq!(names(&private), ["file"]);
    assert_eq!(fs::metadata(private.join("file")).unwrap().uid(), 0);
}

/// Runs the package's function `purge_data` on `dir`.
fn purge(dir: &Path) {
    let postrm = include_str!("../../packaging/debian/postrm");
    let (_, rest) = postrm.split_once("purge_data() {\n").unwrap();
    let (body, _) = rest.split_once("\n}\n").unwrap();
    assert!(Command::new("sh").args(["-ec", body, "postrm"]).arg(dir).status().unwrap().success());
}

#[test]
fn purges_a_directory_a_link_and_a_mount_point() {
    let parent = TempDir::new().unwrap();
    let dir = parent.path().join("solder");
    let create = |paths: &[&str]| {
        for path in paths {
            fs::create_dir_all(parent.path().join(path)).unwrap();
        }
    };

    create(&["solder/db", "solder.old-2026-12-24/db"]);
    purge(&dir);
    assert!(names(parent.path()).is_empty());

    create(&["usb/db", "usb/tls", "usb/photos", "usb.old-2026-12-24/db"]);
    symlink("usb", &dir).unwrap();
    purge(&dir);
    assert_eq!(names(parent.path()), ["usb"]);
    assert_eq!(names(&parent.path().join("usb")), ["photos"]);

    create(&["solder/db", "solder/solder.old-2026-12-24/db"]);
    let Some(_mount) = BindMount::partition(&dir) else { return };
    purge(&dir);
    assert_eq!(names(&dir), ["lost+found"]);
}
