//! An oversized or invalid key affects only its own device or service, and `solder status` names
//! it.

use serde_json::json;
use test_support::client::b64;
use test_support::{assert_contains, wait};

use super::fixture::server::{DeviceServer, NOON};
use super::fixture::{input_config, output_config};

/// Seven such values exceed the 8 MiB that a board collects in one read.
const LARGE_BYTES: usize = 1_300_000;

/// The name `pump` sorts after all keys of the lamp, so it would be the first to be left out.
fn config(lamp: &str) -> String {
    [output_config(lamp, 17), output_config("pump", 18), input_config("float", 4)].concat()
}

fn start() -> DeviceServer {
    DeviceServer::start("hall", &config("lamp"), NOON)
}

fn put(board: &DeviceServer, key: &str, value: &str) {
    let response = board.http("PUT", &format!("/kv/{key}"), value);
    assert!(response.status < 300, "{key}: {}", response.text());
}

/// Writes `hundreds` times 100 keys. A number replaces the `#` in `pattern`.
fn put_many(board: &DeviceServer, pattern: &str, hundreds: usize, value: &str) {
    for hundred in 0..hundreds {
        let mut script = "\n".to_owned();
        for number in 100 * hundred..100 * (hundred + 1) {
            let key = pattern.replace('#', &number.to_string());
            script += &format!("put {key} {value:?}\n");
        }
        board.cli.clone().stdin(script + "\n\n").ok("txn");
    }
}

#[track_caller]
fn wait_for_status(board: &DeviceServer, part: &str) {
    wait::until_ok(wait::TIMEOUT, || {
        let status = board.cli.run("status");
        if status.stdout.contains(part) { Ok(()) } else { Err(status) }
    });
}

/// A command in a key needs the controller's watch, and the list needs the view.
#[track_caller]
fn assert_pump_works(board: &DeviceServer) {
    for level in ["on", "off"] {
        put(board, "devices/hall/pump/set", level);
        board.wait_for_state("hall/pump", level);
    }
    assert!(board.cli.ok("gpio list").contains("hall/pump"));
}

#[test]
#[ignore = "slow"]
fn oversized_keys_affect_only_their_device() {
    let mut board = start();
    board.cli.ok("gpio set hall/lamp on");

    let large = "x".repeat(LARGE_BYTES);
    put(&board, "devices/hall/lamp/limit", &large);
    board.wait_for_state("hall/lamp", "off");
    wait_for_status(&board, "the key devices/hall/lamp/limit has 1300000 bytes");

    for key in ["lamp/label", "lamp/schedule", "lamp/wire/a/b", "lamp/notes", "lamp2/info", "%FF"] {
        put(&board, &format!("devices/hall/{key}"), &large);
    }
    put(&board, "devices/attic", &large);
    assert_pump_works(&board);

    board.restart();
    assert_pump_works(&board);
    board.assert_blocked_by_limit("hall/lamp", "the limit cannot be read");
    for key in ["devices/attic", "devices/hall/lamp2/info", r"devices/hall/\xff"] {
        wait_for_status(&board, key);
    }
}

#[test]
#[ignore = "slow"]
fn many_keys_under_one_prefix_do_not_hide_the_limit_of_another_output() {
    let mut board = start();
    let value = "x".repeat(8000);
    put_many(&board, "devices/hall/lamp#/schedule", 6, &value);
    put_many(&board, "devices/hall/lamp/wire/hall/lamp#", 6, &value);

    board.restart();
    assert_pump_works(&board);
    board.cli.ok("gpio limit hall/pump --while 'hall/float on'");
    board.assert_blocked_by_limit("hall/pump", "hall/float");
    wait_for_status(&board, "the key devices/hall/lamp/wire/hall/lamp");
}

#[test]
#[ignore = "slow"]
fn a_wire_that_was_left_out_runs_once_the_others_are_deleted() {
    let board = start();
    put_many(&board, "devices/hall/lamp/wire/attic/button#", 3, "paused toggle");
    put(&board, "devices/hall/lamp/wire/hall/float", "follow");
    wait_for_status(&board, "too many");

    board.cli.ok("del --prefix devices/hall/lamp/wire/attic/");
    board.wait_for_output("gpio why hall/lamp", "hall/float: follow. Now off");
    board.set_input("hall/float", "on");
    board.wait_for_state("hall/lamp", "on");
}

