//! The `solder service` commands that add, find, drain and remove instances, and how `solder
//! status` reports services.
//!
//! An *instance* is one registration of a service on a board, with a port and a health check.
//! `service resolve` prints `ADDRESS:PORT` for each healthy instance. A *drain* hides instances
//! from `resolve` without removing them.

use std::net::TcpListener;

use serde_json::json;
use test_support::golden::assert_message;
use test_support::server::free_address;
use test_support::{Cli, Server, assert_contains, wait};

use super::start_hall_board;
use crate::cli::helpers::EXIT_BAD_ARGUMENTS;
use crate::cli::inspect::status_condition_details;

/// Waits until `service resolve ARGS` prints endpoints with exactly these ports.
#[track_caller]
fn wait_for_ports(cli: &Cli, args: &str, ports: &[&str]) {
    cli.wait_for(format!("service resolve {args}"), |endpoints| ports_of(endpoints) == ports);
}

fn ports_of(endpoints: &str) -> Vec<&str> {
    endpoints.lines().filter_map(|endpoint| endpoint.rsplit(':').next()).collect()
}

/// Returns the line of `solder status` that counts the service instances.
#[track_caller]
fn service_summary(status: &str) -> &str {
    status.lines().find(|line| line.contains(" service instance")).unwrap()
}

#[test]
fn a_service_stays_registered_across_a_restart_until_it_is_removed() {
    let mut server = start_hall_board();
    let cli = server.cli();
    // The default check connects to the service's port at the board's address.
    let listener = TcpListener::bind("0.0.0.0:0").unwrap();
    let port = listener.local_addr().unwrap().port().to_string();

    // Service names are not case-sensitive.
    let added = cli.ok(format!("service add web --port {port} --tag v2 --tag blue"));
    let resolved = cli.ok("service resolve Web");
    assert_eq!(ports_of(&resolved), [&port]);
    let endpoint = resolved.trim_end();
    assert_message("added", &added.replace(endpoint, "<endpoint>"));

    server.kill();
    server.start();
    cli.retry("service resolve web");

    let list = cli.ok("service list");
    for column in [" healthy", "v2,blue", endpoint] {
        assert_contains(&list, column);
    }
    assert_eq!(cli.json("service list")["web"].as_object().unwrap().len(), 1);
    let status = cli.ok("status");
    assert!(status.starts_with("Healthy: 1 board"), "{status}");
    assert_message("status", service_summary(&status));

    // Adding the service again warns only about the settings that are omitted.
    let add = format!("service add web --port {port}");
    assert_eq!(cli.run(format!("{add} --tag v3 --check off")).stderr, "");
    assert_message("replaced", &cli.run(add).stderr);

    assert_message("removed", &cli.ok("service rm web"));
    wait::until("the service is removed", || !cli.run("service resolve web").is_success());
    assert_eq!(cli.json("service rm web")["changed"], false);
}

#[test]
fn commands_report_a_stopped_server() {
    // `Server::new` chooses a free port but starts no process, so nothing listens there.
    let cli = Server::new().cli();

    assert!(status_condition_details(&cli, "server-down").is_some());
    let status = cli.run("status -w json").json();
    assert_eq!(status["isHealthy"], false);
    assert_eq!(status["boards"], json!([]));

    assert_contains(&cli.fails("service add web"), "`solder serve`");
}

#[test]
#[ignore = "slow"]
fn status_reports_a_failed_check() {
    let server = start_hall_board();
    let cli = server.cli();

    // Nothing listens on this port.
    cli.run(format!("service add web --port {}", free_address().port()));
    wait::until("the connection is refused", || {
        status_condition_details(&cli, "service-down")
            .is_some_and(|details| details.contains("refused"))
    });

    let text = cli.run("status");
    assert_eq!(text.code, Some(1), "{text:?}");
    assert_message("summary", service_summary(&text.stdout));
    assert_contains(&text.stdout, "\n\nerror [service-down] web on hall");
    assert_contains(&text.stdout, "its health check on hall");

    let json = cli.run("status -w json");
    assert_eq!(json.code, Some(1), "{json:?}");
    assert_eq!(json.json()["services"][0]["instance"]["healthy"], false);
}

/// A comma separates tags and metadata entries, unless it is part of a `name=value` text.
#[test]
fn names_tags_and_metadata_keep_their_case_and_punctuation() {
    let server = start_hall_board();
    let cli = server.cli();

    cli.ok("service add Node_Exporter \
            --tag=1.2.3 --tag=entrypoints=web,secure --tag=V2,blue \
            --meta=base=dc=home,dc=lan --meta=a=1,b=2");

    cli.wait_for("service list", |list| list.contains("Node_Exporter"));
    let instance = &cli.json("service list")["node_exporter"]["hall"];
    assert_eq!(instance["tags"], json!(["1.2.3", "entrypoints=web,secure", "V2", "blue"]));
    assert_eq!(instance["meta"], json!({ "base": "dc=home,dc=lan", "a": "1", "b": "2" }));
}

