//! With a board profile, a NOSPACE alarm ends once the data fits into the quota again.

use serde_json::json;
use test_support::client::b64;
use test_support::{Server, assert_contains, wait};

/// Starts a server, fills its store until the alarm is raised, and then deletes the keys. Also
/// returns the revision of the delete.
fn overflow_and_delete(flags: &str) -> (Server, String) {
    let flags = format!(
        "--quota-backend-bytes=1000000 --heartbeat-interval=50 --election-timeout=500 {flags}"
    );
    let server = Server::new().args(flags).started();
    let mut client = server.client();

    let put = json!({"key": b64(b"big"), "value": b64(&vec![0; 60_000])});
    wait::until("the store is full", || client.call("/v3/kv/put", &put).is_err());
    assert_contains(&server.cli().ok("alarm list"), "NOSPACE");

    let revision = server.cli().run("del big -w json").json()["header"]["revision"].to_string();
    (server, revision)
}

fn wait_until_writable(server: &Server) {
    wait::until("puts succeed", || server.cli().run("put lamp on").is_success());
}

#[test]
#[ignore = "slow"]
fn only_a_board_with_a_profile_recovers_and_an_explicit_retention_holds() {
    let (like_etcd, revision) = overflow_and_delete("");
    like_etcd.cli().ok(format!("compaction --physical {revision}"));
    let (archive, revision) = overflow_and_delete("--board=rpi-4b --auto-compaction-retention=0");

    let (board, _) = overflow_and_delete("--board=rpi-4b");
    wait_until_writable(&board);

    // The other two servers have had even more time.
    assert_contains(&like_etcd.cli().ok("alarm list"), "NOSPACE");
    assert_contains(&archive.cli().ok("alarm list"), "NOSPACE");

    archive.cli().ok(format!("compaction {revision}"));
    wait_until_writable(&archive);
}
