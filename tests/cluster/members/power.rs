//! All members lose their power, and only one comes back.

use std::fs;
use std::net::TcpStream;

use serde_json::{Value, json};
use test_support::client::number;
use test_support::cluster::Cluster;
use test_support::program::skip_on_etcd;

use super::{PATIENCE, get, until};

const KEYS: u64 = 20;

fn put(cluster: &Cluster, at: usize, number: u64) {
    cluster.client(at).put(format!("key/{number:02}").as_bytes(), b"value").expect("a put");
}

/// The number of keys in its own data, and the revision.
fn shown(cluster: &Cluster, at: usize) -> (i64, i64) {
    let request = json!({"key": "a2V5Lw==", "range_end": "a2V5MA==", "count_only": true, "serializable": true});
    let answer = cluster.client(at).retry(PATIENCE, |client| client.call("/v3/kv/range", &request));
    let count = answer.get("count").map_or(0, |count| number(count).expect("a number"));
    (count, number(&answer["header"]["revision"]).expect("a number"))
}

/// Stops all members once each has everything. Each then notes in its log what is committed.
fn stop_all(cluster: &mut Cluster) {
    for place in 0..3 {
        until("it has all", || shown(cluster, place).0 == KEYS as i64);
    }
    (0..3).for_each(|place| cluster.terminate(place));
}

/// The database is written every five minutes, so it has nothing yet: the data comes from the log.
#[test]
fn a_lone_member_shows_acknowledged_writes() {
    let mut cluster = Cluster::with_voters(3);
    let leader = cluster.leader();
    (1..=KEYS).for_each(|number| put(&cluster, leader, number));
    stop_all(&mut cluster);
    for place in 0..3 {
        cluster.spawn(place);
        assert_eq!(shown(&cluster, place), (KEYS as i64, KEYS as i64 + 1), "keys, revision");
        assert_eq!(get(cluster.address(place), "/livez").0, 200);
        cluster.kill(place);
    }
    (0..3).for_each(|place| cluster.spawn(place));
    cluster.leader();
    until("all is there", || (0..3).all(|place| shown(&cluster, place).0 == KEYS as i64));
}

/// Without a majority, a board serves at once everything that it knows to be committed. Reads wait
/// until that is applied, and the log says why.
#[test]
fn the_progress_of_a_start_is_reported() {
    if skip_on_etcd() {
        return;
    }
    let mut cluster = Cluster::with_voters(3);
    // With only two members running, each put waits until member 0 has synced it.
    cluster.kill(2);
    let leader = cluster.leader();
    (1..=KEYS).for_each(|number| put(&cluster, leader, number));
    // Each entry in the WAL records what was committed before it.
    put(&cluster, leader, KEYS + 1);
    (0..3).for_each(|place| cluster.kill(place));
    let held = cluster.dir(0).join("held");
    fs::write(&held, "").expect("its directory is there");
    cluster.set_env(0, "SOLDER_TEST_HOLD_AT", &format!("replay={}", held.display()));
    cluster.spawn(0);
    until("it listens", || TcpStream::connect(cluster.address(0)).is_ok());
    let ready = || match get(cluster.address(0), "/readyz").1 {
        Value::String(text) => text,
        json => json.to_string(),
    };
    let text = ready();
    assert!(text.contains("starting: replayed 0 of ") && text.contains("Reads wait"), "{text}");
    fs::remove_file(held).expect("it is there");
    assert_eq!(shown(&cluster, 0), (KEYS as i64, KEYS as i64 + 1), "keys, revision");
    assert!(!ready().contains("starting"), "{}", ready());
}

/// The mean number of bytes that a member writes to its WAL for a few single puts.
fn cost_of_puts(size: usize) -> u64 {
    const PUTS: u64 = 20;
    let cluster = Cluster::with_voters(size);
    let leader = cluster.leader();
    let replicate = |number: u64| {
        put(&cluster, leader, number);
        until("all have it", || (0..size).all(|place| shown(&cluster, place).0 == number as i64));
    };
    let written = || (0..size).map(|place| cluster.server(place).usage().wal_bytes()).sum::<u64>();
    // Once the first put is applied, the entries of the startup are written too.
    replicate(1);
    let before = written();
    (2..=PUTS).for_each(replicate);
    (written() - before) / size as u64
}

/// The commit index is written with the next put, so that it needs no write of its own.
#[test]
fn a_put_costs_a_card_no_more_with_other_members() {
    if skip_on_etcd() {
        return;
    }
    let (alone, with_others) = (cost_of_puts(1), cost_of_puts(3));
    assert!(with_others < alone + alone / 2, "{with_others} bytes, alone {alone}");
}
