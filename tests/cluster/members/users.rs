//! Users at several members.

use std::net::SocketAddr;

use serde_json::{Value, json};
use test_support::client::b64;
use test_support::cluster::Cluster;
use test_support::http::Request;
use test_support::program::skip_on_etcd;

use super::{ask, post, until};

fn call(address: SocketAddr, token: &str, path: &str, body: &Value) -> (u16, Value) {
    let (body, headers) = (body.to_string(), ["Authorization", token].map(str::to_owned));
    let headers = [headers.into()];
    ask(address, &Request { headers: &headers, ..Request::post(path, body.as_bytes()) })
}

#[test]
fn a_login_counts_at_all_members() {
    if skip_on_etcd() {
        return;
    }
    let cluster = Cluster::with_voters(3);
    let places = [cluster.leader(), cluster.follower()];
    let [leader, follower] = places.map(|place| cluster.address(place));
    let set_up = [
        ("user/add", json!({"name": "root", "password": "r"})),
        ("user/grant", json!({"user": "root", "role": "root"})),
        ("user/add", json!({"name": "alice", "password": "a"})),
        ("role/add", json!({"name": "lamp"})),
        (
            "role/grant",
            json!({"name": "lamp", "perm": {"permType": "READWRITE", "key": b64(b"lamp")}}),
        ),
        ("user/grant", json!({"user": "alice", "role": "lamp"})),
        ("enable", json!({})),
    ];
    for (path, body) in set_up {
        assert_eq!(post(leader, &format!("/v3/auth/{path}"), &body.to_string()).0, 200, "{path}");
    }
    let log_in = |address, name: &str, password: &str| {
        let body = json!({"name": name, "password": password}).to_string();
        let mut token = String::new();
        // A follower may not know yet that authentication is enabled.
        until("a login", || {
            let (status, answer) = post(address, "/v3/auth/authenticate", &body);
            token = answer["token"].as_str().unwrap_or_default().to_owned();
            status == 200
        });
        token
    };
    let (root, alice) = (log_in(leader, "root", "r"), log_in(follower, "alice", "a"));
    let (put, get) =
        (json!({"key": b64(b"lamp"), "value": b64(b"on")}), json!({"key": b64(b"lamp")}));
    for address in [leader, follower] {
        assert_eq!(call(address, &alice, "/v3/kv/put", &put).0, 200);
        assert_eq!(
            call(address, &root, "/v3/auth/user/list", &json!({})).1["users"],
            json!(["alice", "root"])
        );
    }
    // A linearizable read comes after everything that was acknowledged before it, also what took
    // the right to it away.
    assert_eq!(
        call(leader, &root, "/v3/auth/user/revoke", &json!({"name": "alice", "role": "lamp"})).0,
        200
    );
    for address in [follower, leader] {
        let (status, answer) = call(address, &alice, "/v3/kv/range", &get);
        assert!(matches!(status, 401 | 403), "{status} {answer}");
    }
}
