//! How boards start: as a new cluster, as a further member, after a lost majority, from a snapshot.
//! And which boards are refused, with which messages.

mod commands;
mod demo;
mod empty;

use std::time::{Duration, Instant};

use serde_json::json;
use test_support::cluster::Cluster;
use test_support::wait::until;

use self::commands::solder;

const EXISTING: &str = "--initial-cluster-state=existing";

/// The same, as it stands in the message.
const EXISTING_WORDS: &str = "--initial-cluster-state existing";

#[test]
fn a_fourth_board_joins_votes_and_is_removed() {
    let mut boards = Cluster::named(&["a", "b", "c", "d"]);
    let (three, all) = (["a", "b", "c"], ["a", "b", "c", "d"]);
    three.iter().for_each(|name| boards.respawn_with_members(name, &three, &[]));
    boards.put("a", "before", "1");

    boards.respawn_with_members("d", &all, &[EXISTING]);
    let text = boards.exit_message("d");
    let advice = format!("`solder member add d --peer-urls={}` first", boards.peer("d"));
    assert!(text.contains("error validating peerURLs") && text.contains(&advice), "{text}");

    let id = boards.add_member("a", "d", true);
    boards.respawn_with_members("d", &three[1..], &[EXISTING]);
    let text = boards.exit_message("d");
    assert!(text.contains("couldn't find local name \"d\""), "{text}");
    boards.respawn_with_members("d", &["a", "d"], &[EXISTING]);
    let text = boards.exit_message("d");
    assert!(
        text.contains("member count is unequal: the cluster has 4, but --initial-cluster lists 2"),
        "{text}"
    );

    boards.respawn_with_members("d", &all, &[EXISTING]);
    let serializable = json!({"key": "YmVmb3Jl", "serializable": true});
    until("the learner has it", || boards.call("d", "/v3/kv/range", &serializable)["count"] == "1");
    let answer = boards.client("d").put(b"k", b"v");
    assert!(format!("{answer:?}").contains("rpc not supported for learner"), "{answer:?}");
    let file = boards.dir("d").join("snapshot");
    let endpoint = format!("--endpoints={}", boards.client("d").address());
    solder(&["snapshot", "save", file.to_str().expect("text"), &endpoint]);

    boards.call("b", "/v3/cluster/member/promote", &json!({"ID": id.to_string()}));
    boards.put("d", "after", "2");
    until("d is in the member list", || boards.member_ids("d").get("d") == Some(&id));

    // Restarts need none of the flags.
    boards.stop("d");
    boards.respawn_with_flags("d", &[]);
    assert_eq!(boards.value("d", "after").as_deref(), Some("2"));
    until("it has its name", || boards.member_ids("a").get("d") == Some(&id));

    boards.call("a", "/v3/cluster/member/remove", &json!({"ID": id.to_string()}));
    let text = boards.exit_message("d");
    assert!(
        text.contains("was removed from the cluster") && text.contains(EXISTING_WORDS),
        "{text}"
    );
    boards.respawn_with_members("d", &all, &[]);
    let text = boards.exit_message("d");
    assert!(text.contains("was removed from the cluster"), "{text}");
    boards.put("a", "without", "3");
}

/// If the first leader needed an election timeout, that would be most of a minute here. But a new
/// cluster, and one after a power cut, has a leader as soon as a majority is there.
#[test]
fn the_first_leader_needs_no_timeout() {
    let all = ["a", "b", "c"];
    let slow = ["--heartbeat-interval=500", "--election-timeout=50000"];
    let mut boards = Cluster::named(&all);
    for round in 0..2 {
        let begun = Instant::now();
        all.iter().for_each(|name| boards.respawn_with_members(name, &all, &slow));
        all.iter().for_each(|name| boards.wait_until_serving(name));
        let took = begun.elapsed();
        assert!(
            took < Duration::from_secs(30),
            "round {round}: after {took:?}\n{}",
            boards.log("a")
        );
        all.iter().for_each(|name| boards.kill(name));
    }
}

