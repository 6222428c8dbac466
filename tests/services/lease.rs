//! A board attaches its service instances to a lease, so that they disappear when it dies.
//! `benches/discovery.py` measures how long that takes.
//!
//! `solder service add web` makes the board `hall` publish the key `services/web/hall`. That key's
//! lease must outlast an election, during which it cannot be renewed.

use serde_json::json;
use test_support::client::b64;
use test_support::{Server, require, wait};

/// Returns the TTL of the lease that the instance of `web` is attached to.
fn granted_ttl_s(server: &Server) -> Option<u64> {
    let mut client = server.client();
    let range = client.call("/v3/kv/range", &json!({"key": b64(b"services/web/hall")})).ok()?;
    let request = json!({"ID": range["kvs"][0].get("lease")?});

    let lease = client.call("/v3/lease/timetolive", &request).ok()?;
    lease["grantedTTL"].as_str()?.parse().ok()
}

#[test]
#[ignore = "slow"]
fn lease_ttl_follows_the_election_timeout() {
    require::solder();
    let mut server = Server::new().args("--no-mdns --name=hall");
    server.use_real_time();
    server.start();
    let cli = server.cli();

    cli.ok("service add web");
    wait::until("the TTL is the minimum", || granted_ttl_s(&server) == Some(6));

    // The TTL is three election timeouts, but at least 6 s and at most 15 s.
    for (election_ms, ttl_s) in [(3000, 9), (8000, 15), (1000, 6)] {
        cli.ok(format!("cluster set --heartbeat-interval=100 --election-timeout={election_ms}"));
        wait::until("the key moves to a new lease", || granted_ttl_s(&server) == Some(ttl_s));
    }
}
