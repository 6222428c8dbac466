//! The status and the list of services agree, and say only what the board knows.

use test_support::http::Connection;
use test_support::{Cluster, Server, assert_contains, require, wait};

#[test]
fn without_a_quorum_a_singleton_is_unknown_and_a_responding_service_is_healthy() {
    require::solder();
    let mut cluster = Cluster::with_voters(2);
    let nas = cluster.address("m0").to_string();
    let job = r#"{"addresses": ["127.0.0.1"], "singleton": true}"#;
    cluster.put("m0", "services/nas/m1", &nas);
    cluster.put("m0", "services/job/m1/job.singleton", job);
    cluster.put("m0", "singleton/.holders/job.service", r#"{"board": "m1", "is_running": true}"#);
    cluster.cli("m0").wait_for("status", |status| status.contains("job.service: running on m1"));

    cluster.kill("m1");

    let cli = cluster.cli("m0");
    wait::until_ok(wait::TIMEOUT, || {
        let status = cli.run("status").stdout;
        let is_expected = status.contains("job.service: unknown, last held by m1")
            && status.contains("[singleton-down] job.service: may run on no board")
            && status.contains("[board-offline] m1")
            && !status.contains("nas on m1");
        if is_expected { Ok(()) } else { Err(status) }
    });
    assert_contains(&cli.run("service list job").stdout, "unknown (singleton)");
    assert_contains(&cli.run("service list nas").stdout, "healthy");
}

#[test]
fn only_a_temporary_service_is_removed_when_its_heartbeats_stop() {
    require::solder();
    let server = Server::new().args("--no-mdns").started();
    let mut connection = Connection::open(server.address()).unwrap();

    for (path, is_temporary) in [("/services/abandoned", true), ("/services/kept", false)] {
        let form = format!("check=heartbeat&interval=1s&failures=1&temporary={is_temporary}");
        assert_eq!(connection.send("PUT", path, &[], form.as_bytes()).status, 200);
    }

    server.cli().wait_for("service list", |list| {
        list.contains("no heartbeat") && !list.contains("abandoned")
    });
}
