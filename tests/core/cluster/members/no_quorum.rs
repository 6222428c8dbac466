//! Two of three members are dead. The remaining member still serves its local data. All other
//! requests fail, and Solder explains why.
//!
//! The members are called `m0` to `m2`. The explanation comes from the *condition* `no-quorum`: the
//! entry in `solder status` with the `details` of the problem and its `fix`.

use serde_json::{Value, json};
use test_support::client::b64;
use test_support::http::Request;
use test_support::program::is_etcd;
use test_support::{Cluster, assert_contains, assert_fields, require, wait};

use crate::cluster::helpers::errors::{self, NO_LEADER};
use crate::cluster::helpers::messages::{assert_golden, redact};
use crate::cluster::helpers::requests::{
    elements, get, next_message, open_watch, open_watch_requiring_leader, post, require_leader,
    send,
};
use crate::cluster::helpers::websocket::WebSocket;
use crate::cluster::helpers::{local_value, unreachable_url};

const SURVIVOR: usize = 0;
const LEASE_ID: &str = "77";

/// Kills members 1 and 2, and waits until the survivor notices and its explanation is final.
fn lose_quorum(cluster: &mut Cluster) {
    cluster.kill(1);
    cluster.kill(2);
    wait::until("the survivor has no leader", || cluster.wait_for_status(SURVIVOR).leader == 0);

    // A dying process resets the first attempt to reconnect, which is reported in other words.
    if !is_etcd() {
        wait::until("both members refuse connections", || {
            let condition = cluster.server(SURVIVOR).wait_for_condition("no-quorum");
            condition["details"].as_str().unwrap().matches("connection refused").count() == 2
        });
    }
}

/// Returns a cluster with one key and one lease, of which only the survivor is running.
fn cluster_without_quorum() -> Cluster {
    let mut cluster = Cluster::with_voters(3);
    cluster.put(SURVIVOR, "key", "value");
    cluster.call(SURVIVOR, "/v3/lease/grant", &json!({"ID": LEASE_ID, "TTL": "600"}));
    lose_quorum(&mut cluster);
    cluster
}

/// Asserts that `text` includes the details and the fix of the condition `no-quorum`. The details
/// name the reachable and the missing members.
#[track_caller]
fn assert_explains_lost_quorum(cluster: &Cluster, text: &str) {
    let condition = cluster.server(SURVIVOR).wait_for_condition("no-quorum");
    for field in ["details", "fix"] {
        assert_contains(&redact(text), &redact(condition[field].as_str().unwrap()));
    }
}

#[test]
#[ignore = "slow"]
fn reports_that_it_is_alive_but_not_ready() {
    let cluster = cluster_without_quorum();
    let address = cluster.address(SURVIVOR);

    let status = post(address, "/v3/maintenance/status", &json!({})).ok();
    assert_eq!(status["leader"], Value::Null);
    assert_eq!(status["errors"][0], NO_LEADER.message);

    let health = get(address, "/health");
    assert_eq!(health.status, 503);
    assert_eq!(health.json, json!({"health": "false", "reason": "RAFT NO LEADER"}));

    for path in ["/health?serializable=true", "/livez", "/version"] {
        assert_eq!(get(address, path).status, 200, "{path}");
    }
    assert_eq!(get(address, "/livez").text, "ok\n");

    let readiness = get(address, "/readyz");
    assert_eq!(readiness.status, 503);
    assert_contains(&readiness.text, "[-]linearizable_read failed: etcdserver: ");
    assert_contains(&readiness.text, "[+]serializable_read ok\n");
    assert!(readiness.text.ends_with("\n\n"), "{readiness:?}");

    if !is_etcd() {
        assert_explains_lost_quorum(&cluster, &readiness.text);
        assert_condition_names_missing_members(&cluster);
    }
}

fn assert_condition_names_missing_members(cluster: &Cluster) {
    let conditions = cluster.server(SURVIVOR).conditions("no-quorum");
    let [condition] = conditions.as_slice() else { panic!("{conditions:?}") };
    let details = condition["details"].as_str().unwrap();
    assert_golden("details", details);
    assert_golden("fix", condition["fix"].as_str().unwrap());

    for missing in ["m1", "m2"] {
        let peer_address = cluster.peer_url(missing).trim_start_matches("http://");
        assert_contains(details, &format!("{missing} ({peer_address}"));
    }
}

#[test]
#[ignore = "slow"]
fn serves_local_data_and_rejects_other_requests() {
    let cluster = cluster_without_quorum();
    let address = cluster.address(SURVIVOR);
    let key = json!({"key": b64(b"key")});

    assert_eq!(local_value(&cluster, SURVIVOR, "key").as_deref(), Some("value"));
    assert_eq!(post(address, "/v3/lease/leases", &json!({})).ok()["leases"][0]["ID"], LEASE_ID);
    let list = post(address, "/v3/cluster/member/list", &json!({})).ok();
    assert_eq!(elements(&list["members"]).len(), 3);

    // etcd reports a timeout after seven seconds. Solder may report the cause sooner.
    let linearizable = json!({"linearizable": true});
    for (path, body) in [("/v3/kv/range", &key), ("/v3/cluster/member/list", &linearizable)] {
        let response = post(address, path, body);
        assert!([errors::TIMED_OUT, NO_LEADER].contains(&response.error()), "{response:?}");
    }

    // The errors from here on differ by call, because each must match etcd's error for that call.
    let put = post(address, "/v3/kv/put", &key);
    assert_eq!(put.error(), errors::DEADLINE_EXCEEDED);
    if !is_etcd() {
        assert_explains_lost_quorum(&cluster, put.explanation());
    }

    for (path, body, error) in [
        ("/v3/cluster/member/add", json!({"peerURLs": [unreachable_url()]}), errors::UNHEALTHY),
        ("/v3/cluster/member/promote", json!({"ID": "1"}), NO_LEADER),
        ("/v3/maintenance/transfer-leadership", json!({}), errors::NOT_LEADER),
    ] {
        assert_eq!(post(address, path, &body).error(), error, "{path}");
    }
}