#[test]
#[ignore = "slow"]
fn a_rename_keeps_an_oversized_limit_tripped() {
    let mut board = start();
    put(&board, "devices/hall/lamp/limit", &"x".repeat(LARGE_BYTES));
    put(&board, "devices/hall/lamp/notes", "newer than every key that the board reads");

    board.server.kill();
    board.server.write_config(&config("light"));
    board.server.start();
    assert_pump_works(&board);
    board.assert_blocked_by_limit("hall/light", "the limit cannot be read");
}

#[test]
#[ignore = "slow"]
fn invalid_keys_of_a_service_do_not_affect_other_services() {
    let mut board = start();
    put(&board, "services/web/attic", "127.0.0.1:80");
    for number in 0..7 {
        put(&board, &format!("services/big/board{number}"), &"x".repeat(LARGE_BYTES));
    }

    board.restart();
    let services = board.http("GET", "/v1/catalog/services", "");
    assert!(services.text().contains("web"), "{}", services.text());
    wait_for_status(&board, "the key services/big/board0 has 1300000 bytes");

    board.cli.ok("del services/big services/n");
    board.cli.wait_for("status", |status| !status.contains("the key"));
}

#[test]
fn a_put_to_the_state_of_a_device_is_rejected() {
    let board = start();
    board.wait_for_state("hall/lamp", "off");
    let txn = |puts: &str| board.server.cli().stdin(format!("\n{puts}\n\n\n")).run("txn");

    assert_contains(&board.cli.fails("put devices/hall/lamp on"), "devices/hall/lamp/set");
    assert_eq!(board.http("PUT", "/kv/devices/hall/lamp", "on").status, 400);
    assert_contains(&txn("put devices/hall/lamp on").stderr, "devices/hall/lamp/set");

    // These are a mirror's write, and keys of other programs.
    assert!(txn("put devices/hall/lamp on\nput solder/mirror/x y").is_success());
    board.cli.ok("put devices/hall/printer on");
    board.cli.ok("put devices/attic/lamp on");
}

#[test]
fn a_put_of_an_invalid_command_is_rejected() {
    let target = "[devices.target]\nvirtual = true\nmin = 5\nmax = 30\nunit = '°C'\n";
    let board = DeviceServer::start("hall", &(config("lamp") + target), NOON);
    board.cli.ok("gpio set hall/lamp on");

    for (name, command, error) in [
        ("lamp", "of", "Use on, off, 40%"),
        ("lamp", "value=off", "Use on, off, 40%"),
        ("lamp", "", "Use on, off, 40%"),
        ("lamp", "21.5", "Use on, off, 40%"),
        ("lamp", "off for ever", "ever"),
        ("GPIO5", "of", "Use on, off, 40%"),
        ("target", "off", "5 to 30 °C"),
        ("target", "31", "5 to 30 °C"),
    ] {
        let key = format!("devices/hall/{name}/set");
        assert_contains(&board.cli.fails(["put", &key, command]), error);
        assert_eq!(board.http("PUT", &format!("/kv/{key}"), command).status, 400);

        let put = json!({"key": b64(key.as_bytes()), "value": b64(command.as_bytes())});
        let nested = json!({"success": [{"request_txn": {"failure": [{"request_put": put}]}}]});
        assert_contains(board.http("POST", "/v3/kv/txn", &nested.to_string()).text(), error);
    }
    assert_eq!(board.cli.ok("gpio get hall/lamp"), "on\n");

    for (name, command, state) in [
        ("lamp", " \"OFF\"\r\n", "off"),
        ("lamp", "1", "on"),
        ("target", "21,5 °C\n", "21.5 °C"),
        ("target", "+6", "6 °C"),
    ] {
        put(&board, &format!("devices/hall/{name}/set"), command);
        board.wait_for_state(&format!("hall/{name}"), state);
    }
    board.cli.ok("put devices/hall/lamp/set --ignore-value");

    // These are keys of other programs.
    board.cli.ok("put devices/hall/printer/set A4");
    board.cli.ok("put devices/attic/lamp/set A4");
}

#[test]
fn the_status_names_a_misspelled_key_of_a_device() {
    let board = start();
    put(&board, "devices/hall/lamp/limits", "while hall/float off");
    put(&board, "devices/hall/printer/paper", "A4");
    wait_for_status(&board, "the key devices/hall/lamp/limits has no effect on its device");

    board.cli.ok("del devices/hall/lamp/limits");
    board.cli.wait_for("status", |status| !status.contains("key-ignored"));
}
