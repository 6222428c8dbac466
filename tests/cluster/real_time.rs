//! The product's long waits at their real length. All other tests shorten them.
//!
//! Each test checks that the wait ends, and that it does not end early. A busy machine can only
//! make it end later.

use std::fs;
use std::time::{Duration, Instant};

use serde_json::json;
use test_support::client::{b64, prefix_end};
use test_support::cluster::Cluster;
use test_support::program::skip_on_etcd;
use test_support::wait::{TIMEOUT, until_ok};

/// Three members, of which `c` has this config file.
fn cluster_with(config: &str) -> Cluster {
    let mut cluster = Cluster::named(&["a", "b", "c"]);
    cluster.boards.iter_mut().for_each(|board| board.use_real_time());
    let file = cluster.dir("c").join("solder.toml");
    fs::write(&file, config).expect("a file");
    cluster.set_env("c", "SOLDER_CONFIG_FILE", file.to_str().expect("text"));
    cluster.bootstrap()
}

/// Kills `c` once it has a key with a lease below `prefix`. Checks the lease's TTL, and that the
/// key lasts at least half as long: a lease is renewed after at most a third of its TTL.
fn assert_outlives_its_board(mut cluster: Cluster, prefix: &str, ttl: Duration) {
    let lease = |cluster: &Cluster| {
        let range = json!({"key": b64(prefix.as_bytes()), "range_end": b64(&prefix_end(prefix.as_bytes()))});
        let answer = cluster.call("a", "/v3/kv/range", &range);
        answer["kvs"].as_array().into_iter().flatten().find_map(|key| key.get("lease").cloned())
    };
    let id = until_ok(TIMEOUT, || lease(&cluster).ok_or("no key has a lease"));
    let granted = cluster.call("a", "/v3/lease/timetolive", &json!({"ID": id}));
    assert_eq!(granted["grantedTTL"], ttl.as_secs().to_string());
    cluster.kill("c");
    let killed = Instant::now();
    until_ok(ttl + TIMEOUT, || lease(&cluster).map_or(Ok(()), Err));
    assert!(killed.elapsed() >= ttl / 2, "the key expired after {:?}", killed.elapsed());
}

#[test]
fn a_voter_can_be_added_after_5_s_of_stable_connections() {
    let start = Instant::now();
    let mut cluster = cluster_with("");
    let fourth = cluster.add_board("d");
    cluster.add_member("a", fourth, false);
    assert!(start.elapsed() >= Duration::from_secs(5), "added after {:?}", start.elapsed());
}

#[test]
fn a_service_outlives_its_board_by_6_s() {
    if !skip_on_etcd() {
        let cluster = cluster_with("[services.web]\nport = 8080\n");
        assert_outlives_its_board(cluster, "services/", Duration::from_secs(6));
    }
}

#[test]
#[cfg(feature = "gpio")]
fn a_device_state_outlives_its_board_by_60_s() {
    if !skip_on_etcd() {
        let cluster = cluster_with(
            "gpio = \"simulated\"\n[devices.lamp]\nline = \"GPIO17\"\ndirection = \"output\"\n",
        );
        assert_outlives_its_board(cluster, "devices/", Duration::from_secs(60));
    }
}
