//! The list of singleton services.

use test_support::http::Connection;
use test_support::program::skip_on_etcd;
use test_support::server::Server;

#[test]
fn a_singleton_is_listed_before_its_board_has_published_its_name() {
    if skip_on_etcd() {
        return;
    }
    // A new board publishes its name at its first Raft tick.
    let server = Server::new()
        .args(["--name=hall", "--heartbeat-interval=5000", "--election-timeout=50000"])
        .started();
    let mut client = Connection::open(server.address()).expect("a connection");

    let report = client.send("PUT", "/kv/singleton/.boards/web.service/hall", &[], b"it failed");
    assert_eq!(report.status, 200);

    let listing = client.send("GET", "/singletons", &[], b"");
    assert!(listing.text().contains(r#""hall":"it failed""#), "{}", listing.text());
}
