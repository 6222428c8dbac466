//! A member's card is replaced by an older copy of it.

use std::fs;
use std::path::Path;
use std::process::Command;

use test_support::cluster::Cluster;
use test_support::program::skip_on_etcd;

use super::commands::run_at;
use super::{get, post, until};

fn copy(from: &Path, to: &Path) {
    let copied = Command::new("cp").arg("-a").args([from, to]).status().expect("cp runs");
    assert!(copied.success(), "{copied}");
}

#[test]
fn an_older_card_is_refilled_and_counts_again() {
    if skip_on_etcd() {
        return;
    }
    let mut cluster = Cluster::with_voters(3);
    let old = cluster.follower();
    let data = cluster.data_dir(old);
    let image = data.with_extension("image");
    cluster.stop(old);
    copy(&data, &image);
    cluster.spawn(old);
    cluster.leader();
    cluster.client(0).put(b"a", b"1").expect("a put");
    until("it has it", || value(&cluster, old) == "MQ==");
    cluster.kill(old);
    fs::remove_dir_all(&data).expect("it is there");
    fs::rename(&image, &data).expect("the same directory");

    cluster.spawn(old);
    cluster.leader();
    until("it is refilled", || {
        value(&cluster, old) == "MQ==" && get(cluster.address(old), "/readyz").0 == 200
    });
    let log = fs::read_to_string(cluster.dir(old).join("server.log")).expect("it has a log");
    assert!(log.contains("this board's storage was rolled back"), "{log}");
    // Now this member is needed for a majority.
    let leader = cluster.leader();
    let other = (0..3).find(|place| ![leader, old].contains(place)).expect("three");
    cluster.kill(other);
    cluster.client(leader).put(b"a", b"2").expect("two of three are there");
    until("it follows", || value(&cluster, old) == "Mg==");
}

/// The value in this board's own data.
fn value(cluster: &Cluster, place: usize) -> String {
    let (_, answer) =
        post(cluster.address(place), "/v3/kv/range", r#"{"key":"YQ==","serializable":true}"#);
    answer["kvs"][0]["value"].as_str().map_or_else(String::new, str::to_owned)
}

/// Replaces the data of these stopped members by older copies.
fn take_back(cluster: &mut Cluster, members: &[usize], between: impl FnOnce(&mut Cluster)) {
    let images: Vec<_> = members
        .iter()
        .map(|&place| {
            let data = cluster.data_dir(place);
            let image = data.with_extension("image");
            copy(&data, &image);
            (data, image)
        })
        .collect();
    members.iter().for_each(|&place| cluster.spawn(place));
    between(cluster);
    members.iter().for_each(|&place| cluster.kill(place));
    for (data, image) in images {
        fs::remove_dir_all(&data).expect("it is there");
        fs::rename(image, data).expect("the same directory");
    }
}

#[test]
fn a_majority_of_older_cards_needs_an_operator() {
    if skip_on_etcd() {
        return;
    }
    let mut cluster = Cluster::with_voters(3);
    cluster.stop(1);
    cluster.stop(2);
    take_back(&mut cluster, &[1, 2], |cluster| {
        cluster.leader();
        cluster.client(0).put(b"a", b"1").expect("a put");
        until("all have it", || (0..3).all(|place| value(cluster, place) == "MQ=="));
    });
    cluster.spawn(1);
    cluster.spawn(2);
    for place in 0..3 {
        until("it names the newest board", || {
            let text = refused_put(&cluster, place);
            text.contains("no leader: 3 of 3 voters are reachable")
                && text.contains("2 of 3 voters was rolled back (m1, m2)")
                && text.contains("`sudo solder recover` on m0")
                && text.contains("--force-new-cluster")
        });
    }
    assert_eq!(value(&cluster, 0), "MQ==", "nothing is lost");
}

/// After a power cut, no board remembers another one. The longest log is elected, without an
/// operator.
#[test]
fn after_a_power_cut_the_newest_card_wins() {
    let mut cluster = Cluster::with_voters(3);
    cluster.stop(1);
    cluster.stop(2);
    take_back(&mut cluster, &[1, 2], |cluster| {
        let leader = cluster.leader();
        cluster.client(leader).put(b"a", b"1").expect("a put");
        until("all have it", || (0..3).all(|place| value(cluster, place) == "MQ=="));
        // A member can apply an entry before its WAL has it. Without member 2, a put waits for
        // member 0 to sync.
        cluster.kill(2);
        cluster.put(0, "b", "1");
    });
    cluster.kill(0);
    (0..3).for_each(|place| cluster.spawn(place));
    cluster.leader();
    until("all have it again", || (0..3).all(|place| value(&cluster, place) == "MQ=="));
}

#[test]
fn an_only_voter_that_is_older_than_its_learner_takes_no_writes() {
    if skip_on_etcd() {
        return;
    }
    let mut cluster = Cluster::with_voters(1);
    let (learner, _) = cluster.join_learner();
    cluster.client(0).put(b"a", b"1").expect("a put");
    until("the learner has it", || value(&cluster, learner) == "MQ==");
    cluster.stop(0);
    take_back(&mut cluster, &[0], |cluster| {
        cluster.leader();
        cluster.client(0).put(b"a", b"2").expect("a put");
        until("the learner has it", || value(cluster, learner) == "Mg==");
    });
    cluster.spawn(0);
    // On a busy machine, the learner connects later than the board waits for it, and until then the
    // board takes writes.
    until("the error names the member with newer data", || {
        let (_, _, text) = run_at(&cluster, 0..1, &["put", "b", "1", "--command-timeout=1s"]);
        text.contains("only voter, m0, rejects writes") && text.contains(" has newer data")
    });
    assert_eq!(value(&cluster, learner), "Mg==", "no write of the older data reached the learner");
}

/// The message of the command for a put that is refused.
fn refused_put(cluster: &Cluster, place: usize) -> String {
    let (status, _, errors) =
        run_at(cluster, place..place + 1, &["put", "b", "1", "--command-timeout=1s"]);
    assert_ne!(status, 0, "a board with older data has taken a write");
    errors
}
