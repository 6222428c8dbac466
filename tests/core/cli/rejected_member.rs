//! A server that tries to join a cluster without having been added to it.
//!
//! Under systemd, such a server keeps running and reports how to fix the problem. The test plays
//! systemd's part by receiving the server's `sd_notify` messages.

use std::os::unix::net::UnixDatagram;

use test_support::http::{Connection, Request};
use test_support::server::free_address;
use test_support::{Server, assert_contains, wait};

/// The command that fixes the problem.
const ADVICE: &str = "solder member add";

/// The start of the systemd status before and after the cluster has responded.
const STATUS_JOINING: &str = "STATUS=waiting to join";
const STATUS_REJECTED: &str = "STATUS=does not serve: ";

/// Part of the log line about a rejected attempt to join.
const RETRY_LOG_MARKER: &str = "retries in 1 min";

fn server_with_peer_url(url: &str) -> Server {
    Server::new().args(format!("--listen-peer-urls={url} --initial-advertise-peer-urls={url}"))
}

/// Returns the first readiness message that the server sends after it has tried to join.
fn wait_for_join_result(systemd: &UnixDatagram) -> String {
    systemd.set_read_timeout(Some(wait::TIMEOUT)).unwrap();
    let mut buffer = [0; 2000];
    loop {
        let length = systemd.recv(&mut buffer).unwrap();
        let message = String::from_utf8_lossy(&buffer[..length]);
        if message.starts_with("READY=1\n") && !message.contains(STATUS_JOINING) {
            return message.into_owned();
        }
    }
}

#[test]
#[ignore = "slow"]
fn a_rejected_server_keeps_running_and_reports_the_fix() {
    let member_url = format!("http://{}", free_address());
    let _member = server_with_peer_url(&member_url)
        .args(format!("--initial-cluster=default={member_url}"))
        .started();

    // This server is not in the cluster's member list.
    let joiner_url = format!("http://{}", free_address());
    let joiner = server_with_peer_url(&joiner_url)
        .args("--name=hall --initial-cluster-state=existing")
        .args(format!("--initial-cluster=default={member_url},hall={joiner_url}"));
    let socket_path = joiner.path("notify");
    let systemd = UnixDatagram::bind(&socket_path).unwrap();
    let mut joiner = joiner.env("NOTIFY_SOCKET", socket_path);
    joiner.spawn();

    // Both `systemctl status` and the readiness probe show the fix.
    let notification = wait_for_join_result(&systemd);
    assert_contains(&notification, STATUS_REJECTED);
    assert_contains(&notification, ADVICE);

    let mut connection = Connection::open(joiner.address()).unwrap();
    let response = connection.call(&Request::get("/readyz")).unwrap();
    assert_eq!(response.status, 503);
    assert_contains(response.text(), ADVICE);

    // The server stops cleanly, and has logged the problem only once.
    assert!(joiner.terminate().success());
    assert_eq!(joiner.log().matches(RETRY_LOG_MARKER).count(), 1);
}
