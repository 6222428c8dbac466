//! Admitting a board requires the private key of the cluster's CA, which only voters have. These
//! tests lose voters or whole clusters, with and without a backup of that key.
//!
//! The cluster's certificate authority (CA) signs each member's certificate, and an invite URL
//! includes the CA's fingerprint. The command line calls the CA "authority". `--force-new-cluster`
//! turns one member into a new single-member cluster with the same data.
//!
//! `LanFixture` runs real servers (boards) on a simulated LAN. Board 0 is `n1` at 10.77.0.1, board
//! 1 is `n2`, and so on. `start_and_invite` starts board 0 as a new cluster, and returns a reusable
//! invite URL. `join` starts a board with a URL and waits until it serves reads. The `spawn`
//! methods start a board without waiting, and plain `spawn` reuses its last flags. `start_rejected`
//! expects a board to exit, returns its error, and wipes its data.
//!
//! `assert_one_cluster` waits until the boards are one healthy cluster with equal data, of which
//! `Voters(n)` vote. The others are learners, which only replicate. By default, the leader keeps
//! the number of voters odd and at most five, so two boards have one voter. `assert_wording`
//! compares a message with the labelled section of this file's `.golden` file.

use std::fs;
use std::path::Path;
use std::time::Instant;

use test_support::files::permissions;
use test_support::{assert_contains, wait};

use crate::joining::fixture::{InviteUrl, LanFixture, Voters, assert_wording};

const LOG_NEW_CA: &str = "creating a new CA";

/// Returns a path for a snapshot. Its CA backup is the same path with `.authority` appended.
fn snapshot_path(lan: &LanFixture, name: &str) -> String {
    let dir = lan.scratch.path().join("backups");
    fs::create_dir_all(&dir).unwrap();
    dir.join(name).display().to_string()
}

