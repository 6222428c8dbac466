//! `GET /singletons`, which lists the systemd units that run on only one board at a time.

use serde_json::Value;
use test_support::http::Connection;
use test_support::{Server, require};

#[test]
fn a_singleton_is_listed_before_its_board_has_published_its_name() {
    require::solder();
    // A new board publishes its name at its first Raft tick, which these flags delay.
    let server = Server::new()
        .args("--name=hall --heartbeat-interval=5000 --election-timeout=50000")
        .started();
    let mut connection = Connection::open(server.address()).unwrap();

    // This key means that the board `hall` can run the unit. Its value is the last error.
    let path = "/kv/singleton/.boards/web.service/hall";
    assert_eq!(connection.send("PUT", path, &[], b"it failed").status, 200);

    let response = connection.send("GET", "/singletons", &[], b"");
    let singletons: Value = serde_json::from_slice(&response.body).unwrap();
    // The member list does not have the name `hall` yet, but the board must not be left out.
    assert_eq!(singletons[0]["boards"]["hall"], "it failed", "{singletons}");
}