/// From one member to three: each is added and then started, as in etcd's guide.
#[test]
fn one_becomes_three() {
    let mut boards = Cluster::named(&["a", "b", "c"]);
    boards.respawn_with_members("a", &["a"], &[]);
    boards.put("a", "k", "v");
    boards.add_member("a", "b", false);
    // A put now waits for the second board.
    boards.respawn_with_members("b", &["a", "b"], &[EXISTING]);
    boards.put("b", "two", "1");
    // The next board can be added once the second has been connected for a while.
    boards.add_member("a", "c", false);
    boards.put("a", "two of three", "1");
    boards.respawn_with_members("c", &["a", "b", "c"], &[EXISTING]);
    assert_eq!(boards.value("c", "k").as_deref(), Some("v"));
    until("all members are in the member list", || boards.member_ids("c").len() == 3);
    boards.kill("a");
    boards.put("c", "without the first", "1");
}

#[test]
fn a_wiped_disk_is_refused_by_the_asked_members() {
    let all = ["a", "b", "c"];
    let mut boards = Cluster::named(&all).bootstrap();
    boards.put("a", "k", "v");
    let id = boards.member_ids("a")["c"];
    boards.kill("c");
    boards.wipe("c");
    for state in ["--initial-cluster-state=new", EXISTING] {
        boards.respawn_with_members("c", &all, &[state]);
        let text = boards.exit_message("c");
        let wanted = format!("member c ({id:x}) has already been bootstrapped");
        assert!(text.contains(&wanted) && text.contains("`solder member remove"), "{text}");
        assert!(!boards.data_dir("c").exists(), "nothing is left behind");
    }
    boards.call("a", "/v3/cluster/member/remove", &json!({"ID": id.to_string()}));
    boards.respawn_with_members("c", &all, &[]);
    let text = boards.exit_message("c");
    assert!(text.contains("was removed from the cluster"), "{text}");
    boards.add_member("a", "c", true);
    boards.respawn_with_members("c", &all, &[EXISTING]);
    until("c serves", || boards.member_ids("a").contains_key("c"));
}

/// The wiped board starts first, so it can ask no member. Its peers still recognize that it has
/// other data than before.
#[test]
fn a_wiped_disk_is_refused_by_its_peers() {
    let all = ["a", "b", "c"];
    let mut boards = Cluster::named(&all).bootstrap();
    boards.put("a", "k", "v");
    until("all members are in the member list", || boards.member_ids("b").keys().eq(all.iter()));
    all.iter().for_each(|name| boards.kill(name));
    boards.wipe("c");
    boards.respawn_with_members("c", &all, &[]);
    // It listens, and has formed the cluster that it was configured for.
    until("begun", || boards.data_dir("c").join("member.toml").exists());
    boards.respawn_with_members("a", &all, &[]);
    boards.respawn_with_members("b", &all, &[]);
    let text = boards.exit_message("c");
    assert!(text.contains("bootstrapped with different data"), "{text}");
    assert_eq!(boards.value("b", "k").as_deref(), Some("v"));
}

/// This board asked no member when it formed its cluster, and asks none now. The others, which it
/// no longer knows, tell it.
#[test]
fn a_first_board_that_lost_its_disk_does_not_found_its_cluster_again() {
    let all = ["a", "b", "c"];
    let mut boards = Cluster::named(&all);
    boards.respawn_with_members("a", &["a"], &[]);
    boards.put("a", "k", "v");
    boards.add_member("a", "b", false);
    boards.respawn_with_members("b", &["a", "b"], &[EXISTING]);
    boards.put("b", "two", "1");
    boards.add_member("a", "c", false);
    boards.respawn_with_members("c", &all, &[EXISTING]);
    until("all members are in the member list", || boards.member_ids("c").keys().eq(all.iter()));
    boards.kill("a");
    boards.wipe("a");
    let refused = |boards: &mut Cluster| {
        let text = boards.exit_message("a");
        assert!(text.contains("bootstrapped with different data"), "{text}");
        assert!(text.contains("`solder member remove") && text.contains(EXISTING_WORDS), "{text}");
    };
    // This happens at each start.
    for _ in 0..2 {
        boards.respawn_with_members("a", &["a"], &[]);
        refused(&mut boards);
    }
    // A member that was unreachable tells it, too, once it has applied something.
    boards.stop("b");
    boards.stop("c");
    boards.wipe("a");
    boards.respawn_with_members("a", &["a"], &[]);
    boards.put("a", "k", "anew");
    boards.respawn_with_members("b", &all, &[]);
    boards.respawn_with_members("c", &all, &[]);
    refused(&mut boards);
    assert_eq!(boards.value("b", "k").as_deref(), Some("v"));
    boards.put("c", "without the first", "1");
    // Follows the advice of the message.
    let id = boards.member_ids("b")["a"];
    boards.call("b", "/v3/cluster/member/remove", &json!({"ID": id.to_string()}));
    boards.wipe("a");
    boards.add_member("b", "a", false);
    boards.respawn_with_members("a", &all, &[EXISTING]);
    assert_eq!(boards.value("a", "k").as_deref(), Some("v"));
}

