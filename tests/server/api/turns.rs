//! Locks and elections: what etcd's recorded answers do not show, and where Solder does better.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};
use test_support::http::{Connection, Response};
use test_support::wait::until;

use super::server::Server;
use super::sockets::Socket;

fn b64(text: &str) -> String {
    STANDARD.encode(text)
}

fn grant(server: &Server, id: i64, ttl_s: i64) {
    let (status, answer) =
        server.post("/v3/lease/grant", &json!({"ID": id.to_string(), "TTL": ttl_s}).to_string());
    assert_eq!(status, 200, "{answer}");
}

fn revoke(server: &Server, id: i64) {
    assert_eq!(server.post("/v3/lease/revoke", &json!({"ID": id.to_string()}).to_string()).0, 200);
}

fn locking(lease: i64) -> String {
    json!({"name": b64("door"), "lease": lease.to_string()}).to_string()
}

/// A call that waits for the lock.
fn waiting(server: &Server, lease: i64) -> Connection {
    queued_at(server, "/v3/lock/lock", &locking(lease))
}

/// Like [`waiting_at`], but also waits until the call has added its key to the queue.
fn queued_at(server: &Server, path: &str, body: &str) -> Connection {
    let before = keys(server);
    let mut client = server.connect();
    client.request("POST", path, &[], body.as_bytes());
    until("the call is in the queue", || keys(server).iter().any(|key| !before.contains(key)));
    assert!(client.is_quiet());
    client
}

fn waiting_at(server: &Server, path: &str, body: &str) -> Connection {
    let mut client = server.connect();
    client.request("POST", path, &[], body.as_bytes());
    assert!(client.is_quiet());
    client
}

fn lock(server: &Server, lease: i64) -> (u16, Value) {
    server.post("/v3/lock/lock", &locking(lease))
}

fn unlock(server: &Server, lease: i64) {
    let key = json!({"key": b64(&format!("door/{lease:x}"))}).to_string();
    assert_eq!(server.post("/v3/lock/unlock", &key).0, 200);
}

fn told(answer: &Response) -> (u16, Value) {
    let body: Value = serde_json::from_slice(&answer.body).expect("JSON");
    (answer.status, body["message"].clone())
}

