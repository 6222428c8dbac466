//! Solder's long waits at their real length. Other tests run them three times faster.
//!
//! Each test checks that the wait ends, and that it does not end early. A busy machine can only
//! make it end later.
//!
//! A board publishes its services and GPIO devices as keys with a lease, so the keys disappear when
//! the board dies.

use std::fs;
use std::net::TcpListener;
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use test_support::client::{b64, prefix_end};
use test_support::{Cluster, require, wait};

use super::helpers::requests::elements;

/// Starts the members `a`, `b` and `c`. Only `c` gets the config file.
fn start_cluster(config: &str) -> Cluster {
    let mut cluster = Cluster::named(&["a", "b", "c"]);
    for server in &mut cluster.boards {
        server.use_real_time();
    }

    let config_file = cluster.dir("c").join("solder.toml");
    fs::write(&config_file, config).unwrap();
    cluster.set_env("c", "SOLDER_CONFIG_FILE", config_file.to_str().unwrap());
    cluster.bootstrap()
}

/// Returns the ID of a lease that is attached to a key with this prefix.
fn find_lease(cluster: &Cluster, prefix: &[u8]) -> Option<Value> {
    let request = json!({"key": b64(prefix), "range_end": b64(&prefix_end(prefix))});
    let response = cluster.call("a", "/v3/kv/range", &request);
    elements(&response["kvs"]).iter().find_map(|key| key.get("lease").cloned())
}

/// Checks that `c` publishes a key with this prefix and TTL. Then kills `c`, and waits until the
/// key expires.
fn assert_key_expires_after_crash(mut cluster: Cluster, prefix: &[u8], ttl: Duration) {
    let id = wait::until_ok(wait::TIMEOUT, || find_lease(&cluster, prefix).ok_or("no lease"));
    let lease = cluster.call("a", "/v3/lease/timetolive", &json!({"ID": id}));
    assert_eq!(lease["grantedTTL"], ttl.as_secs().to_string());

    cluster.kill("c");
    let killed_at = Instant::now();
    wait::until_ok(ttl + wait::TIMEOUT, || match find_lease(&cluster, prefix) {
        Some(id) => Err(format!("lease {id} has not expired")),
        None => Ok(()),
    });

    // A lease is renewed after at most a third of its TTL, so more than half of the TTL was left.
    let elapsed = killed_at.elapsed();
    assert!(elapsed >= ttl / 2, "the key expired after {elapsed:?}");
}

/// As in etcd, a cluster rejects a new voter until its members have been connected for 5 s.
#[test]
#[ignore = "slow"]
fn voter_can_be_added_after_5_s_of_stable_connections() {
    let start = Instant::now();
    let mut cluster = start_cluster("");
    cluster.add_board("d");

    // This retries until the cluster accepts the request.
    let is_learner = false;
    cluster.add_member("a", "d", is_learner);

    assert!(start.elapsed() >= Duration::from_secs(5), "added after {:?}", start.elapsed());
}

#[test]
#[ignore = "slow"]
fn service_expires_6_s_after_its_board_dies() {
    require::solder();
    let service = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = service.local_addr().unwrap().port();
    let cluster = start_cluster(&format!("[services.web]\nport = {port}\n"));

    assert_key_expires_after_crash(cluster, b"services/", Duration::from_secs(6));
}

#[test]
#[ignore = "slow"]
#[cfg(feature = "gpio")]
fn device_state_expires_60_s_after_its_board_dies() {
    require::solder();
    let cluster = start_cluster(
        r#"
        gpio = "simulated"
        [devices.lamp]
        line = "GPIO17"
        direction = "output"
        "#,
    );

    assert_key_expires_after_crash(cluster, b"devices/", Duration::from_secs(60));
}
