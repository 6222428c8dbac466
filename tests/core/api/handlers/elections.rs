//! Elections: observers, and cases in which Solder deliberately differs from etcd.
//!
//! Each candidate in the election `door` owns the key `door/LEASE_ID`. The oldest key is the
//! leader.
//!
//! `server_with_leases(N)` starts a server with the leases 1 to N. `enqueue` starts a campaign that
//! must block, and returns its connection once its key exists. `is_quiet` checks that no response
//! arrives for 150 ms.

use serde_json::{Value, json};
use test_support::client::b64;
use test_support::http::Connection;
use test_support::{golden, wait};

use super::client::decode_text;
use super::locks::{enqueue, server_with_leases};

const CAMPAIGN: &str = "/v3/election/campaign";

fn campaign_request(lease: i64, value: &str) -> Value {
    json!({"name": b64(b"door"), "lease": lease.to_string(), "value": b64(value.as_bytes())})
}

#[track_caller]
fn assert_observes(observer: &mut Connection, key: &str, value: &str) {
    let kv = &observer.message()["result"]["kv"];
    assert_eq!(decode_text(&kv["key"]), key);
    assert_eq!(decode_text(&kv["value"]), value);
}

/// etcd would report this candidate as the leader.
#[test]
fn a_campaign_fails_when_its_lease_is_revoked() {
    let server = server_with_leases(2);
    server.call(CAMPAIGN, campaign_request(1, "a"));
    let mut candidate = enqueue(&server, CAMPAIGN, campaign_request(2, "b"));

    server.revoke_lease(2);

    let response = candidate.receive();
    assert_eq!(response.status, 500);
    assert_eq!(response.json()["message"], "election: not leader");
    golden::assert_message("response", response.text());
}

#[test]
fn an_observer_sees_each_leader_and_only_the_values_of_leaders() {
    let server = server_with_leases(4);
    let mut observer =
        server.start_request("POST", "/v3/election/observe", &[], json!({"name": b64(b"door")}));
    assert!(observer.is_quiet());

    // The response head arrives with the first leader.
    server.call(CAMPAIGN, campaign_request(1, "a"));
    observer.head();
    assert_observes(&mut observer, "door/1", "a");
    server.call(CAMPAIGN, campaign_request(1, "b"));
    assert_observes(&mut observer, "door/1", "b");

    // Candidate 2 changes its value while it waits, so the observer never sees "c".
    let mut second = enqueue(&server, CAMPAIGN, campaign_request(2, "c"));
    let _third = enqueue(&server, CAMPAIGN, campaign_request(3, "d"));
    let mut second_again = server.start_request("POST", CAMPAIGN, &[], campaign_request(2, "e"));
    wait::until("candidate 2 has its new value", || server.get("/kv/door/2").text() == "e");
    assert!(second_again.is_quiet());

    server.revoke_lease(1);
    assert_observes(&mut observer, "door/2", "e");
    assert_eq!(second.receive().status, 200);
    server.revoke_lease(2);
    assert_observes(&mut observer, "door/3", "d");

    // The stream continues after a time without any candidate.
    server.revoke_lease(3);
    server.call(CAMPAIGN, campaign_request(4, "f"));
    assert_observes(&mut observer, "door/4", "f");
}

/// etcd would move the key to a new lease of 60 seconds.
#[test]
fn proclaim_without_a_lease_keeps_the_leaders_lease() {
    let server = server_with_leases(1);
    let campaign = server.call(CAMPAIGN, campaign_request(1, "a"));
    let leader = json!({"key": campaign["leader"]["key"], "rev": campaign["leader"]["rev"]});

    server.call("/v3/election/proclaim", json!({"leader": leader, "value": b64(b"b")}));

    let kv = &server.call("/v3/election/leader", json!({"name": b64(b"door")}))["kv"];
    assert_eq!(kv["lease"], "1");
    assert_eq!(kv["value"], b64(b"b"));
}
