//! The lists of devices, wires and automations. `solder device` is an alias of `solder gpio`.
//!
//! A device is a GPIO line that has a name in the config file, and all other lines are *free
//! lines*. A *wire* is a rule by which an input switches an output. The *automations* are the wires
//! and the schedules.

use serde_json::{Value, json};
use test_support::golden::assert_message;
use test_support::{Cli, Server, assert_contains};

use super::{List, ListSize, board_of_each_row, list_size, wait_for_list_size};
use crate::cli::helpers::EXIT_BAD_ARGUMENTS;

const DEVICE_LIST: List = List::new("gpio list").with_items_at("/devices");

/// Starts the board `hall` with simulated lines, and waits until it has published its two devices.
fn server_with_lamp_and_button() -> Server {
    let config = "
        [devices.lamp]
        line = 'GPIO17'
        direction = 'output'
        [devices.button]
        line = 'GPIO27'";
    let server = Server::new().args("--name=hall --gpio=simulated").config(config).started();

    server.cli().wait_for("device ls", |list| {
        list.contains("hall/button ") && list.contains("hall/lamp ") && list.contains("hall/GPIO5 ")
    });
    server
}

#[track_caller]
fn output_on_terminal(cli: &Cli, command: &str) -> String {
    let output = cli.spawn_on_terminal(command).wait();
    assert!(output.is_success(), "{output:?}");
    output.stdout
}

#[test]
fn an_empty_device_list_suggests_simulated_lines() {
    let server = Server::new().started();

    assert_eq!(list_size(&server.cli(), DEVICE_LIST), ListSize::of(0));
    assert_contains(&server.cli().run("gpio list").stderr, "--gpio simulated");
}

#[test]
#[ignore = "slow"]
fn free_lines_follow_the_devices_and_are_only_counted_on_a_terminal() {
    let server = server_with_lamp_and_button();
    let cli = server.cli();

    // In a pipe, the list has a heading, the devices, and all free lines.
    let piped = cli.ok("gpio list");
    let names: Vec<&str> = piped.lines().skip(1).filter_map(|row| row.split(' ').next()).collect();
    assert_eq!(names[..2], ["hall/button", "hall/lamp"]);
    // In JSON, `devices` has only the two devices. The table also has the free lines.
    let expected = ListSize { json_items: 2, table_rows: names.len() };
    assert_eq!(list_size(&cli, DEVICE_LIST), expected);
    let free_lines = piped.matches("hall/GPIO").count();

    let short = output_on_terminal(&cli, "gpio list");
    assert!(short.contains("hall/lamp") && !short.contains("hall/GPIO"), "{short}");
    let summary = short.lines().last().unwrap();
    assert_message("summary", &summary.replace(&free_lines.to_string(), "<free lines>"));

    let full = output_on_terminal(&cli, "gpio list --all");
    assert_eq!(full.matches("hall/GPIO").count(), free_lines, "{full}");
}

#[test]
fn a_free_line_follows_the_devices_even_after_it_was_set() {
    let server = server_with_lamp_and_button();
    server.cli().ok("gpio set hall/GPIO5 on");

    let list = server.cli().ok("gpio list");

    assert!(list.find("hall/lamp ").unwrap() < list.find("hall/GPIO5 ").unwrap(), "{list}");
}

/// The list shows what caused each device's current value. Nothing has switched the lamp yet, so
/// its cause is the startup.
#[test]
fn only_the_plain_list_shortens_the_cause_of_an_initial_value() {
    // The value that the API reports as the cause.
    const CAUSE: &str = "the start of its board";
    let server = server_with_lamp_and_button();

    server.cli().wait_for("gpio list -w json", |json| json.contains(CAUSE));

    let list = server.cli().ok("gpio list");
    assert!(list.contains(" startup\n") && !list.contains(CAUSE), "{list}");
}

#[test]
fn listing_an_unknown_board_names_the_known_boards() {
    let server = server_with_lamp_and_button();

    let output = server.cli().run("gpio list n9");

    assert!(output.is_success(), "{output:?}");
    assert_message("hint", &output.stderr);
}

#[test]
#[ignore = "slow"]
fn automations_are_listed_added_and_removed() {
    let server = server_with_lamp_and_button();
    let cli = server.cli();
    let wait_for_automations =
        |count| wait_for_list_size(&cli, List::new("gpio automations list"), count);
    wait_for_automations(0);
    assert_eq!(cli.ok("gpio automations list"), "INPUT  OUTPUT  RULE  STATUS\n");

    cli.ok("device wire hall/button hall/lamp --toggle");
    cli.ok("device rule hall/lamp evening --while 18:00-23:00");
    wait_for_automations(2);

    // The verb is optional, and a board's name filters the list.
    assert_eq!(list_size(&cli, List::new("gpio automations")), ListSize::of(2));
    assert_eq!(list_size(&cli, List::new("gpio automations hall")), ListSize::of(2));
    assert_eq!(list_size(&cli, List::new("gpio automations shed")), ListSize::of(0));
    assert_eq!(list_size(&cli, List::new("gpio automations ls shed")), ListSize::of(0));

    cli.ok("device automations rm hall/button hall/lamp");
    cli.ok("device automations remove 'rule evening' hall/lamp");
    wait_for_automations(0);
}

#[test]
fn only_a_malformed_device_name_is_a_usage_error() {
    let server = Server::new().started();
    let cli = server.cli();

    // These names lack the board.
    cli.fails_with(EXIT_BAD_ARGUMENTS, "gpio get lamp");
    cli.fails_with(EXIT_BAD_ARGUMENTS, "gpio automations remove button hall/lamp");

    // This name is well-formed, but the device does not exist.
    cli.fails("gpio get shed/lamp");
}

/// In natural order, digits compare as numbers, so `n2` comes before `n10`.
#[test]
fn devices_and_lines_are_listed_in_the_natural_order_of_their_boards() {
    let server = Server::new().args("--name=kitchen --gpio=simulated").started();
    let cli = server.cli();

    // Copy the real board's record to three fake boards, with one device and one free line each.
    let record = cli.wait_for("get devices/kitchen --print-value-only", |json| !json.is_empty());
    let mut record: Value = serde_json::from_str(&record).unwrap();
    record["lines"] = json!([record["lines"][0]]);
    record["devices"] = json!({ "lamp": { "line": "GPIO17" } });
    for board in ["n1", "n10", "n2"] {
        cli.ok(["put", &format!("devices/{board}"), &record.to_string()]);
    }

    // `board_of_each_row` keeps only the rows of the fake boards, so `kitchen` does not appear.
    // The three devices come first, and then the three free lines.
    let expected = ["n1", "n2", "n10", "n1", "n2", "n10"];
    cli.wait_for("gpio list --all", |list| board_of_each_row(list) == expected);
}
