//! What a board reports to clients and to systemd while it waits for admission.
//!
//! A board that starts with an invite URL keeps retrying until a member admits it. The test plays
//! systemd: it receives the board's `sd_notify` messages on the socket named by `NOTIFY_SOCKET`.
//!
//! Each board is a real server on a simulated LAN. Board 0 is `n1` at 10.77.0.1, board 1 is `n2`,
//! and so on. The number of voters stays odd, so two boards have one voter.

use std::os::unix::net::UnixDatagram;

use serde_json::json;
use test_support::{assert_contains, wait};

use crate::cluster::joining::fixture::log::WAITING_TO_JOIN;
use crate::cluster::joining::fixture::{LanFixture, Voters};

/// Receives one `sd_notify` message, as systemd would.
fn receive(notify_socket: &UnixDatagram) -> String {
    let mut buffer = [0; 4096];
    let length = notify_socket.recv(&mut buffer).unwrap();
    String::from_utf8_lossy(&buffer[..length]).into_owned()
}

#[test]
#[ignore = "needs root"]
fn a_waiting_board_reports_its_state_to_systemd_and_clients() {
    let mut lan = LanFixture::with_boards(2);
    let socket_path = lan.dir(1).join("notify");
    let systemd = UnixDatagram::bind(&socket_path).unwrap();
    systemd.set_read_timeout(Some(wait::TIMEOUT)).unwrap();
    lan.set_env(1, "NOTIFY_SOCKET", socket_path.to_str().unwrap());

    // The only member is offline when the new board starts.
    let url = lan.start_first_board_and_invite(&[]);
    lan.kill(0);
    lan.spawn_with(1, &["--discovery", &url]);

    // The board reports READY, so that the boot does not wait for the cluster. Its first message
    // extends systemd's start timeout to ten minutes.
    assert_eq!(receive(&systemd), "EXTEND_TIMEOUT_USEC=600000000\n");
    // The board repeats its status while it retries, and names the host that it cannot reach.
    for _ in 0..2 {
        let message = receive(&systemd);
        assert!(message.starts_with(&format!("READY=1\nSTATUS={WAITING_TO_JOIN}: ")), "{message}");
        assert_contains(&message, "10.77.0.1:2380");
    }
    assert_is_alive_but_unavailable(&lan, 1);

    lan.spawn(0);
    lan.assert_one_healthy_cluster(Voters(1));
    wait::until("the board reports that it serves", || {
        receive(&systemd).starts_with("READY=1\nSTATUS=serving clients")
    });
}

fn assert_is_alive_but_unavailable(lan: &LanFixture, board: usize) {
    let liveness = lan.http_get(board, "/livez").unwrap();
    assert_eq!(liveness.status, 200);
    assert_eq!(liveness.text(), "ok\n");

    for path in ["/health", "/readyz", "/metrics", "/version", "/kv/key", "/v2/keys"] {
        let response = lan.http_get(board, path).unwrap();
        assert_eq!(response.status, 503, "{path}");
        assert_contains(response.text(), WAITING_TO_JOIN);
        assert_contains(response.text(), "10.77.0.1");
    }

    let error = lan.client(board).call("/v3/kv/range", &json!({"key": "YQ=="})).unwrap_err();
    assert_contains(&format!("{error:?}"), WAITING_TO_JOIN);
}