/// A single other board may be wrong about an address or the cluster, so it must not end a board
/// that has data to lose.
#[test]
fn a_first_board_is_not_ended_by_a_peer_without_majority() {
    let mut boards = Cluster::named(&["a", "b"]);
    boards.respawn_with_members("a", &["a"], &[]);
    boards.put("a", "k", "v");
    boards.add_member("a", "b", false);
    boards.respawn_with_members("b", &["a", "b"], &[EXISTING]);
    until("both members are in the member list", || boards.member_ids("b").keys().eq(["a", "b"]));
    // A killed board does not know which entries of its log are committed, until there is a
    // majority again.
    boards.stop("b");
    boards.kill("a");
    boards.wipe("a");
    boards.respawn_with_members("a", &["a"], &[]);
    boards.put("a", "k", "anew");
    boards.respawn_with_members("b", &["a", "b"], &[EXISTING]);
    until("a has ignored b", || boards.log("a").contains("ignoring member"));
    boards.put("a", "more", "1");
    assert_eq!(boards.value("a", "k").as_deref(), Some("anew"));
    // A board without data to lose ends.
    boards.kill("a");
    boards.wipe("a");
    boards.respawn_with_members("a", &["a"], &[]);
    let text = boards.exit_message("a");
    assert!(text.contains("bootstrapped with different data"), "{text}");
}

#[test]
fn a_joining_board_asks_over_tls() {
    let (three, all) = (["a", "b", "c"], ["a", "b", "c", "d"]);
    let mut boards = Cluster::named(&all);
    boards.use_tls();
    three.iter().for_each(|name| boards.respawn_with_members(name, &three, &[]));
    boards.put("a", "k", "v");
    boards.add_member("b", "d", false);
    // With certificates of another CA, neither side trusts the other.
    let flags = boards.flags.clone();
    boards.use_tls();
    boards.respawn_with_members("d", &all, &[EXISTING]);
    until("it says why", || boards.log("d").contains("certificates from the same CA"));
    assert!(
        !boards.data_dir("d").exists(),
        "the board made a data directory without knowing its id"
    );
    boards.kill("d");
    boards.flags = flags;
    boards.respawn_with_members("d", &all, &[EXISTING]);
    assert_eq!(boards.value("d", "k").as_deref(), Some("v"));
    until("all members are in the member list", || boards.member_ids("d").keys().eq(all.iter()));

    // Boards that form a cluster ask, too.
    boards.kill("d");
    boards.wipe("d");
    boards.respawn_with_members("d", &all, &["--initial-cluster-state=new"]);
    let text = boards.exit_message("d");
    assert!(
        text.contains("cluster ID mismatch") || text.contains("already been bootstrapped"),
        "{text}"
    );
}

#[test]
fn a_board_with_a_different_initial_cluster_is_refused() {
    let mut boards = Cluster::named(&["a", "b"]);
    boards.respawn_with_members("a", &["a"], &[]);
    boards.put("a", "k", "v");
    boards.respawn_with_members("b", &["a", "b"], &[]);
    let text = boards.exit_message("b");
    assert!(text.contains("cluster ID mismatch") && text.contains(EXISTING_WORDS), "{text}");
    boards.respawn_with_members("b", &["b"], &[EXISTING]);
    let text = boards.exit_message("b");
    assert!(text.contains("lists no other member"), "{text}");
}

