//! Many lease renewals on one stream.

use serde_json::{Value, json};
use test_support::cluster::u64_or_zero;
use test_support::http::Request;
use test_support::{Cluster, require};

use crate::cluster::helpers::metrics::Metrics;
use crate::cluster::helpers::requests::send;

const RENEWALS: u64 = 2500;

/// The only lease that exists. Its ID is also its position in the stream.
const LEASE: u64 = 1700;

#[test]
#[ignore = "slow"]
fn renewals_share_their_quorum_rounds() {
    require::solder();
    let cluster = Cluster::with_voters(3).bootstrap();
    let leader = cluster.leader();
    let followers = cluster.all_but(leader);
    cluster.call(leader, "/v3/lease/grant", &json!({"ID": LEASE, "TTL": 200}));

    // Each round sends a heartbeat of over 20 bytes to the member that serves no client.
    let series =
        format!(r#"etcd_network_peer_sent_bytes_total{{To="{:x}"}}"#, cluster.id(followers[1]));
    let sent_bytes = || Metrics::scrape(&cluster, leader).value(&series).unwrap() as u64;

    for member in [leader, followers[0]] {
        let before = sent_bytes();
        renew_on_one_stream(&cluster, member);

        let bytes = sent_bytes() - before;
        assert!(bytes < 5 * RENEWALS, "{bytes} bytes for the renewals at member {member}");
    }
}

fn renew_on_one_stream(cluster: &Cluster, member: usize) {
    let body: String = (0..RENEWALS).map(|id| json!({"ID": id}).to_string()).collect();
    let request = Request::post("/v3/lease/keepalive", body.as_bytes());
    let response = send(cluster.address(member), &request);

    let mut messages = serde_json::Deserializer::from_str(&response.text).into_iter::<Value>();
    for id in 0..RENEWALS {
        let result = &messages.next().unwrap().unwrap()["result"];
        assert_eq!(u64_or_zero(&result["ID"]), id);
        assert_eq!(u64_or_zero(&result["TTL"]), if id == LEASE { 200 } else { 0 });
    }
    assert!(messages.next().is_none());
}
