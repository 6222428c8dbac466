//! What `apt purge` deletes if the data directory is a plain directory, a symbolic link or a mount
//! point. Directories with `.old-` in their name are copies of old data that a restore has kept.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::Path;

use tempfile::TempDir;
use test_support::files::file_names;
use test_support::{Cli, Cluster, repo_path, wait};

use super::bind_mount::BindMount;

/// Runs the shell function `purge_data` of the Debian package on `parent/solder`, as `apt purge`
/// does.
fn purge(parent: &Path) {
    let postrm = fs::read_to_string(repo_path("packaging/debian/postrm")).unwrap();
    let (_, rest) = postrm.split_once("purge_data() {\n").unwrap();
    let (body, _) = rest.split_once("\n}\n").unwrap();

    let data_dir = parent.join("solder");
    Cli::new().program("sh").ok(["-ec", body, "postrm", data_dir.to_str().unwrap()]);
}

fn temp_dir_with(subdirs: &[&str]) -> TempDir {
    let parent = TempDir::new().unwrap();
    for subdir in subdirs {
        fs::create_dir_all(parent.path().join(subdir)).unwrap();
    }
    parent
}

#[test]
fn purge_deletes_a_plain_directory_and_its_backups() {
    let parent = temp_dir_with(&["solder/db", "solder.old-2026-12-24/db"]);

    purge(parent.path());

    assert!(file_names(parent.path()).is_empty());
}

#[test]
fn purge_deletes_only_solders_files_behind_a_link() {
    let parent = temp_dir_with(&[
        "usb/db",
        "usb/tls",
        "usb/fixtures/client",
        "usb/photos",
        "usb.old-2026-12-24/db",
    ]);
    symlink("usb", parent.path().join("solder")).unwrap();

    purge(parent.path());

    assert_eq!(file_names(parent.path()), ["usb"]);
    assert_eq!(file_names(&parent.path().join("usb")), ["photos"]);
}

#[test]
#[ignore = "needs root"]
fn purge_deletes_only_solders_files_on_a_mount_point() {
    let parent = temp_dir_with(&["solder/db", "solder/solder.old-2026-12-24/db"]);
    let _partition = BindMount::partition(&parent.path().join("solder"));

    purge(parent.path());

    assert_eq!(file_names(&parent.path().join("solder")), ["lost+found", "notes.txt"]);
}

/// Returns the text that the package would show before it deletes this member's data.
fn warning(cluster: &Cluster, member: usize) -> String {
    Cli::new().env("SOLDER_DATA_DIR", cluster.data_dir(member)).ok("purge-warning")
}

#[test]
fn purge_tells_what_to_run_on_another_board() {
    let mut cluster = Cluster::single_member(&[]);
    assert_eq!(warning(&cluster, 0), "");

    // Members save their lists in the background.
    let (learner, _) = cluster.join_learner();
    for (member, advice) in [(0, "`sudo solder recover` on m1"), (learner, "member remove m1`")] {
        wait::until(advice, || warning(&cluster, member).contains(advice));
    }

    cluster.cli(0).ok("member remove m1");
    cluster.server_mut(learner).wait_for_exit();
    assert_eq!(warning(&cluster, learner), "");
}