#[test]
fn a_changed_name_is_accepted_and_changed_peer_urls_are_not() {
    let mut boards = Cluster::named(&["a"]).bootstrap();
    boards.put("a", "k", "v");
    boards.stop("a");
    let url = "http://127.0.0.1:1";
    boards.respawn_with_flags(
        "a",
        &["--name=b", &format!("--initial-advertise-peer-urls={url}"), EXISTING],
    );
    assert_eq!(boards.value("a", "k").as_deref(), Some("v"));
    until("the cluster knows its new name", || boards.member_ids("a").contains_key("b"));
    let log = boards.log("a");
    assert!(log.contains("renamed this board from a to b"), "{log}");
    assert!(log.contains(&format!("--initial-advertise-peer-urls={url} is ignored")), "{log}");
}

#[test]
fn a_lost_majority() {
    let all = ["a", "b", "c"];
    let mut boards = Cluster::named(&all).bootstrap();
    // Without c, the put waits until b has synced it. A read at b shows only that b has applied it.
    boards.kill("c");
    boards.put("a", "k", "v");
    assert_eq!(boards.value("b", "k").as_deref(), Some("v"));
    let old = boards.wait_for_status("b").cluster;
    all.iter().for_each(|name| boards.kill(name));
    boards.wipe("c");

    // The board has no majority, but a snapshot of it can still be saved.
    boards.respawn_with_members("b", &all, &[]);
    let file = boards.dir("b").join("snapshot");
    let endpoint = format!("--endpoints={}", boards.client("b").address());
    until("b answers", || boards.client("b").call("/v3/cluster/member/list", &json!({})).is_ok());
    let saved = solder(&["snapshot", "save", file.to_str().expect("text"), &endpoint]);
    assert!(saved.contains("Snapshot saved"), "{saved}");
    boards.stop("b");

    boards.respawn_with_members("b", &all, &["--force-new-cluster"]);
    assert_eq!(boards.value("b", "k").as_deref(), Some("v"));
    boards.put("b", "alone", "1");
    assert_ne!(boards.wait_for_status("b").cluster, old);
    assert_eq!(boards.member_ids("b").keys().collect::<Vec<_>>(), ["b"]);
    let log = boards.log("b");
    assert!(log.contains("--force-new-cluster: this board's data ends at term"), "{log}");

    // The flag was left in the unit file, and the second of the old members comes back.
    boards.stop("b");
    boards.respawn_with_members("b", &all, &["--force-new-cluster"]);
    boards.respawn_with_members("a", &all, &[]);
    assert_eq!(boards.value("b", "alone").as_deref(), Some("1"));
    boards.server("a").wait_for_condition("cluster-replaced");
    assert!(boards.client("a").put(b"k", b"old").is_err(), "it has no majority");
    boards.kill("a");
    boards.wipe("a");
    boards.add_member("b", "a", true);
    boards.respawn_with_members("a", &["a", "b"], &[EXISTING]);
    until("a serves", || boards.member_ids("b").contains_key("a"));
}

#[test]
fn one_snapshot_restores_three_members() {
    let mut boards = Cluster::named(&["a"]).bootstrap();
    boards.put("a", "k", "v");
    let scratch = tempfile::tempdir().expect("a directory");
    let file = scratch.path().join("snapshot");
    let file = file.to_str().expect("text");
    solder(&["snapshot", "save", file, &format!("--endpoints={}", boards.client("a").address())]);
    boards.kill("a");

    let all = ["x", "y", "z"];
    let mut boards = Cluster::named(&all);
    for name in all {
        let data_dir = format!("--data-dir={}", boards.data_dir(name).display());
        let cluster = format!("--initial-cluster={}", boards.initial_cluster(&all));
        let url = format!("--initial-advertise-peer-urls={}", boards.peer(name));
        let (name, token) = (format!("--name={name}"), "--initial-cluster-token=again");
        solder(&["snapshot", "restore", file, &data_dir, &name, &cluster, &url, token]);
    }
    all.iter().for_each(|name| boards.respawn_with_members(name, &all, &[]));
    assert_eq!(boards.value("z", "k").as_deref(), Some("v"));
    boards.put("x", "new", "1");
    assert_eq!(boards.value("y", "new").as_deref(), Some("1"));
    until("all members are in the member list", || boards.member_ids("z").keys().eq(all.iter()));
}
