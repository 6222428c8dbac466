//! Learners are fed by other members than the leader, also while those are killed and stopped.
//!
//! `LEARNERS=40 ROUNDS=150` is for a long run.

use std::collections::BTreeMap;
use std::thread;
use std::time::{Duration, Instant};

use rustix::process::Signal;
use serde_json::json;
use test_support::client::CallError;
use test_support::cluster::{Cluster, unsigned};
use test_support::http::{Connection, Request};
use test_support::random::env_number;
use test_support::skip::print_uncaptured;
use test_support::wait::until_ok;
use test_support::watch::ResumingWatch;

use super::scale::{Fleet, solder};

const PATIENCE: Duration = Duration::from_secs(180);

/// Waits until the leader feeds no learner. Gives the places of the sources, each with the number
/// of its learners.
fn sources(cluster: &Cluster, ids: &[u64]) -> BTreeMap<usize, usize> {
    cluster.boards[3].client().retry(PATIENCE, |client| {
        let answer = client.call("/v3/cluster/positions", &json!({}))?;
        let place = |id| ids.iter().position(|known| *known == unsigned(id));
        let positions = answer["positions"].as_array().into_iter().flatten();
        let fed: BTreeMap<usize, usize> =
            positions.filter_map(|one| place(&one["ID"]).zip(place(&one["source"]))).collect();
        let mut sources = BTreeMap::new();
        for learner in 3..ids.len() {
            // Only the leader has no source.
            let source = fed.get(&learner).filter(|source| fed.contains_key(source));
            *sources
                .entry(*source.ok_or_else(|| CallError::NotSent(format!("{fed:?}")))?)
                .or_default() += 1;
        }
        Ok(sources)
    })
}

#[test]
fn watches_on_learners_outlive_their_sources() {
    // A learner leaves a source whose heartbeat is three intervals late, and then stays with the
    // leader for longer each time. With the default interval, a busy machine causes that.
    let voters = Fleet::found(3, false);
    let endpoint = format!("--endpoints={}", voters.cluster.address(0));
    solder(&["cluster", "set", "--heartbeat-interval=400", "--election-timeout=4000", &endpoint]);

    let mut cluster = voters.grow(env_number("LEARNERS").unwrap_or(4)).cluster;
    let status = |place: usize| {
        cluster.boards[place]
            .client()
            .retry(PATIENCE, |client| client.call("/v3/maintenance/status", &json!({})))
    };
    let ids: Vec<u64> = (0..cluster.boards.len())
        .map(|place| unsigned(&status(place)["header"]["member_id"]))
        .collect();
    sources(&cluster, &ids);
    let learner = cluster.boards[3].address();
    until_ok(PATIENCE, || {
        let list = solder(&["member", "list", "--positions", "--endpoints", &learner.to_string()]);
        if list.matches(", from m").count() == ids.len() - 1 { Ok(()) } else { Err(list) }
    });
    let metrics = Connection::open(learner)
        .and_then(|mut connection| connection.call(&Request::get("/metrics")));
    assert!(metrics.expect("it serves").text().contains("\nsolder_source{source="));
    let mut watches: Vec<ResumingWatch> =
        cluster.boards.iter().map(|member| ResumingWatch::new(member.address(), b"k", 1)).collect();
    let (mut chance, mut events, mut longest) =
        (fastrand::Rng::with_seed(1), 0, [Duration::ZERO; 2]);
    for round in 0..env_number("ROUNDS").unwrap_or(3_usize) {
        let sources = sources(&cluster, &ids);
        assert!(sources.values().all(|count| *count <= 8), "{sources:?}");
        let victim = chance.choice(sources.into_keys()).expect("a source");
        let voter = &cluster.boards[(victim + 1) % 3];
        let (mut client, mut load, is_stopped) = (voter.client(), voter.client(), round % 3 == 2);
        // A put that fails may count or not: the watches are compared with each other.
        let load = thread::spawn(move || {
            (0..300).for_each(|step: u32| drop(load.put(b"k", &step.to_be_bytes())))
        });
        thread::sleep(Duration::from_millis(chance.u64(..100)));
        let begun = Instant::now();
        // A stopped process closes no connection, like a board without power.
        cluster.boards[victim].signal(if is_stopped { Signal::STOP } else { Signal::KILL });
        let revision = client.retry(PATIENCE, |client| client.put(b"k", b"after"));
        while watches
            .iter()
            .enumerate()
            .any(|(place, watch)| place != victim && watch.last_revision() < revision)
        {
            assert!(begun.elapsed() < PATIENCE, "round {round}: a learner is not fed again");
            thread::sleep(Duration::from_millis(5));
        }
        longest[usize::from(is_stopped)] = longest[usize::from(is_stopped)].max(begun.elapsed());
        cluster.boards[victim].kill();
        cluster.boards[victim].start();
        load.join().expect("no panic");
        let last = client.retry(PATIENCE, |client| client.put(b"k", b"last"));
        let told: Vec<_> = watches.iter_mut().map(|watch| watch.wait_for_revision(last)).collect();
        assert!(told[0].is_sorted_by(|one, next| one.revision < next.revision), "round {round}");
        assert!(
            told.iter().all(|changes| *changes == told[0]),
            "round {round}: the watches differ"
        );
        events += told[0].len();
    }
    let [killed, stopped] = longest;
    print_uncaptured(&format!(
        "{events} events on each member; all were fed again within {killed:.2?} after a kill, {stopped:.2?} after a stop"
    ));
}
