//! What heartbeat checks and Consul's TTL checks keep across a restart and a reload.

use std::fs;

use serde_json::{Value, json};
use test_support::{Server, wait};

use super::{hall_board_with_config, http_put, http_request, reload_config, start_hall_board};

const CONFIG: &str = "[service.pump]\ncheck = 'heartbeat'\ninterval = '1h'\n";

fn register(server: &Server, name: &str, ttl: &str, status: &str) {
    let service = json!({"Name": name, "Check": {"TTL": ttl, "Status": status}});
    http_put(server, "/v1/agent/service/register", &service.to_string());
}

fn report(server: &Server, name: &str, verb: &str) {
    http_put(server, &format!("/v1/agent/check/{verb}/service:{name}"), "");
}

fn status(server: &Server, name: &str) -> Value {
    let response = http_request(server, "GET", "/v1/agent/checks", "");
    let checks: Value = serde_json::from_slice(&response.body).unwrap();
    checks[format!("service:{name}")]["Status"].clone()
}

fn read_health_file(server: &Server) -> String {
    fs::read_to_string(server.data_dir().join("past/service-health.jsonl")).unwrap()
}

#[test]
fn reports_survive_a_crash_a_reboot_and_a_reload() {
    let mut server = hall_board_with_config(CONFIG).started();
    for (verb, initial) in [("pass", "critical"), ("warn", "critical"), ("fail", "passing")] {
        register(&server, verb, "1h", initial);
        report(&server, verb, verb);
    }
    http_put(&server, "/services/pump/fail", "");

    let assert_kept = |server: &Server| {
        let statuses = ["pass", "warn", "fail", "pump"].map(|name| status(server, name));
        assert_eq!(statuses, ["passing", "warning", "critical", "critical"]);
    };

    server.kill();
    server.start();
    assert_kept(&server);

    // Without a boot ID, each start counts as a reboot.
    server.terminate();
    server.set_env("SOLDER_TEST_CLOCK_ROOT", "/nonexistent");
    server.start();
    assert_kept(&server);

    reload_config(&server, &CONFIG.replace("1h", "2h"));
    assert_kept(&server);
}

#[test]
fn steady_heartbeats_are_written_only_at_a_stop() {
    let mut server = start_hall_board();
    register(&server, "web", "1h", "critical");
    report(&server, "web", "pass");
    let before = read_health_file(&server);

    for count in 0..20 {
        http_put(&server, &format!("/v1/agent/check/pass/service:web?note={count}"), "");
        register(&server, "web", "1h", "critical");
    }
    assert_eq!(read_health_file(&server), before);

    server.terminate();
    assert_ne!(read_health_file(&server), before);
}

#[test]
fn a_crash_loop_does_not_keep_a_silent_service_healthy() {
    let mut server = start_hall_board();
    register(&server, "web", "2s", "passing");

    wait::until("the check has expired", || {
        server.kill();
        server.start();
        status(&server, "web") == "critical"
    });
}
