//! Tests what a board reports while it waits for admission.

use std::os::unix::net::UnixDatagram;

use serde_json::json;
use tempfile::TempDir;
use test_support::wait::TIMEOUT;

use super::invited::first_board;
use super::judge::{Book, is_one_cluster, voters_of};
use super::site::Site;
use super::together::VOTERS_MAX;

/// The test acts as the service manager.
#[test]
fn a_waiting_board_tells_clients_and_the_service_manager() {
    let Some(mut site) = Site::build(2) else { return };
    let folder = TempDir::new().expect("a temporary directory");
    let path = folder.path().join("notify");
    let manager = UnixDatagram::bind(&path).expect("a socket");
    manager.set_read_timeout(Some(TIMEOUT)).expect("a time-out");
    let hear = || {
        let mut buffer = [0; 4096];
        let bytes = manager.recv(&mut buffer).expect("it says something");
        String::from_utf8_lossy(&buffer[..bytes]).into_owned()
    };
    let mut book = Book::new();
    let url = first_board(&mut site, &[], &mut book);
    site.boards[0].kill();
    site.boards[1].set_env("NOTIFY_SOCKET", path.to_str().expect("it is text"));
    site.serve(1, &["--discovery", &url]);

    assert_eq!(hear(), "EXTEND_TIMEOUT_USEC=600000000\n", "before anything else");
    for _ in 0..2 {
        let said = hear();
        let (state, status) = said.split_once('\n').expect("two lines");
        assert_eq!(state, "READY=1", "the boot must not wait for the cluster: {said}");
        assert!(status.starts_with("STATUS=waiting to join the cluster: "), "{said}");
        assert!(status.contains("10.77.0.1:2380"), "{said}");
    }
    let ask = |path: &str| {
        let answer = site.get(1, path).expect("it answers at once");
        (answer.status, String::from_utf8_lossy(&answer.body).into_owned())
    };
    for page in ["/health", "/readyz", "/metrics", "/version", "/kv/key", "/v2/keys"] {
        let (status, body) = ask(page);
        assert_eq!(status, 503, "{page}: {body}");
        assert!(
            body.contains("is waiting to join the cluster: ") && body.contains("10.77.0.1"),
            "{page}: {body}"
        );
    }
    assert_eq!(ask("/livez"), (200, "ok\n".to_owned()));
    let refused = site.ask(1, "/v3/kv/range", &json!({"key": "YQ=="})).expect_err("it has nothing");
    assert!(format!("{refused:?}").contains("is waiting to join the cluster"), "{refused:?}");

    site.boards[0].spawn();
    site.wait_until_serving(1);
    is_one_cluster(&site, &site.all(), voters_of(2, VOTERS_MAX), &book);
    while !hear().starts_with("READY=1\nSTATUS=serving clients") {}
}
