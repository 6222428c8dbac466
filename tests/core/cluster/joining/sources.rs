//! To spare the leader, a learner receives its entries from another member, called its *source*.
//! Watches on learners must miss nothing when a source crashes or freezes.
//!
//! `LEARNERS=40 ROUNDS=150` is for a long run.
//!
//! The members are real processes on loopback, named `m0`, `m1` and so on, with the voters first.

use std::collections::BTreeMap;
use std::thread;
use std::time::Duration;

use serde_json::json;
use test_support::cluster::u64_or_zero;
use test_support::http::{Connection, Request};
use test_support::watch::ResumingWatch;
use test_support::{Client, Cluster, assert_contains, random, wait};

use super::fixture::loopback::{self, EMPTY_CONFIG};

const VOTERS: usize = 3;
const FIRST_LEARNER: usize = VOTERS;
/// Solder's limit on the number of learners that one member relays to.
const LEARNERS_PER_SOURCE_MAX: usize = 8;
const KEY: &[u8] = b"k";
const FIRST_REVISION: i64 = 1;
const ROUNDS: u64 = 3;

/// A learner that has lost a source can stay with the leader for a long time.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(180);

#[test]
#[ignore = "slow"]
fn watches_on_learners_survive_failures_of_their_sources() {
    let mut cluster = start_cluster();
    let ids: Vec<u64> = (0..cluster.size()).map(|member| cluster.id(member)).collect();
    wait_for_sources(&cluster, &ids);
    assert_learner_reports_sources(&cluster);

    let mut watches = Vec::new();
    for address in cluster.addresses() {
        watches.push(ResumingWatch::new(address, KEY, FIRST_REVISION));
    }

    let mut rng = fastrand::Rng::with_seed(1);
    for round in 0..random::rounds(ROUNDS, ROUNDS) {
        let sources = wait_for_sources(&cluster, &ids);
        assert!(sources.values().all(|&count| count <= LEARNERS_PER_SOURCE_MAX), "{sources:?}");
        let victim = rng.choice(sources.into_keys()).unwrap();
        // The victim may be a voter or a learner. This is a different member in either case.
        let other_voter = (victim + 1) % VOTERS;

        // The source fails during a burst of writes. A frozen process keeps its connections open,
        // like a board that has lost power.
        let burst_client = cluster.client(other_voter);
        let burst = thread::spawn(move || write_burst(burst_client));
        thread::sleep(Duration::from_millis(rng.u64(..100)));
        let freezes_victim = round % 3 == 2;
        if freezes_victim {
            cluster.pause(victim);
        } else {
            cluster.kill(victim);
        }

        // All other members receive new writes while the source is still down.
        let revision = put(&cluster, other_voter, b"after");
        for member in cluster.all_but(victim) {
            wait_for_watch(&watches[member], member, revision);
        }

        // A frozen victim is still running, and must exit before it can start again.
        cluster.kill(victim);
        cluster.server_mut(victim).start();
        burst.join().unwrap();
        assert_same_events(&mut watches, put(&cluster, other_voter, b"last"));
    }
}

fn start_cluster() -> Cluster {
    // A learner leaves a source whose heartbeat is three intervals late, and then stays with the
    // leader for longer each time. With the default interval, a busy machine causes that, so the
    // test sets a longer interval.
    let mut cluster = loopback::form_cluster(VOTERS, EMPTY_CONFIG);
    cluster.cli(0).ok("cluster set --heartbeat-interval=400 --election-timeout=4000");

    loopback::add_learners(&mut cluster, random::env_number("LEARNERS").unwrap_or(4), EMPTY_CONFIG);
    cluster
}

/// Waits until every learner has a source other than the leader. `ids` has each member's ID.
/// Returns the index of each source, and how many learners it feeds.
fn wait_for_sources(cluster: &Cluster, ids: &[u64]) -> BTreeMap<usize, usize> {
    wait::until_ok(RECOVERY_TIMEOUT, || {
        let source_of = read_sources(cluster, ids);

        let mut learner_counts = BTreeMap::new();
        for learner in FIRST_LEARNER..ids.len() {
            match source_of.get(&learner) {
                // Only the leader has no source itself.
                Some(&source) if source_of.contains_key(&source) => {
                    *learner_counts.entry(source).or_default() += 1;
                }
                _ => return Err(source_of),
            }
        }
        Ok(learner_counts)
    })
}

/// Maps the index of each member to the index of its source.
fn read_sources(cluster: &Cluster, ids: &[u64]) -> BTreeMap<usize, usize> {
    let index_of = |id: u64| ids.iter().position(|&known| known == id);
    let response = cluster.call(FIRST_LEARNER, "/v3/cluster/positions", &json!({}));

    let mut source_of = BTreeMap::new();
    for position in response["positions"].as_array().into_iter().flatten() {
        if let Some(member) = index_of(u64_or_zero(&position["ID"]))
            && let Some(source) = index_of(u64_or_zero(&position["source"]))
        {
            source_of.insert(member, source);
        }
    }
    source_of
}

fn assert_learner_reports_sources(cluster: &Cluster) {
    // Every member but the leader has a source, such as "from m1".
    cluster.cli(FIRST_LEARNER).wait_for("member list --positions", |list| {
        list.matches(", from m").count() == cluster.size() - 1
    });

    let mut connection = Connection::open(cluster.address(FIRST_LEARNER)).unwrap();
    let metrics = connection.call(&Request::get("/metrics")).unwrap();
    assert_contains(metrics.text(), "\nsolder_source{source=");
}

/// A failed put may or may not be applied. That is fine: the watches only have to agree.
fn write_burst(mut client: Client) {
    for number in 0..300_u32 {
        let _ = client.put(KEY, &number.to_be_bytes());
    }
}

/// Returns the revision of the write.
fn put(cluster: &Cluster, member: usize, value: &[u8]) -> i64 {
    cluster.client(member).retry(RECOVERY_TIMEOUT, |client| client.put(KEY, value))
}

#[track_caller]
fn wait_for_watch(watch: &ResumingWatch, member: usize, revision: i64) {
    wait::until_ok(RECOVERY_TIMEOUT, || {
        let received = watch.last_revision();
        if received >= revision { Ok(()) } else { Err(format!("m{member} at {received}")) }
    });
}

/// Checks that all watches have received the same events up to `revision`, in order.
fn assert_same_events(watches: &mut [ResumingWatch], revision: i64) {
    let expected = watches[0].wait_for_revision(revision);
    assert!(expected.is_sorted_by(|event, next| event.revision < next.revision));

    for (member, watch) in watches.iter_mut().enumerate().skip(1) {
        assert!(watch.wait_for_revision(revision) == expected, "m{member} differs from m0");
    }
}
