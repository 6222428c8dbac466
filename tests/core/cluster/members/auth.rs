//! Users, roles and login tokens are valid at every member. The requests use etcd's JSON API.

use std::net::SocketAddr;

use serde_json::{Value, json};
use test_support::client::b64;
use test_support::http::Request;
use test_support::{Client, Cluster, require, wait};

use crate::cluster::helpers::requests::{ApiResponse, post, send};

/// Creates the users `root` and `alice`, and enables authentication. Alice's role `lamp` allows
/// reading and writing the key `lamp`.
fn enable_auth(address: SocketAddr) {
    let permission = json!({"permType": "READWRITE", "key": b64(b"lamp")});
    for (call, body) in [
        ("user/add", json!({"name": "root", "password": "root-password"})),
        ("user/grant", json!({"user": "root", "role": "root"})),
        ("user/add", json!({"name": "alice", "password": "alice-password"})),
        ("role/add", json!({"name": "lamp"})),
        ("role/grant", json!({"name": "lamp", "perm": permission})),
        ("user/grant", json!({"user": "alice", "role": "lamp"})),
        ("enable", json!({})),
    ] {
        post(address, &format!("/v3/auth/{call}"), &body).ok();
    }
}

/// Returns a token. Retries, because a follower may not know yet that authentication is enabled.
fn log_in(address: SocketAddr, name: &str, password: &str) -> String {
    let mut client = Client::new(address);
    let request = json!({"name": name, "password": password});
    let response = wait::until_ok(wait::TIMEOUT, || client.call("/v3/auth/authenticate", &request));
    response["token"].as_str().unwrap().to_owned()
}

fn post_as(token: &str, address: SocketAddr, path: &str, body: &Value) -> ApiResponse {
    let headers = &[("Authorization".to_owned(), token.to_owned())];
    send(address, &Request { headers, ..Request::post(path, body.to_string().as_bytes()) })
}

#[test]
#[ignore = "slow"]
fn tokens_and_revocations_apply_at_all_members() {
    require::solder();
    let cluster = Cluster::with_voters(3);
    let leader = cluster.address(cluster.leader());
    let follower = cluster.address(cluster.follower());
    enable_auth(leader);
    let root = log_in(leader, "root", "root-password");
    let alice = log_in(follower, "alice", "alice-password");

    for member in [leader, follower] {
        let put = json!({"key": b64(b"lamp"), "value": b64(b"on")});
        post_as(&alice, member, "/v3/kv/put", &put).ok();
        let list = post_as(&root, member, "/v3/auth/user/list", &json!({})).ok();
        assert_eq!(list["users"], json!(["alice", "root"]));
    }

    // A linearizable read sees every earlier write, including the revocation of the reader's
    // permission.
    post_as(&root, leader, "/v3/auth/user/revoke", &json!({"name": "alice", "role": "lamp"})).ok();
    for member in [follower, leader] {
        let response = post_as(&alice, member, "/v3/kv/range", &json!({"key": b64(b"lamp")}));
        assert!(matches!(response.status, 401 | 403), "{response:?}");
    }
}