#[test]
#[ignore = "slow"]
fn only_a_write_that_times_out_says_that_it_may_still_apply() {
    require::solder();
    let cluster = cluster_without_quorum();
    let address = cluster.address(SURVIVOR);
    let key = json!({"key": b64(b"key")});
    let says_so =
        |request: &Request<'_>| send(address, request).text.contains("may still take effect");

    // The client's deadline passes.
    let headers = &[("Grpc-Timeout".to_owned(), "200m".to_owned())];
    for (path, body, is_write) in [
        ("/v3/kv/put", key.clone(), true),
        ("/v3/kv/txn", json!({"success": [{"request_put": key}]}), true),
        ("/v3/lease/revoke", json!({"ID": LEASE_ID}), true),
        ("/v3/kv/range", key.clone(), false),
        ("/v3/kv/txn", json!({"success": [{"request_range": key}]}), false),
        // This write waits for a read first, so it was never proposed.
        ("/v3/auth/role/add", json!({"name": "reader"}), false),
    ] {
        let body = body.to_string();
        let request = Request { headers, ..Request::post(path, body.as_bytes()) };
        assert_eq!(says_so(&request), is_write, "{path} {body}");
    }

    // The server gives up.
    assert!(says_so(&Request { method: "PUT", ..Request::post("/kv/key", b"new") }));
    assert!(!says_so(&Request::get("/kv/key")));
}

/// The error lets a client try another member.
#[test]
#[ignore = "slow"]
fn requests_that_require_a_leader_fail_while_other_watches_wait() {
    let mut cluster = Cluster::with_voters(3);
    let address = cluster.address(SURVIVOR);
    let headers = &require_leader();
    let key = json!({"key": b64(b"key")});
    let mut plain_watch = open_watch(address, &key);
    let mut leader_watch = open_watch_requiring_leader(address, &key);

    lose_quorum(&mut cluster);

    let error = json!({"code": NO_LEADER.grpc_code, "message": NO_LEADER.message});
    assert_fields(&next_message(&mut leader_watch)["error"], &error);

    for (path, body) in [
        ("/v3/watch", json!({"create_request": key}).to_string()),
        ("/v3/kv/range", json!({"key": b64(b"key"), "serializable": true}).to_string()),
    ] {
        let response = send(address, &Request { headers, ..Request::post(path, body.as_bytes()) });
        assert_eq!(response.error(), NO_LEADER, "{path}");
    }

    if !is_etcd() {
        let mut socket = WebSocket::open_requiring_leader(address, "/v3/watch");
        assert_contains(&socket.receive(), NO_LEADER.message);
        socket.assert_closed();
    }

    // The plain watch continues when the quorum returns.
    cluster.spawn(1);
    cluster.put(SURVIVOR, "key", "new");
    assert_eq!(next_message(&mut plain_watch)["result"]["events"][0]["kv"]["value"], b64(b"new"));
}

#[test]
#[ignore = "slow"]
fn commands_that_need_a_quorum_explain_their_failure() {
    require::solder();
    let cluster = cluster_without_quorum();
    // The timeout also limits the request for the explanation, so it must not be too short.
    let cli = cluster.cli(SURVIVOR).env("SOLDER_COMMAND_TIMEOUT", "2s");

    let timed_out = errors::DEADLINE_EXCEEDED.message;
    for (command, cause) in [
        ("put key new", timed_out),
        ("get key", timed_out),
        ("cluster get", timed_out),
        ("discovery new", timed_out),
        // This command first looks up the member's name, which fails without waiting.
        ("member remove 1", "etcdserver"),
    ] {
        let error = cli.fails(command);
        assert_eq!(error.lines().count(), 1, "{command}: {error}");
        assert!(error.starts_with(&format!("Error: {cause}: no leader: ")), "{command}: {error}");
        assert_explains_lost_quorum(&cluster, &error);
    }

    let health = cluster.cli(SURVIVOR).fails("endpoint health");
    assert_contains(&health, "is unhealthy: ");
    assert_explains_lost_quorum(&cluster, &health);
}

#[test]
#[ignore = "slow"]
fn commands_that_show_local_data_succeed_with_a_warning() {
    require::solder();
    let cluster = cluster_without_quorum();
    let cli = cluster.cli(SURVIVOR);

    assert_eq!(cli.ok("get key --consistency=s --print-value-only"), "value\n");
    cli.ok("lease list");

    for (command, line_count) in [("member list", 3), ("alarm list", 0), ("endpoint status", 1)] {
        let output = cli.run(command);
        assert!(output.is_success(), "{output:?}");
        assert_eq!(output.stdout.lines().count(), line_count, "{output:?}");
        assert_explains_lost_quorum(&cluster, &output.stderr);
        assert_golden(command, &output.stderr);
    }
}
