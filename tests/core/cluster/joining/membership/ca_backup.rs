//! Backing up and restoring the private key of the cluster's CA, which the command line calls
//! "authority".
//!
//! A board creates the CA with its first invitation, and only voters have the key. An invite URL
//! includes the CA's fingerprint, so it works after a restore only if the snapshot came with that
//! key.
//!
//! Each board is a real server on a simulated LAN. The number of voters stays odd, so two boards
//! have one voter.

use std::fs;
use std::path::Path;

use test_support::assert_contains;
use test_support::files::permissions;

use crate::cluster::joining::fixture::{InviteUrl, LanFixture, Voters, assert_golden};

/// Returns a path for a snapshot. Its CA backup is the same path with `.authority` appended.
fn snapshot_path(lan: &LanFixture, name: &str) -> String {
    let dir = lan.scratch.path().join("backups");
    fs::create_dir_all(&dir).unwrap();
    dir.join(name).display().to_string()
}

/// Returns the command that saves a snapshot with the CA key in this board's data directory.
fn save_command_with_key_of(lan: &LanFixture, board: usize, snapshot: &str) -> String {
    format!("snapshot save {snapshot} --with-authority={}", lan.data_dir(board).display())
}

/// Runs a command that must succeed, and returns both of its output streams.
#[track_caller]
fn combined_output(lan: &LanFixture, command: &str) -> String {
    let output = lan.cli(0).run(command);
    assert!(output.is_success(), "{output:?}");
    output.stdout + &output.stderr
}

#[test]
#[ignore = "needs root"]
fn a_snapshot_includes_only_the_ca_key_of_its_own_cluster() {
    let mut lan = LanFixture::with_boards(3);
    let snapshot = snapshot_path(&lan, "snapshot");
    let backups = Path::new(&snapshot).parent().unwrap();

    // A board creates its CA with the first invitation.
    lan.start_first_board(&[]);
    assert_golden("no CA", &lan.cli(0).fails(save_command_with_key_of(&lan, 0, &snapshot)));
    assert_eq!(fs::read_dir(backups).unwrap().count(), 0);

    let url = lan.invite(0, &[]);
    lan.join(1, &url);
    assert_golden("learner", &lan.cli(1).fails(save_command_with_key_of(&lan, 1, &snapshot)));

    // Board 2 is a separate cluster with its own CA, whose key does not match board 0's snapshot.
    lan.start_with(2, &[]);
    lan.invite(2, &[]);
    let output = lan.cli(0).run(save_command_with_key_of(&lan, 2, &snapshot));
    assert!(!output.is_success(), "{output:?}");
    assert_golden("other cluster", output.stderr.lines().last().unwrap());
    assert!(!Path::new(&format!("{snapshot}.authority")).exists());
}

#[test]
#[ignore = "needs root"]
fn a_snapshot_includes_the_ca_key_only_on_request() {
    let mut lan = LanFixture::with_boards(1);
    let url = lan.start_first_board_and_invite(&[]);
    let snapshot = snapshot_path(&lan, "snapshot");
    let ca_backup = format!("{snapshot}.authority");
    let unused_dir = lan.dir(0).join("restored");
    let restore = format!("snapshot restore {snapshot} --with-authority --data-dir {unused_dir:?}");

    lan.cli(0).ok(format!("snapshot save {snapshot}"));
    assert_golden("restore without the key", &lan.cli(0).fails(&restore));

    let output = combined_output(&lan, &save_command_with_key_of(&lan, 0, &snapshot));
    assert_golden("saved", output.lines().find(|line| line.contains(&ca_backup)).unwrap());
    assert_eq!(permissions(ca_backup.as_ref()), 0o600);
    let ca_key = fs::read_to_string(lan.tls_dir(0).join("ca.key")).unwrap();
    assert!(fs::read_to_string(&ca_backup).unwrap().contains(ca_key.trim()));
    let status = combined_output(&lan, &format!("snapshot status {snapshot}"));
    assert_contains(&status, &format!("SHA-256 {}", InviteUrl::parse(&url).fingerprint));

    // A snapshot of a stopped board has the same CA backup.
    lan.kill(0);
    let offline = snapshot_path(&lan, "offline");
    let data_dir = lan.data_dir(0);
    lan.cli(0).ok(format!("snapshot save {offline} --data-dir {data_dir:?} --with-authority"));
    assert_eq!(fs::read(format!("{offline}.authority")).unwrap(), fs::read(&ca_backup).unwrap());

    // Only a single board can be restored with the key.
    let two_boards = "--initial-cluster=n1=http://10.77.0.1:2380,n2=http://10.77.0.2:2380";
    let output = lan.cli(0).run(format!("{restore} --name=n1 {two_boards}"));
    assert!(!output.is_success(), "{output:?}");
    assert_contains(&output.stderr, "--initial-cluster");
}

#[test]
#[ignore = "needs root"]
fn old_invite_urls_work_only_if_the_ca_key_is_restored() {
    let mut lan = LanFixture::with_boards(4);
    lan.start_first_board(&[]);
    // This invitation never expires. The snapshot includes it.
    let url = lan.invite(0, &["--ttl", "0"]);
    lan.join(1, &url);
    lan.assert_one_healthy_cluster_of(&[0, 1], Voters(1));
    let snapshot = snapshot_path(&lan, "snapshot");
    lan.cli(0).ok(save_command_with_key_of(&lan, 0, &snapshot));
    let before = lan.wait_for_status(0);

    // Without the key, the restored cluster gets a new CA.
    lan.kill_all();
    lan.wipe(0);
    let restore = format!("snapshot restore {snapshot} --data-dir {:?}", lan.data_dir(0));
    assert_contains(&combined_output(&lan, &restore), "--with-authority");
    lan.restart(0);
    lan.invite(0, &[]);
    assert_golden("new CA", &lan.expect_rejection_and_wipe(2, &["--discovery", &url]));

    // With the key, the cluster has new IDs, but accepts the old URL.
    lan.kill(0);
    lan.wipe(0);
    lan.cli(0).ok(format!("{restore} --with-authority"));
    lan.restart(0);
    let after = lan.wait_for_status(0);
    assert_ne!(after.cluster, before.cluster);
    assert_ne!(after.id, before.id);
    lan.join(2, &url);
    lan.join(3, &url);
    lan.assert_one_healthy_cluster_of(&[0, 2, 3], Voters(3));

    // Board 1 still has the old cluster's data. It is not a member, and the cluster ignores it.
    lan.spawn(1);
    assert!(!lan.can_read(1));
    lan.assert_one_healthy_cluster_of(&[0, 2, 3], Voters(3));
    lan.kill(1);
    lan.wipe(1);
    lan.join(1, &url);
    lan.assert_one_healthy_cluster(Voters(3));
}
