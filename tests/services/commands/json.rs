//! The JSON that the `solder service` commands print for scripts.
//!
//! An *instance* is one registration of a service on a board. Its ID is the service's name by
//! default. `resolve` returns the healthy instances, and a *drain* hides instances from it.

use serde_json::{Value, json};
use test_support::{Cli, Cluster, Process, assert_fields};

use super::start_hall_board;

/// Runs a command that must exit with status 1 and no result, and returns the code of its error.
#[track_caller]
fn error_code(cli: &Cli, command: &str) -> String {
    let output = cli.run(format!("{command} -w json"));
    assert!(output.code == Some(1) && output.stdout.is_empty(), "{output:?}");
    output.error_code()
}

#[test]
#[ignore = "slow"]
fn resolve_returns_each_distinct_address_and_port() {
    let server = start_hall_board();
    let cli = server.cli();
    let first = json!({
        "service": "web", "id": "web", "board": "hall", "address": "192.0.2.7", "port": 80,
        "healthy": true, "tags": ["blue"],
    });

    let added = cli.json("service add web --check off --address 192.0.2.7 --port 80 --tag blue");
    assert_fields(&added, &first);
    assert_eq!(added["published"], true);
    cli.json("service add web --check off --address 192.0.2.7 --port 80 --id same");
    cli.json("service add web --check off --address 2001:db8::7 --port 81 --id v6");

    // The instance `same` is omitted, because it has the endpoint of the first instance.
    let resolved = cli.json("service resolve web");
    assert_eq!(resolved.as_array().unwrap().len(), 2, "{resolved}");
    assert_fields(&resolved[0], &first);
    assert_fields(&resolved[0], &cli.json("service list")["web"]["hall"]);
    assert_fields(&resolved[1], &json!({ "id": "v6", "address": "2001:db8::7", "port": 81 }));
    assert_eq!(cli.ok("service resolve web -w fields"), "192.0.2.7:80\n[2001:db8::7]:81\n");

    let removed = cli.json("service remove web --id v6");
    assert_eq!(removed, json!({ "service": "web", "id": "v6", "removed": true, "changed": true }));
}

#[test]
fn undrain_reports_a_drain_that_remains() {
    let server = start_hall_board();
    let cli = server.cli();
    cli.json("service add web --port 80 --check off");

    // `confirmed` means that the board has published the drain. A drained instance is reported as
    // unhealthy.
    let drained = cli.json("service drain web --reason upgrade");
    let expected = json!({
        "board": "hall", "service": "web", "drained": true, "reason": "upgrade", "confirmed": true,
    });
    assert_fields(&drained, &expected);
    assert_fields(&drained["instances"][0], &json!({ "id": "web", "healthy": false }));
    assert_eq!(error_code(&cli, "service resolve web"), "no-healthy-instance");

    // While the whole board is drained, undraining the service is not enough.
    let whole_board = cli.json("service drain --board hall --reason move");
    assert_fields(&whole_board, &json!({ "service": null, "drained": true }));
    assert_fields(&cli.json("service undrain web"), &json!({ "drained": true, "reason": "move" }));

    let undrained = cli.json("service undrain --board hall");
    assert_fields(&undrained, &json!({ "drained": false, "reason": null }));
    assert_eq!(undrained["instances"][0]["healthy"], true);
}

#[test]
#[ignore = "slow"]
fn undrain_is_confirmed_only_after_the_owner_has_applied_it() {
    let cluster = Cluster::named(&["hall", "attic", "shed"]).bootstrap();
    let (hall, attic) = (0, 1);
    cluster.move_leader_to(attic);
    cluster.cli(hall).ok("service add web --port 80 --check off");
    cluster.cli(hall).ok("service drain web");

    cluster.pause(hall);
    let undrained = cluster.cli(attic).json("service undrain --board hall web");

    assert_eq!(undrained["confirmed"], false);
}

/// Waits until the watch has printed an event that has all the fields of `expected`.
#[track_caller]
fn wait_for_event(watch: &Process, expected: Value) {
    let fields = expected.as_object().unwrap();
    let is_expected_event = |line: &str| {
        let event: Value = serde_json::from_str(line).unwrap();
        fields.iter().all(|(name, value)| event[name] == *value)
    };

    watch.wait_for_stdout(|stdout| {
        let (complete_lines, _) = stdout.rsplit_once('\n').unwrap_or_default();
        complete_lines.lines().any(is_expected_event)
    });
}

#[test]
fn watch_prints_a_line_for_each_event() {
    let server = start_hall_board();
    let cli = server.cli();
    cli.json("service add job --port 90 --check heartbeat --interval 1h");
    let passed = cli.json("service pass job");
    assert_eq!(passed, json!({ "service": "job", "id": "job", "healthy": true }));

    let watch = cli.spawn("service watch -w json");
    wait_for_event(&watch, json!({"event": "put", "service": "job", "port": 90, "healthy": true}));

    let failed = cli.json("service fail job --reason jammed");
    assert_fields(&failed, &json!({ "healthy": false, "error": "jammed" }));
    wait_for_event(&watch, json!({ "event": "put", "healthy": false, "error": "jammed" }));

    cli.json("service remove job");
    let deleted = json!({ "event": "delete", "service": "job", "id": "job", "board": "hall" });
    wait_for_event(&watch, deleted);
}

#[test]
#[ignore = "slow"]
fn errors_have_specific_codes() {
    let mut server = start_hall_board();
    let cli = server.cli();

    for verb in ["resolve", "pass", "drain"] {
        assert_eq!(error_code(&cli, &format!("service {verb} web")), "not-found", "{verb}");
    }
    assert_eq!(error_code(&cli, "service resolve web --wait 100ms"), "timeout");

    server.kill();
    assert_eq!(error_code(&cli, "service pass web"), "unreachable");
}
