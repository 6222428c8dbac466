//! The lease that removes a dead board's instances. `benches/discovery.py` measures the times.

use serde_json::json;
use test_support::client::b64;
use test_support::program::skip_on_etcd;
use test_support::server::Server;
use test_support::wait::until;

use crate::cli::board::Board;

/// The TTL of the lease that `web` is attached to, in seconds.
fn granted_ttl(server: &Server) -> Option<u64> {
    let mut client = server.client();
    let range = client.call("/v3/kv/range", &json!({"key": b64(b"services/web/hall")})).ok()?;
    let request = json!({"ID": range["kvs"][0].get("lease")?});

    let lease = client.call("/v3/lease/timetolive", &request).ok()?;
    lease["grantedTTL"].as_str()?.parse().ok()
}

#[test]
fn the_lease_follows_the_clusters_election_timeout() {
    if skip_on_etcd() {
        return;
    }
    let home = tempfile::tempdir().expect("a directory");
    let mut board = Board(Server::in_dir(home.path()).args(["--no-mdns", "--name=hall"]));
    board.0.use_real_time();
    board.0.start();

    board.ok(&["service", "add", "web"]);
    until("the TTL is the minimum", || granted_ttl(&board.0) == Some(6));

    for (election_ms, ttl_s) in [("3000", 9), ("8000", 15), ("1000", 6)] {
        board.ok(&[
            "cluster",
            "set",
            "--heartbeat-interval=100",
            "--election-timeout",
            election_ms,
        ]);
        until("the key moves to a new lease", || granted_ttl(&board.0) == Some(ttl_s));
    }
}
