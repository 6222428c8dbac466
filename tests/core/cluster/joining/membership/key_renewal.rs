//! `solder member renew-key` gives a board a new key. The board creates the key, has a voter
//! certify it, stores it, and then tells the cluster to revoke the old key.
//!
//! This is the private key that identifies the board to its peers. A voter certifies it with the
//! key of the cluster's certificate authority (CA).
//!
//! Each board is a real server on a simulated LAN. Board 0 is `n1` at 10.77.0.1, board 1 is `n2`,
//! and so on. The number of voters stays odd, so two boards have one voter.

use std::fs;
use std::path::Path;
use std::time::Duration;

use test_support::fault::CRASH_AT;
use test_support::{Cli, assert_contains, wait};

use crate::cluster::joining::fixture::{LanFixture, SERVE_CLIENTS_ON_LAN, Voters, assert_golden};

const LOG_RENEWED: &str = "old key revoked";
const LOG_UNKNOWN_KEY: &str = "neither that member's key";

// The points of a renewal at which a test server can crash, in order. Installing the key commits
// the renewal.
const WROTE_NEXT_KEY: &str = "renewal: made";
const WROTE_NEXT_CERTIFICATE: &str = "renewal: certified";
const INSTALLED_KEY: &str = "renewal: half";
const INSTALLED_CERTIFICATE: &str = "renewal: kept";
const CLUSTER_STORED_KEY: &str = "renewal: told";

fn start_three_voters() -> LanFixture {
    let mut lan = LanFixture::with_boards(3);
    let url = lan.start_first_board_and_invite(&[SERVE_CLIENTS_ON_LAN]);
    for board in [1, 2] {
        lan.spawn_with(board, &["--discovery", &url, SERVE_CLIENTS_ON_LAN]);
    }
    lan.assert_one_healthy_cluster(Voters(3));
    lan
}

fn read_key(lan: &LanFixture, board: usize) -> Vec<u8> {
    fs::read(lan.tls_dir(board).join("member.key")).unwrap()
}

/// Renews a board's key, and returns the command's output.
#[track_caller]
fn renew(lan: &LanFixture, board: usize) -> String {
    let old_key = read_key(lan, board);
    let output = lan.cli(board).ok("member renew-key");
    assert_ne!(read_key(lan, board), old_key);
    output
}

/// Makes a board crash at this point of a renewal, and leaves it stopped.
fn crash_during_renewal(lan: &mut LanFixture, board: usize, crash_point: &str) {
    lan.set_env(board, CRASH_AT, crash_point);
    lan.restart(board);

    let output = lan.cli(board).run("member renew-key");
    assert!(!output.is_success(), "{crash_point}: {output:?}");
    lan.server_mut(board).wait_for_exit();
    lan.set_env(board, CRASH_AT, "");
}

fn restart_each(lan: &mut LanFixture, boards: Vec<usize>) {
    for board in boards {
        lan.restart(board);
    }
}

#[test]
#[ignore = "needs root"]
fn renewal_does_not_interrupt_writes_and_revokes_the_old_key() {
    let mut lan = start_three_voters();
    let old_keys = lan.dir(1).join("old-tls");
    Cli::new().program("cp").ok(format!("-a {:?} {old_keys:?}", lan.tls_dir(1)));

    // Each board renews its key once, and the leader twice.
    let writer = lan.start_background_writer();
    let leader = lan.newest_leader();
    for board in [0, 1, 2, leader] {
        let output = renew(&lan, board);
        assert_contains(&output, &format!("{:x}", lan.id(board)));
        let (_, fingerprint) = output.trim().split_once("SHA-256 ").unwrap();
        assert_eq!(fingerprint.len(), 64, "{output}");
        lan.wait_for_log(board, &format!("{LOG_RENEWED}: new SHA-256 {fingerprint}"));
    }
    // No renewal has cost the leader its leadership.
    assert_eq!(lan.newest_leader(), leader);
    lan.stop_background_writer(writer).assert_shorter_than(Duration::from_secs(3));
    lan.assert_one_healthy_cluster(Voters(3));

    restart_each(&mut lan, vec![0, 1, 2]);
    lan.assert_one_healthy_cluster(Voters(3));

    check_old_key_is_rejected(&mut lan, 1, &old_keys);
}

/// The cluster must reject the old key even from the board that it belonged to. `old_keys` is an
/// earlier copy of the board's TLS directory.
fn check_old_key_is_rejected(lan: &mut LanFixture, board: usize, old_keys: &Path) {
    let new_keys = lan.dir(board).join("new-tls");
    lan.kill(board);
    fs::rename(lan.tls_dir(board), &new_keys).unwrap();
    fs::rename(old_keys, lan.tls_dir(board)).unwrap();
    lan.spawn(board);
    lan.wait_for_log(board, LOG_UNKNOWN_KEY);
    assert!(!lan.can_read(board));

    // With its new key, the board is accepted again.
    lan.kill(board);
    fs::remove_dir_all(lan.tls_dir(board)).unwrap();
    fs::rename(&new_keys, lan.tls_dir(board)).unwrap();
    lan.spawn(board);
    lan.assert_one_healthy_cluster(Voters(3));
}

enum Role {
    Leader,
    FirstFollower,
    SecondFollower,
}

