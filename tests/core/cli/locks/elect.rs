//! `solder elect NAME PROPOSAL` campaigns to lead, and `solder elect -l NAME` observes the leaders.
//!
//! A candidate that wins prints three lines: its key, its proposal and its fencing revision. An
//! observer prints the key and the proposal of each leader.
//!
//! Each candidate, or *contender*, creates the key `NAME/LEASE_ID`, and the oldest key leads. The
//! fencing revision is the revision at which that key was created. A new store is at revision 1, so
//! the first candidate has 2, and the second has 3.

use rustix::process::Signal;
use test_support::Server;
use test_support::golden::assert_message;

use super::{assert_clean_exit, wait_for_contenders};
use crate::cli::helpers::{EXIT_BAD_ARGUMENTS, first_lines, solder_as_etcdctl};

#[test]
fn the_next_candidate_leads_when_the_leader_resigns() {
    let server = Server::new().started();
    let cli = server.cli();
    let observer = cli.spawn("elect -l door");

    // The first candidate wins immediately, and the second one waits.
    let hall = cli.spawn("elect door hall");
    let [hall_key, _, _] = first_lines(&hall);
    assert_eq!(first_lines(&observer), [&hall_key, "hall"]);
    let attic = cli.spawn("elect door attic");
    wait_for_contenders(server.client(), "door", 2);

    hall.signal(Signal::INT);
    assert_clean_exit(&hall.wait(), &[&hall_key, "hall", "2"]);

    let [attic_key, _, _] = first_lines(&attic);
    let leaders = [&hall_key, "hall", &attic_key, "attic"];
    assert_eq!(first_lines(&observer), leaders);

    assert_clean_exit(&attic.terminate(), &[&attic_key, "attic", "3"]);
    assert_clean_exit(&observer.terminate(), &leaders);
}

/// A script learns from the exit that another candidate may lead now, so the command must not wait
/// for the server in order to resign.
#[test]
#[ignore = "slow"]
fn a_leader_exits_when_it_cannot_renew_its_lease() {
    let mut server = Server::new().started();
    let leader = server.cli().spawn("elect --ttl 6s pump hall");
    let [key, _, _] = first_lines(&leader);
    assert!(key.starts_with("pump/"), "{key}");

    server.kill();

    let output = leader.wait();
    assert_eq!(output.code, Some(1), "{output:?}");
    assert_eq!(output.stdout, format!("{key}\nhall\n2\n"));
    assert_message("error", &output.stderr);
}

#[test]
fn etcdctl_mode_omits_the_fencing_revision() {
    let server = Server::new().started();
    let etcdctl =
        solder_as_etcdctl(server.dir()).env("ETCDCTL_ENDPOINTS", server.address().to_string());

    let leader = etcdctl.spawn("elect door hall");

    let [key, _] = first_lines(&leader);
    assert!(key.starts_with("door/"), "{key}");
    assert_clean_exit(&leader.terminate(), &[&key, "hall"]);
}

#[test]
fn requires_a_name_and_either_a_proposal_or_listen() {
    let server = Server::new().started();

    for command in ["elect", "elect door", "elect -l door hall"] {
        assert_message(command, &server.cli().fails_with(EXIT_BAD_ARGUMENTS, command));
    }
}