/// Returns the command that saves a snapshot with the CA key in this board's data directory.
fn save_with_key_of(lan: &LanFixture, board: usize, snapshot: &str) -> String {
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
fn a_learner_gets_the_ca_key_before_it_is_promoted() {
    let Some(mut lan) = LanFixture::new(4) else { return };
    let url = lan.start_and_invite(&["--voters=3"]);
    lan.spawn_joining([1, 2], &url);

    // Poll without a pause, to see each voter right after its promotion.
    let start = Instant::now();
    while !knows_three_voters(&lan, &[0, 1, 2]) {
        assert_voters_have_ca_key(&lan);
        assert!(start.elapsed() < wait::TIMEOUT, "the learners were not promoted");
    }
    assert_voters_have_ca_key(&lan);

    // So the new voters can admit a board, even if the first board fails right now.
    lan.kill(0);
    lan.wait_until_serving(1);
    let url = lan.invite(1, &[]);
    lan.join(3, &url);
    let names = lan.member_names(3);
    assert!(names.contains(&"n2".into()) && names.contains(&"n3".into()), "{names:?}");
}

fn knows_three_voters(lan: &LanFixture, boards: &[usize]) -> bool {
    boards.iter().all(|&board| lan.voter_ids(board).len() == 3)
}

fn assert_voters_have_ca_key(lan: &LanFixture) {
    for voter in lan.members(0).iter().filter(|member| member.is_voter) {
        let board = ["n1", "n2", "n3"].iter().position(|name| *name == voter.name).unwrap();
        assert!(lan.tls_dir(board).join("ca.key").exists(), "{voter:?} has no CA key");
    }
}

/// Such a cluster identifies members by their keys, but `member add` takes no key. Any board could
/// then claim the new member's ID.
#[test]
fn a_cluster_with_a_ca_rejects_member_add() {
    let Some(mut lan) = LanFixture::new(2) else { return };
    let url = lan.start_and_invite(&[]);
    lan.join(1, &url);
    lan.assert_one_cluster(Voters(1));

    let error = lan.cli(0).fails("member add x --peer-urls=https://10.77.0.9:2380");

    assert_contains(&error, "solder invite");
    assert_eq!(lan.members(0).len(), 2);
}

#[test]
fn force_new_cluster_invalidates_invitations_and_creates_a_ca_if_needed() {
    let Some(mut lan) = LanFixture::new(4) else { return };
    let first_url = lan.start_and_invite(&[]);
    lan.join(1, &first_url);
    lan.assert_one_cluster_of(&[0, 1], Voters(1));
    let first_cluster_id = lan.wait_for_status(1).cluster;

    // The only voter is lost, and with it the CA key. The learner stops cleanly, because it can
    // apply entries before it has written them.
    lan.kill(0);
    lan.stop(1);
    lan.start_with(1, &["--force-new-cluster"]);
    lan.wait_for_log(1, LOG_NEW_CA);
    assert_ne!(lan.wait_for_status(1).cluster, first_cluster_id);

    // Only invitations of the new CA work, also after a restart.
    let second_url = lan.invite(1, &[]);
    lan.join(2, &second_url);
    // Point the old URL at the surviving board, because its original host is offline.
    let old_url = InviteUrl::parse(&first_url).with_hosts(&[lan.peer_address(1)]);
    assert_wording("old CA", &lan.start_rejected(3, &["--discovery", &old_url]));
    lan.assert_one_cluster_of(&[1, 2], Voters(1));
    lan.kill(1);
    // Restart without `--force-new-cluster`.
    lan.spawn_with(1, &[]);
    lan.join(3, &second_url);
    lan.assert_one_cluster_of(&[1, 2, 3], Voters(3));

    // A voter keeps the CA when it creates a new cluster, but not the invitations.
    lan.kill_all();
    lan.start_with(2, &["--force-new-cluster"]);
    lan.wipe(0);
    let old_url = InviteUrl::parse(&second_url).with_hosts(&[lan.peer_address(2)]);
    assert_wording("same CA", &lan.start_rejected(0, &["--discovery", &old_url]));
    let third_url = lan.invite(2, &[]);
    lan.join(0, &third_url);
    lan.assert_one_cluster_of(&[0, 2], Voters(1));
}

#[test]
fn no_board_can_invite_if_no_voter_has_the_ca_key() {
    let Some(mut lan) = LanFixture::new(2) else { return };
    let url = lan.start_and_invite(&[]);
    lan.join(1, &url);
    lan.assert_one_cluster(Voters(1));

    lan.kill(0);
    fs::remove_file(lan.tls_dir(0).join("ca.key")).unwrap();
    lan.restart(0);
    lan.wait_until_serving(1);

    assert_wording("on the voter", &lan.cli(0).fails("invite"));
    assert_wording("on the learner", &lan.cli(1).fails("invite"));
}

#[test]
fn a_snapshot_includes_only_the_ca_key_of_its_own_cluster() {
    let Some(mut lan) = LanFixture::new(3) else { return };
    let snapshot = snapshot_path(&lan, "snapshot");
    let backups = Path::new(&snapshot).parent().unwrap();

    // A board creates its CA with the first invitation.
    lan.start_first_board(&[]);
    assert_wording("no CA", &lan.cli(0).fails(save_with_key_of(&lan, 0, &snapshot)));
    assert_eq!(fs::read_dir(backups).unwrap().count(), 0);

    let url = lan.invite(0, &[]);
    lan.join(1, &url);
    assert_wording("learner", &lan.cli(1).fails(save_with_key_of(&lan, 1, &snapshot)));

    // Board 2 is a separate cluster with its own CA, whose key does not match board 0's snapshot.
    lan.start_with(2, &[]);
    lan.invite(2, &[]);
    let output = lan.cli(0).run(save_with_key_of(&lan, 2, &snapshot));
    assert!(!output.is_success(), "{output:?}");
    assert_wording("other cluster", output.stderr.lines().last().unwrap());
    assert!(!Path::new(&format!("{snapshot}.authority")).exists());
}

#[test]
fn a_snapshot_includes_the_ca_key_only_on_request() {
    let Some(mut lan) = LanFixture::new(1) else { return };
    let url = lan.start_and_invite(&[]);
    let snapshot = snapshot_path(&lan, "snapshot");
    let ca_backup = format!("{snapshot}.authority");
    let unused_dir = lan.dir(0).join("restored");
    let restore = format!("snapshot restore {snapshot} --with-authority --data-dir {unused_dir:?}");

    lan.cli(0).ok(format!("snapshot save {snapshot}"));
    assert_wording("restore without the key", &lan.cli(0).fails(&restore));

    let output = combined_output(&lan, &save_with_key_of(&lan, 0, &snapshot));
    assert_wording("saved", output.lines().find(|line| line.contains(&ca_backup)).unwrap());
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
fn old_invite_urls_work_only_if_the_ca_key_is_restored() {
    let Some(mut lan) = LanFixture::new(4) else { return };
    lan.start_first_board(&[]);
    // This invitation never expires. The snapshot includes it.
    let url = lan.invite(0, &["--ttl", "0"]);
    lan.join(1, &url);
    lan.assert_one_cluster_of(&[0, 1], Voters(1));
    let snapshot = snapshot_path(&lan, "snapshot");
    lan.cli(0).ok(save_with_key_of(&lan, 0, &snapshot));
    let before = lan.wait_for_status(0);

    // Without the key, the restored cluster gets a new CA.
    lan.kill_all();
    lan.wipe(0);
    let restore = format!("snapshot restore {snapshot} --data-dir {:?}", lan.data_dir(0));
    assert_contains(&combined_output(&lan, &restore), "--with-authority");
    lan.restart(0);
    lan.invite(0, &[]);
    assert_wording("new CA", &lan.start_rejected(2, &["--discovery", &url]));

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
    lan.assert_one_cluster_of(&[0, 2, 3], Voters(3));

    // Board 1 still has the old cluster's data. It is not a member, and the cluster ignores it.
    lan.spawn(1);
    assert!(!lan.can_read(1));
    lan.assert_one_cluster_of(&[0, 2, 3], Voters(3));
    lan.kill(1);
    lan.wipe(1);
    lan.join(1, &url);
    lan.assert_one_cluster(Voters(3));
}