impl Role {
    fn current_board(self, lan: &LanFixture) -> usize {
        let leader = lan.newest_leader();
        match self {
            Role::Leader => leader,
            Role::FirstFollower => (leader + 1) % 3,
            Role::SecondFollower => (leader + 2) % 3,
        }
    }
}

/// What a board does with an interrupted renewal when it restarts.
#[derive(Clone, Copy, PartialEq)]
enum Recovery {
    KeepsOldKey,
    CompletesRenewal,
}

#[test]
#[ignore = "needs root"]
fn a_renewal_survives_a_crash_at_each_step() {
    let mut lan = start_three_voters();

    for (crash_point, victim, recovery) in [
        (WROTE_NEXT_KEY, Role::FirstFollower, Recovery::KeepsOldKey),
        (WROTE_NEXT_CERTIFICATE, Role::SecondFollower, Recovery::KeepsOldKey),
        (INSTALLED_KEY, Role::Leader, Recovery::CompletesRenewal),
        (INSTALLED_KEY, Role::FirstFollower, Recovery::CompletesRenewal),
        (INSTALLED_CERTIFICATE, Role::Leader, Recovery::CompletesRenewal),
        (INSTALLED_CERTIFICATE, Role::FirstFollower, Recovery::CompletesRenewal),
        (CLUSTER_STORED_KEY, Role::FirstFollower, Recovery::CompletesRenewal),
    ] {
        let board = victim.current_board(&lan);
        check_crash_recovery(&mut lan, board, crash_point, recovery);
        lan.assert_one_healthy_cluster(Voters(3));

        // Nothing that the crash has left behind prevents the next renewal.
        renew(&lan, board);
    }
    lan.assert_one_healthy_cluster(Voters(3));
}

fn check_crash_recovery(lan: &mut LanFixture, board: usize, crash_point: &str, recovery: Recovery) {
    let old_key = read_key(lan, board);
    let earlier_renewals = lan.log(board).matches(LOG_RENEWED).count();

    crash_during_renewal(lan, board, crash_point);
    lan.restart(board);

    for temporary_file in ["next.key", "next.crt"] {
        assert!(!lan.tls_dir(board).join(temporary_file).exists(), "{crash_point}");
    }
    if recovery == Recovery::KeepsOldKey {
        assert_eq!(read_key(lan, board), old_key, "{crash_point}");
        return;
    }

    assert_ne!(read_key(lan, board), old_key, "{crash_point}");
    wait::until("the board completes the renewal", || {
        lan.log(board).matches(LOG_RENEWED).count() > earlier_renewals
    });
    // After a restart, the other boards know the new key only if they have stored it.
    restart_each(lan, lan.all_but(board));
}

#[test]
#[ignore = "needs root"]
fn boards_accept_keys_that_were_renewed_while_they_were_offline() {
    let mut lan = start_three_voters();
    let leader = lan.newest_leader();
    let offline = (leader + 1) % 3;
    let other = (leader + 2) % 3;

    // The offline board can get the new keys only from the leader, whose key it no longer knows.
    lan.kill(offline);
    renew(&lan, leader);
    renew(&lan, leader);
    renew(&lan, other);
    assert_eq!(lan.newest_leader(), leader);
    lan.restart(offline);
    assert_eq!(lan.newest_leader(), leader);
    lan.assert_one_healthy_cluster(Voters(3));

    // A board crashes after it has stored its new key, but before it has told the cluster. It must
    // still be able to form a quorum with a board that knows only the old key.
    crash_during_renewal(&mut lan, other, INSTALLED_CERTIFICATE);
    restart_each(&mut lan, vec![leader, offline]);
    lan.kill(leader);
    lan.restart(other);
    lan.wait_for_log(other, LOG_RENEWED);

    lan.spawn(leader);
    lan.assert_one_healthy_cluster(Voters(3));
}

#[test]
#[ignore = "needs root"]
fn a_single_voter_and_its_learner_renew_their_keys() {
    let mut lan = LanFixture::with_boards(2);

    // A board gets its key with the first invitation.
    lan.start_first_board(&[]);
    assert_golden("no key yet", &lan.cli(0).fails("member renew-key"));
    let url = lan.invite(0, &[]);
    renew(&lan, 0);
    lan.restart(0);

    // The learner has no CA key, so it needs the voter to certify its new key.
    lan.join(1, &url);
    lan.assert_one_healthy_cluster(Voters(1));
    assert!(!lan.tls_dir(1).join("ca.key").exists());
    renew(&lan, 1);
    renew(&lan, 0);

    // The command can also name another board, and needs no access token for that.
    let old_key = read_key(&lan, 1);
    assert_contains(&lan.cli(0).ok("member renew-key n2"), &format!("{:x}", lan.id(1)));
    assert_ne!(read_key(&lan, 1), old_key);
    lan.assert_one_healthy_cluster(Voters(1));
    restart_each(&mut lan, vec![0, 1]);
    lan.assert_one_healthy_cluster(Voters(1));

    // Without the voter, nothing changes.
    lan.kill(0);
    let old_key = read_key(&lan, 1);
    assert!(!lan.cli(1).run("member renew-key").is_success());
    assert_eq!(read_key(&lan, 1), old_key);
    lan.spawn(0);
    lan.assert_one_healthy_cluster(Voters(1));
}
