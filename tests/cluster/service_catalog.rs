//! How the service catalog follows the store: fresh reads, hidden keys, members and its size limit.

use serde_json::{Value, json};
use test_support::client::b64;
use test_support::cluster::Cluster;
use test_support::http::{Connection, Response};
use test_support::program::skip_on_etcd;
use test_support::server::Server;
use test_support::wait::until;

const ADDRESS: &str = "127.0.0.1:9000";

fn connect(server: &Server) -> Connection {
    Connection::open(server.address()).expect("the server runs")
}

fn send(server: &Server, method: &str, path: &str) -> Response {
    let response = connect(server).send(method, path, &[], b"");
    assert!(response.status < 300, "{method} {path}: {}", response.text());
    response
}

fn get(server: &Server, path: &str) -> Value {
    serde_json::from_slice(&send(server, "GET", path).body).expect("JSON")
}

fn index_of_web(server: &Server) -> i64 {
    let response = send(server, "GET", "/v1/health/service/web");
    response.header("x-consul-index").expect("an index").parse().expect("a number")
}

#[test]
fn a_lookup_sees_the_last_write_and_a_restart_does_not_lower_its_index() {
    if skip_on_etcd() {
        return;
    }
    let mut server = Server::new().started();
    let mut client = server.client();
    assert_eq!(get(&server, "/services"), json!({}));

    let added_at = client.put(b"services/web/nas", ADDRESS.as_bytes()).expect("a put");
    assert_eq!(index_of_web(&server), added_at);

    for unrelated in [&b"lamp"[..], b"services/web/note", b"services/\xff/nas"] {
        client.put(unrelated, b"not an address").expect("a put");
        assert_eq!(index_of_web(&server), added_at);
    }

    client.delete(b"services/web/nas").expect("a delete");
    assert_eq!(get(&server, "/services"), json!({}));
    let removed_at = index_of_web(&server);
    assert!(removed_at > added_at);

    server.kill();
    server.start();
    assert_eq!(index_of_web(&server), removed_at);
}

#[test]
fn a_client_that_watches_all_keys_does_not_see_drains() {
    if skip_on_etcd() {
        return;
    }
    let server = Server::new().args(["--name=hall"]).started();
    let mut watch = connect(&server);
    let request = json!({"create_request": {"key": b64(b"\0"), "range_end": b64(b"\0")}});
    watch.request("POST", "/v3/watch", &[], request.to_string().as_bytes());
    watch.head();
    assert_eq!(watch.message()["result"]["created"], true);

    send(&server, "PUT", "/drains/hall");
    assert_eq!(get(&server, "/drains")[0]["board"], "hall");
    send(&server, "DELETE", "/drains/hall");
    server.client().put(b"lamp", b"on").expect("a put");

    assert_eq!(watch.message()["result"]["events"][0]["kv"]["key"], b64(b"lamp"));
}

#[test]
fn the_instances_and_drains_of_a_removed_board_disappear() {
    if skip_on_etcd() {
        return;
    }
    let mut cluster = Cluster::named(&["hall", "attic"]);
    cluster.flags.push("--no-mdns".to_owned());
    let cluster = cluster.bootstrap();

    send(cluster.server(1), "PUT", "/services/web?port=9000&check=off");
    until("web is listed", || get(cluster.server(0), "/services") != json!({}));
    until("attic is drained", || {
        connect(cluster.server(0)).send("PUT", "/drains/attic", &[], b"").status < 300
    });

    let id = cluster.id(1);
    until("attic is removed", || {
        // A request that fails may still take effect.
        let _ = cluster.client(0).call("/v3/cluster/member/remove", &json!({"ID": id.to_string()}));
        !cluster.member_ids(0).contains_key("attic")
    });

    until("web is gone", || get(cluster.server(0), "/services") == json!({}));
    assert_eq!(get(cluster.server(0), "/drains"), json!([]));
}

#[test]
fn lookups_stay_correct_with_too_many_instances_for_the_cache() {
    if skip_on_etcd() {
        return;
    }
    let server = Server::new().started();
    let mut client = server.client();
    let first_index = index_of_web(&server);

    for service in 0..41 {
        let put = |machine| {
            let key = format!("services/job{service}/machine{machine}");
            json!({"request_put": {"key": b64(key.as_bytes()), "value": b64(ADDRESS.as_bytes())}})
        };
        let puts: Vec<_> = (0..100).map(put).collect();
        client.call("/v3/kv/txn", &json!({"success": puts})).expect("a transaction");
    }
    until("the cache is dropped", || server.log().contains("more than 4000 instances"));

    let index = index_of_web(&server);
    assert!(index >= first_index);
    let mut waiter = connect(&server);
    waiter.request("GET", &format!("/v1/health/service/web?index={index}"), &[], b"");
    client.put(b"services/web/nas", ADDRESS.as_bytes()).expect("a put");

    assert!(waiter.receive().text().contains("nas"));
    assert!(index_of_web(&server) > index);
}