#[test]
#[ignore = "slow"]
fn instances_on_one_board_are_selected_by_tag_and_id() {
    let server = start_hall_board();
    let cli = server.cli();
    cli.ok("service add web --check=off --id web --port=81 --tag=blue");
    cli.ok("service add web --check=off --id 'a/b & ü' --port=82 --tag=blue --tag=v2");

    wait_for_ports(&cli, "web --tag=BLUE", &["81", "82"]);
    wait_for_ports(&cli, "web --tag=blue --tag=v2", &["82"]);
    assert_message("unknown tag", &cli.fails("service resolve web --tag=v3"));

    let listed = cli.json("service list --tag=BLUE --tag=v2");
    assert_eq!(Vec::from_iter(listed["web"].as_object().unwrap().keys()), ["hall/a/b & ü"]);
    assert_eq!(cli.json("service list --tag=v3"), json!({}));

    cli.ok("service remove web --id='a/b & ü'");
    wait_for_ports(&cli, "web", &["81"]);
}

#[test]
fn a_heartbeat_instance_reports_its_own_failure() {
    let server = start_hall_board();
    let cli = server.cli();
    cli.ok("service add job --id=nightly --check=heartbeat --interval=1h");

    cli.ok("service pass job --id=nightly");
    cli.ok("service resolve job --wait=1m");

    cli.ok("service fail job --id=nightly --reason='disk full'");
    cli.wait_for("service list", |list| list.contains("disk full"));
}

#[test]
#[ignore = "slow"]
fn resolve_with_wait_fails_after_its_timeout_or_for_an_invalid_name() {
    let server = start_hall_board();
    let cli = server.cli();

    assert_contains(&cli.fails("service resolve web --wait 1s"), "1s");
    assert_eq!(cli.error_code("service resolve web --wait 1s"), "timeout");

    let stderr = cli.fails_with(EXIT_BAD_ARGUMENTS, "service resolve 'a b' --wait");
    assert_message("invalid name", &stderr);
}

#[test]
fn resolve_waits_for_the_server_and_then_for_the_service() {
    let mut server = start_hall_board();
    server.kill();
    let resolve = server.cli().spawn("service resolve web --wait=2m");

    server.start();
    server.cli().ok("service add web --check=off --port=81");

    let output = resolve.wait();
    assert!(output.is_success(), "{output:?}");
    assert_eq!(ports_of(&output.stdout), ["81"]);
}

#[test]
fn drain_rejects_a_missing_or_unknown_target() {
    let server = start_hall_board();
    let cli = server.cli();
    cli.ok("service add web --check=off --port=81");

    assert_contains(&cli.fails_with(EXIT_BAD_ARGUMENTS, "service drain"), "--board");
    assert_contains(&cli.fails("service drain wbe"), "wbe");
    assert_contains(&cli.fails("service drain --board=attic"), "attic");
}

#[test]
#[ignore = "slow"]
fn a_drain_hides_an_instance_or_a_board_and_survives_a_restart() {
    let mut server = start_hall_board();
    let cli = server.cli();
    cli.ok("service add web --check=off --id web --port=81");
    cli.ok("service add web --check=off --id web-2 --port=82");
    wait_for_ports(&cli, "web", &["81", "82"]);

    // Drain one instance.
    cli.ok("service drain web-2 --reason='new version'");
    assert_contains(&cli.ok("service list"), "drained: new version");
    wait::until("the status counts the drain", || {
        cli.run("status").stdout.contains(": 1 drained\n")
    });

    server.kill();
    server.start();
    wait_for_ports(&cli, "web", &["81"]);

    // Undraining the service does not end a drain of the whole board.
    cli.ok("service drain --board=hall");
    assert_contains(&cli.ok("service undrain web"), "`solder service undrain --board hall`");
    assert_message("resolve", &cli.fails("service resolve web"));

    cli.ok("service undrain --board=hall");
    wait_for_ports(&cli, "web", &["81", "82"]);
}

/// A singleton is a systemd unit that runs on only one board at a time.
#[test]
fn list_shows_why_a_singleton_is_not_running() {
    let server = start_hall_board();
    let cli = server.cli();

    // A board reports in this key why it cannot run the unit.
    cli.ok("put singleton/.boards/pihole.service/hall 'the check failed'");

    let list = cli.wait_for("service list pihole", |list| list.contains("the check failed"));
    assert_message("list", &list);
    assert!(!cli.ok("service list web").contains("pihole"));
}