/// The keys below `door`.
fn keys(server: &Server) -> Vec<String> {
    let (_, found) = server.post("/v3/kv/range", r#"{"key":"ZG9vci8=","range_end":"ZG9vcjA="}"#);
    let key = |kv: &Value| {
        let key = STANDARD.decode(kv["key"].as_str().expect("a key")).expect("base64");
        String::from_utf8(key).expect("text")
    };
    found["kvs"].as_array().into_iter().flatten().map(key).collect()
}

/// etcd tells the client only when its turn comes.
#[test]
fn a_lease_that_ends_while_it_waits_gets_no_lock() {
    let server = Server::start();
    grant(&server, 1, 1000);
    grant(&server, 2, 1000);
    assert_eq!(lock(&server, 1).0, 200);
    let mut revoked = waiting(&server, 2);
    revoke(&server, 2);
    let expired = (500, json!("mutex: session is expired"));
    assert_eq!(told(&revoked.receive()), expired);

    // A lease that had expired before the call would cause a different error.
    grant(&server, 3, 4);
    let response = server.send("POST", "/v3/lock/lock", &[], locking(3).as_bytes());
    assert_eq!(told(&response), expired);
    assert_eq!(keys(&server), ["door/1"]);
}

#[test]
fn all_get_the_lock_in_the_order_in_which_they_came() {
    let server = Server::start();
    (1..=5).for_each(|lease| grant(&server, lease, 1000));
    assert_eq!(lock(&server, 3).0, 200);
    let mut clients: Vec<(i64, Connection)> =
        [5, 1, 4, 2].map(|lease| (lease, waiting(&server, lease))).into();
    // One in the middle gives up: those behind it still wait for those before it.
    revoke(&server, 1);
    assert_eq!(clients.remove(1).1.receive().status, 500);
    let (mut holder, mut revision) = (3, 0);
    for (lease, mut client) in clients {
        assert!(client.is_quiet(), "{lease} has the lock of {holder}");
        unlock(&server, holder);
        let answer = client.receive();
        let body: Value = serde_json::from_slice(&answer.body).expect("JSON");
        assert_eq!((answer.status, &body["key"]), (200, &json!(b64(&format!("door/{lease:x}")))));
        let now: i64 =
            body["header"]["revision"].as_str().expect("a revision").parse().expect("a number");
        assert!(now > revision, "the revision rises from holder to holder");
        (holder, revision) = (lease, now);
    }
}

/// As in etcd: its key is deleted at once, though its lease goes on.
#[test]
fn a_client_that_goes_away_leaves_the_queue() {
    let server = Server::start();
    (1..=4).for_each(|lease| grant(&server, lease, 1000));
    assert_eq!(lock(&server, 1).0, 200);
    let gone = waiting(&server, 2);
    let mut socket = Socket::open(&server, "/v3/lock/lock");
    socket.say(json!({"name": b64("door"), "lease": "3"}));
    until("both wait", || keys(&server).len() == 3);
    let mut next = waiting(&server, 4);
    drop((gone, socket));
    until("both have left", || keys(&server) == ["door/1", "door/4"]);
    unlock(&server, 1);
    assert_eq!(next.receive().status, 200);
}

/// The lease that a call without one gets is of no use to others.
#[test]
fn a_call_without_a_lease_leaves_none_when_it_fails() {
    let server = Server::start();
    grant(&server, 1, 1000);
    assert_eq!(lock(&server, 1).0, 200);
    let leases =
        || server.post("/v3/lease/leases", "{}").1["leases"].as_array().map_or(0, Vec::len);
    let client = queued_at(&server, "/v3/lock/lock", r#"{"name":"ZG9vcg=="}"#);
    assert_eq!((keys(&server).len(), leases()), (2, 2));
    drop(client);
    until("lease ended", || leases() == 1 && keys(&server) == ["door/1"]);
}

/// The client may ask another member with the same lease, and has its place in the queue then.
#[test]
fn a_server_that_stops_answers_those_that_wait() {
    let server = Server::start();
    (1..=2).for_each(|lease| grant(&server, lease, 1000));
    assert_eq!(lock(&server, 1).0, 200);
    let mut client = waiting(&server, 2);
    drop(server);
    assert_eq!(told(&client.receive()), (503, json!("etcdserver: server stopped")));
}

fn campaigning(lease: i64, value: &str) -> String {
    json!({"name": b64("door"), "lease": lease.to_string(), "value": b64(value)}).to_string()
}

/// etcd would call it the leader.
#[test]
fn a_candidate_whose_lease_ends_never_leads() {
    let server = Server::start();
    (1..=2).for_each(|lease| grant(&server, lease, 1000));
    assert_eq!(server.post("/v3/election/campaign", &campaigning(1, "a")).0, 200);
    let mut client = queued_at(&server, "/v3/election/campaign", &campaigning(2, "b"));
    revoke(&server, 2);
    let answer = client.receive();
    assert_eq!(told(&answer), (500, json!("election: not leader")));
    assert!(answer.text().contains("lease ended"), "{}", answer.text());
}

/// Also a change of value by a candidate that does not lead is no news.
#[test]
fn observers_see_each_leader_and_each_value() {
    let server = Server::start();
    (1..=3).for_each(|lease| grant(&server, lease, 1000));
    let mut observer = waiting_at(&server, "/v3/election/observe", r#"{"name":"ZG9vcg=="}"#);
    let mut first = None;
    let mut see = |lease: i64, value: &str| {
        if first.is_none() {
            first = Some(observer.head());
        }
        let kv = observer.message()["result"]["kv"].clone();
        let key = b64(&format!("door/{lease:x}"));
        assert_eq!((&kv["key"], &kv["value"]), (&json!(key), &json!(b64(value))));
    };
    let campaign =
        |lease, value| server.post("/v3/election/campaign", &campaigning(lease, value)).0;
    assert_eq!(campaign(1, "a"), 200);
    see(1, "a");
    assert_eq!(campaign(1, "b"), 200);
    see(1, "b");
    let mut second = queued_at(&server, "/v3/election/campaign", &campaigning(2, "c"));
    let _third = queued_at(&server, "/v3/election/campaign", &campaigning(3, "d"));
    let _again = waiting_at(&server, "/v3/election/campaign", &campaigning(2, "e"));
    until("the candidate has its new value", || {
        server.send("GET", "/kv/door/2", &[], b"").text() == "e"
    });
    revoke(&server, 1);
    see(2, "e");
    assert_eq!(second.receive().status, 200);
    revoke(&server, 2);
    see(3, "d");
    revoke(&server, 3);
    grant(&server, 4, 1000);
    assert_eq!(campaign(4, "f"), 200);
    see(4, "f");
}

/// etcd would move the key to a new lease of 60 seconds.
#[test]
fn a_value_without_a_lease_leaves_the_leader_its_own() {
    let server = Server::start();
    grant(&server, 1, 1000);
    let (_, won) = server.post("/v3/election/campaign", &campaigning(1, "a"));
    let leader = json!({"key": won["leader"]["key"], "rev": won["leader"]["rev"]});
    let proclaim = json!({"leader": leader, "value": b64("b")}).to_string();
    assert_eq!(server.post("/v3/election/proclaim", &proclaim).0, 200);
    let (_, now) = server.post("/v3/election/leader", r#"{"name":"ZG9vcg=="}"#);
    assert_eq!((&now["kv"]["lease"], &now["kv"]["value"]), (&json!("1"), &json!(b64("b"))));
}
