//! Calls between members follow the election timeout. The tests use the manual's settings for
//! mobile data.

use std::io::{Read as _, Write as _};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, mpsc};
use std::thread;
use std::time::{Duration, Instant};

use serde_json::json;
use test_support::{Cluster, assert_contains, require};

const SET_MOBILE_TIMEOUTS: &str = "cluster set --heartbeat-interval 500 --election-timeout 5000";

/// Returns an address that forwards to `target`, and delays the data in each direction.
fn spawn_proxy(target: SocketAddr, delay_ms: Arc<AtomicU64>) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    thread::spawn(move || {
        for near in listener.incoming().flatten() {
            let Ok(far) = TcpStream::connect(target) else { continue };
            forward(near.try_clone().unwrap(), far.try_clone().unwrap(), delay_ms.clone());
            forward(far, near, delay_ms.clone());
        }
    });
    address
}

fn forward(mut from: TcpStream, mut to: TcpStream, delay_ms: Arc<AtomicU64>) {
    let (sender, in_transit) = mpsc::channel();
    thread::spawn(move || {
        let mut buffer = [0; 4096];
        while let Ok(length @ 1..) = from.read(&mut buffer) {
            let due = Instant::now() + Duration::from_millis(delay_ms.load(Ordering::Relaxed));
            let _ = sender.send((due, buffer[..length].to_vec()));
        }
    });
    thread::spawn(move || {
        for (due, data) in in_transit {
            thread::sleep(due.saturating_duration_since(Instant::now()));
            let _ = to.write_all(&data);
        }
        let _ = to.shutdown(Shutdown::Both);
    });
}

fn two_members_behind_proxies(delay_ms: &Arc<AtomicU64>) -> Cluster {
    let mut cluster = Cluster::named(&["m0", "m1"]);
    let members = [0, 1].map(|member| {
        let target = cluster.peer_url(member).trim_start_matches("http://").parse().unwrap();
        format!("m{member}=http://{}", spawn_proxy(target, delay_ms.clone()))
    });

    let initial_cluster = format!("--initial-cluster={}", members.join(","));
    for member in cluster.all() {
        cluster.spawn_with_flags(member, &[&format!("--name=m{member}"), &initial_cluster]);
    }
    cluster
}

#[test]
fn a_follower_renews_a_lease_over_a_round_trip_of_600_ms() {
    require::solder();
    let delay_ms = Arc::default();
    let cluster = two_members_behind_proxies(&delay_ms);
    let follower = cluster.follower();
    cluster.cli(follower).retry(SET_MOBILE_TIMEOUTS);
    cluster.call(follower, "/v3/lease/grant", &json!({"ID": 7, "TTL": 600}));

    delay_ms.store(300, Ordering::Relaxed);

    assert_contains(&cluster.cli(follower).ok("lease keep-alive --once 7"), "TTL(600)");
}

#[test]
fn status_names_a_member_whose_conditions_are_missing() {
    require::solder();
    let cluster = Cluster::with_voters(3);
    let (leader, follower) = (cluster.leader(), cluster.follower());
    cluster.cli(leader).ok(SET_MOBILE_TIMEOUTS);

    // The member counts as online for another ten seconds.
    cluster.pause(follower);

    let status = cluster.cli(leader).run("status -w json --command-timeout 30s");
    assert_contains(&status.stdout, "board-unresponsive");
}
