//! `solder status` warns about each directory that must be durable and is not.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};

use test_support::fault::SmallDisk;
use test_support::{Cli, Server, assert_contains};

use super::inspect::status_condition_details;

/// Dropping it unmounts it.
struct Mount(PathBuf);

impl Mount {
    fn new(arguments: &str, path: PathBuf) -> Mount {
        fs::create_dir_all(&path).unwrap();
        Cli::new().program("mount").ok(format!("{arguments} '{}'", path.display()));
        Mount(path)
    }

    /// Mounts an overlay whose layers are on `disk`.
    fn overlay(disk: &SmallDisk, options: &str) -> Mount {
        let layers = ["lowerdir", "upperdir", "workdir"].map(|layer| {
            let path = disk.path().join(layer);
            fs::create_dir(&path).unwrap();
            format!("{layer}={}", path.display())
        });
        let arguments = format!("-t overlay -o {},{options} overlay", layers.join(","));
        Mount::new(&arguments, disk.path().join("merged"))
    }
}

impl Drop for Mount {
    fn drop(&mut self) {
        Cli::new().program("umount").run(format!("--lazy '{}'", self.0.display()));
    }
}

/// Starts a server whose data directory is a link to `data_dir`, and returns its warning.
fn warning_for(data_dir: &Path) -> Option<String> {
    let server = Server::new();
    symlink(data_dir, server.data_dir()).unwrap();
    let server = server.started();

    let details = status_condition_details(&server.cli(), "storage-unsafe")?;
    Some(details.replace(server.data_dir().to_str().unwrap(), "DATA"))
}

fn new_dir(parent: &Path, name: &str) -> PathBuf {
    let dir = parent.join(name);
    fs::create_dir(&dir).unwrap();
    dir
}

#[test]
#[ignore = "needs root"]
fn names_each_folder_that_is_linked_or_mounted_in_memory() {
    let disk = SmallDisk::mount_ext4();
    let memory = SmallDisk::mount(128 << 20);
    let data_dir = new_dir(disk.path(), "data");
    assert_eq!(warning_for(&data_dir), None);

    let mut mounts = Vec::new();
    for name in ["wal", "db", "past", "tls"] {
        let folder = data_dir.join(name);
        let copy = memory.path().join(name);
        fs::create_dir_all(&folder).unwrap();
        Cli::new().program("mv").ok(format!("'{}' '{}'", folder.display(), copy.display()));

        if name == "wal" {
            symlink(copy, folder).unwrap();
        } else {
            mounts.push(Mount::new(&format!("--bind '{}'", copy.display()), folder));
        }
        assert_contains(&warning_for(&data_dir).unwrap(), &format!("DATA/{name} is in memory"));
    }
}

#[test]
#[ignore = "needs root"]
fn warns_about_an_overlay_only_if_it_loses_writes() {
    for (disk, options, problem) in [
        (SmallDisk::mount_ext4(), "rw", None),
        (SmallDisk::mount_ext4(), "volatile", Some("is on an overlay that is mounted `volatile`")),
        (SmallDisk::mount(128 << 20), "rw", Some("is on an overlay that keeps changes in memory")),
    ] {
        let overlay = Mount::overlay(&disk, options);
        let other_disk = SmallDisk::mount_ext4();
        let split_dir = new_dir(other_disk.path(), "data");
        symlink(new_dir(&overlay.0, "wal"), split_dir.join("wal")).unwrap();

        for (data_dir, name) in [(new_dir(&overlay.0, "data"), "DATA"), (split_dir, "DATA/wal")] {
            // At the second start, all folders exist.
            warning_for(&data_dir);
            let warning = warning_for(&data_dir);

            assert_eq!(warning.is_some(), problem.is_some(), "{warning:?}");
            if let Some((warning, problem)) = warning.zip(problem) {
                assert_contains(&warning, &format!("{name} {problem}"));
                assert_eq!(warning.matches("DATA").count(), 1, "{warning}");
            }
        }
    }
}
