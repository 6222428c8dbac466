//! A board that its cluster does not admit, as a service.

use std::os::unix::net::UnixDatagram;
use std::time::Duration;

use test_support::http::{Connection, Request};
use test_support::server::{Server, free_address};

#[test]
fn a_refused_board_waits_and_says_what_to_do() {
    let [member, other] = [(); 2].map(|()| format!("http://{}", free_address()));
    let _member = Server::new()
        .args([
            &format!("--listen-peer-urls={member}"),
            &format!("--initial-advertise-peer-urls={member}"),
            &format!("--initial-cluster=default={member}"),
        ])
        .started();
    let home = tempfile::TempDir::new().expect("a temporary directory");
    let socket = UnixDatagram::bind(home.path().join("notify")).expect("a socket");
    socket.set_read_timeout(Some(Duration::from_secs(60))).expect("a time-out");
    let mut refused = Server::in_dir(home.path()).args([
        "--name=hall",
        "--initial-cluster-state=existing",
        &format!("--listen-peer-urls={other}"),
        &format!("--initial-advertise-peer-urls={other}"),
        &format!("--initial-cluster=default={member},hall={other}"),
    ]);
    refused.set_env("NOTIFY_SOCKET", &home.path().join("notify").display().to_string());
    refused.spawn();
    let mut buffer = [0; 2000];
    let told = loop {
        let length = socket.recv(&mut buffer).expect("a message");
        let told = String::from_utf8_lossy(&buffer[..length]).into_owned();
        if told.starts_with("READY=1\n") && !told.contains("STATUS=waiting to join") {
            break told;
        }
    };
    assert!(
        told.contains("STATUS=does not serve: ") && told.contains("solder member add"),
        "{told}"
    );
    let mut connection = Connection::open(refused.address()).expect("it accepts");
    let answer = connection.call(&Request::get("/readyz")).expect("an answer");
    assert!(
        answer.status == 503 && answer.text().contains("solder member add"),
        "{}",
        answer.text()
    );
    assert!(refused.terminate().success());
    let errors = refused.log().lines().filter(|line| line.contains("retries in 1 min")).count();
    assert_eq!(errors, 1, "{}", refused.log());
}
