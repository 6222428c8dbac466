//! The service catalog is a cache of the keys `services/SERVICE/BOARD`, each of which describes one
//! instance of a service. These tests check that it follows the store and the member list.
//!
//! Solder serves the catalog at `/services`, and through Consul's API under `/v1`. There, a
//! *blocking query* with `?index=N` responds once the service's index exceeds N. A *drain* takes a
//! board's instances out of service.

use serde_json::{Value, json};
use test_support::client::b64;
use test_support::cluster::Cluster;
use test_support::http::{Connection, Response};
use test_support::require;
use test_support::server::Server;
use test_support::wait::until;

use crate::cluster::helpers::requests::{next_message, open_watch};

const ADDRESS: &str = "127.0.0.1:9000";

/// Logged when the catalog stops caching instances.
const CACHE_DROPPED_LOG: &str = "more than 4000 instances";

fn connect(server: &Server) -> Connection {
    Connection::open(server.address()).unwrap()
}

fn send(server: &Server, method: &str, path: &str) -> Response {
    let response = connect(server).send(method, path, &[], b"");
    assert!(response.status < 300, "{method} {path}: {}", response.text());
    response
}

fn get(server: &Server, path: &str) -> Value {
    serde_json::from_slice(&send(server, "GET", path).body).unwrap()
}

/// Returns the Consul index of the service `web`: the revision of its last change.
fn index_of_web(server: &Server) -> i64 {
    let response = send(server, "GET", "/v1/health/service/web");
    response.header("x-consul-index").unwrap().parse().unwrap()
}

#[test]
fn lookup_index_follows_the_last_write_and_survives_a_restart() {
    require::solder();
    let mut server = Server::new().started();
    let mut client = server.client();
    assert_eq!(get(&server, "/services"), json!({}));

    let added_at = client.put(b"services/web/nas", ADDRESS.as_bytes()).unwrap();
    assert_eq!(index_of_web(&server), added_at);

    // Keys that do not describe an instance leave the index unchanged.
    for unrelated in [&b"lamp"[..], b"services/web/note", b"services/\xff/nas"] {
        client.put(unrelated, b"not an address").unwrap();
        assert_eq!(index_of_web(&server), added_at);
    }

    client.delete(b"services/web/nas").unwrap();
    assert_eq!(get(&server, "/services"), json!({}));
    // The index of a service without instances still advances, so that blocking queries return.
    let removed_at = index_of_web(&server);
    assert!(removed_at > added_at);

    server.kill();
    server.start();
    assert_eq!(index_of_web(&server), removed_at);
}

#[test]
fn a_client_that_watches_all_keys_does_not_see_drains() {
    require::solder();
    let server = Server::new().args(["--name=hall"]).started();
    let all_keys = json!({"key": b64(b"\0"), "range_end": b64(b"\0")});
    let mut watch = open_watch(server.address(), &all_keys);

    send(&server, "PUT", "/drains/hall");
    assert_eq!(get(&server, "/drains")[0]["board"], "hall");
    send(&server, "DELETE", "/drains/hall");
    server.client().put(b"lamp", b"on").unwrap();

    // The first event is this put, so the two earlier changes of the drain were invisible.
    assert_eq!(next_message(&mut watch)["result"]["events"][0]["kv"]["key"], b64(b"lamp"));
}

#[test]
#[ignore = "slow"]
fn the_instances_and_drains_of_a_removed_board_disappear() {
    require::solder();
    let mut cluster = Cluster::named(&["hall", "attic"]);
    cluster.flags.push("--no-mdns".to_owned());
    let cluster = cluster.bootstrap();

    send(cluster.server("attic"), "PUT", "/services/web?port=9000&check=off");
    until("web is listed", || get(cluster.server("hall"), "/services") != json!({}));
    until("attic is drained", || {
        connect(cluster.server("hall")).send("PUT", "/drains/attic", &[], b"").status < 300
    });

    let id = cluster.id("attic");
    until("attic is removed", || {
        // A request that fails may still take effect.
        let _ = cluster
            .client("hall")
            .call("/v3/cluster/member/remove", &json!({"ID": id.to_string()}));
        !cluster.member_ids("hall").contains_key("attic")
    });

    until("web is gone", || get(cluster.server("hall"), "/services") == json!({}));
    assert_eq!(get(cluster.server("hall"), "/drains"), json!([]));
}

#[test]
#[ignore = "slow"]
fn lookups_stay_correct_with_too_many_instances_for_the_cache() {
    require::solder();
    let server = Server::new().started();
    let mut client = server.client();
    let first_index = index_of_web(&server);

    // 4100 instances exceed the limit of the cache.
    for service in 0..41 {
        let mut puts = Vec::new();
        for board in 0..100 {
            let key = b64(format!("services/job{service}/board{board}").as_bytes());
            puts.push(json!({"request_put": {"key": key, "value": b64(ADDRESS.as_bytes())}}));
        }
        client.call("/v3/kv/txn", &json!({"success": puts})).unwrap();
    }
    server.wait_for_log(CACHE_DROPPED_LOG);

    // Dropping the cache must not move the index backwards.
    let index = index_of_web(&server);
    assert!(index >= first_index);

    // A blocking query still returns when its service changes.
    let mut waiter = connect(&server);
    waiter.request("GET", &format!("/v1/health/service/web?index={index}"), &[], b"");
    client.put(b"services/web/nas", ADDRESS.as_bytes()).unwrap();

    assert!(waiter.receive().text().contains("nas"));
    assert!(index_of_web(&server) > index);
}
