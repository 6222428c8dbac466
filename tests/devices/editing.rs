//! Tests editing and inspecting the automations of an output, through the CLI and HTTP.
//!
//! *Rules* are the wires and schedules that switch an output. A *limit* keeps an output off unless
//! all of its `--while` conditions hold. An *override* is a manual command that takes precedence
//! over the rules. The expected messages are in `editing.golden`.
//!
//! A *wire* makes one device switch an output: `--below 25 --until 26` is on from below 25 degrees
//! until 26 is reached. A limit *trips* when a condition is false. `gpio combine` sets the *mode*
//! that merges several rules. `gpio why` lists five priorities, and marks the deciding one with
//! `->`: 1 safety settings, 2 limit, 3 override, 4 rules, 5 last command.
//!
//! `DeviceServer::start` starts one board with simulated GPIO lines, at a chosen time of day. It
//! replaces each thermometer ID in the config with a file that reads 22 degrees. `set_temperature`
//! writes that file. The fan is a *virtual* output, which has no hardware.

use serde_json::{Value, json};
use test_support::client::b64;
use test_support::{assert_contains, golden, wait};

use super::commands::without_delay_note;
use super::fixture::server::{DeviceServer, NOON};

const CONFIG: &str = r#"
bcrypt-cost = 4
[devices.temp]
sensor = "28-0316a2790dd1"
[devices.window]
line = "GPIO5"
[devices.heater]
line = "GPIO17"
direction = "output"
[devices.lamp]
line = "GPIO18"
direction = "output"
[devices.fan]
virtual = true
"#;

const THERMOSTAT: &str = "gpio wire house/temp house/heater --below 25 --until 26";
const WINDOW_LIMIT: &str = "gpio limit house/heater --while 'house/window off'";
const LIMIT_KEY: &str = "devices/house/heater/limit";

/// Starts a board at noon, with the window closed ("off") and a temperature of 22.
fn start_board() -> Option<DeviceServer> {
    let board = DeviceServer::start("house", CONFIG, NOON)?;
    board.wait_for_state("house/temp", "22");
    Some(board)
}

/// Runs a command that must succeed. Returns its output, followed by its warnings and notes.
#[track_caller]
fn run(board: &DeviceServer, command: &str) -> String {
    let output = board.cli.run(command);
    assert!(output.is_success(), "{output:?}");
    without_delay_note(&output.stdout) + &output.stderr
}

/// Asserts that a command succeeds, and prints what the golden file has.
#[track_caller]
fn assert_prints(board: &DeviceServer, command: &str) {
    golden::assert_message(command, &run(board, command));
}

/// Asserts that a command fails with the error in the golden file.
#[track_caller]
fn assert_rejected(board: &DeviceServer, command: &str) {
    let output = board.cli.run(command);
    assert!(!output.is_success(), "{output:?}");
    golden::assert_message(command, &output.stderr);
}

#[test]
fn editing_a_wire_keeps_its_conditions_unless_new_ones_are_given() {
    let Some(board) = start_board() else { return };
    assert_prints(&board, &format!("{THERMOSTAT} --while 'house/WINDOW off'"));

    let warmer = "gpio wire house/temp house/heater --below 27 --until 28";
    assert_prints(&board, warmer);

    // Replacing a condition prints a note about the old condition.
    assert_prints(&board, &format!("{warmer} --while 22:00-06:00"));
    assert_prints(&board, &format!("{warmer} --while 06:00-22:00"));
    assert_prints(&board, &format!("{warmer} --no-while"));
}

#[test]
fn editing_a_schedule_keeps_its_conditions() {
    let Some(board) = start_board() else { return };
    assert_prints(&board, "gpio schedule house/lamp --from 01:00 --to 02:00");
    assert_prints(&board, "gpio schedule house/lamp --while 'house/window off'");

    assert_prints(&board, "gpio schedule house/lamp --from 03:00 --to 04:00 --replace");

    assert_rejected(&board, "gpio schedule house/lamp --remove --while 'house/window off'");
}

#[test]
fn editing_a_limit_keeps_its_other_conditions() {
    let Some(board) = start_board() else { return };
    assert_prints(&board, WINDOW_LIMIT);

    // A threshold without `until` causes a warning. The next threshold on the sensor replaces it.
    assert_prints(&board, "gpio limit house/heater --while 'house/temp below 30'");
    let below_18 = "--while 'house/temp below 18 until 20'";
    assert_prints(&board, &format!("gpio limit house/heater {below_18}"));

    // It is 22 degrees, so the limit has tripped. `why` points to the priority that decides.
    assert_contains(&run(&board, "gpio limits"), "tripped");
    let why = run(&board, "gpio why house/heater");
    assert_contains(&why, "-> 2 limit");
    assert_contains(&why, "house/temp below 18 until 20: false (22)");

    // The limit has no such condition: it has `house/window off`.
    assert_rejected(&board, "gpio limit house/heater --remove --while 'house/window on'");
    assert_prints(&board, &format!("gpio limit house/heater --remove {below_18}"));
    assert_prints(&board, "gpio limit house/heater --remove");
    assert_contains(&run(&board, "gpio why house/heater"), "-> 5 last command");
}

#[test]
fn one_failing_output_does_not_stop_the_others() {
    let Some(board) = start_board() else { return };

    // An unknown name is rejected before any output is switched.
    assert_contains(&board.cli.fails("gpio set house/lamp house/typo on"), "typo");
    assert_eq!(board.cli.ok("gpio get house/lamp"), "off\n");

    // The window is off, so this limit blocks the heater. The command fails, but switches the lamp.
    assert_prints(&board, "gpio limit house/heater --while 'house/window on'");
    assert_rejected(&board, "gpio set house/heater house/lamp on");
    assert_eq!(board.cli.ok("gpio get house/lamp"), "on\n");

    // Two names for the same output toggle it only once.
    assert_prints(&board, "gpio set house/lamp house/GPIO18 toggle");
    assert_eq!(board.cli.ok("gpio get house/lamp"), "off\n");

    // A flag may come before the level.
    assert_prints(&board, "gpio set house/lamp --for 1h on");
}

#[test]
fn commands_report_when_their_override_ends() {
    let Some(board) = start_board() else { return };
    board.cli.ok(THERMOSTAT);
    board.wait_for_state("house/heater", "on");

    let plain = run(&board, "gpio set house/heater off");
    golden::assert_message("no flags", &without_timestamps(&plain));
    // It is a few seconds after noon.
    assert_contains(&run(&board, "gpio set house/heater off --for 3h"), "T15:0");
    // `--keep` lasts until the next command, and `auto` returns the output to its rules.
    assert_prints(&board, "gpio set house/heater off --keep");
    assert_prints(&board, "gpio set house/heater auto");
    assert_rejected(&board, "gpio set house/heater toggle --keep");

    let response = board.http("PUT", "/devices/house/heater?keep", "off");
    let response: Value = serde_json::from_str(response.text()).unwrap();
    assert_eq!(response["control"]["decided_by"], "override");
    // `keep` and `for` give the override two different ends.
    assert_eq!(board.http("PUT", "/devices/house/heater?keep&for=1h", "off").status, 400);
}

/// Replaces each word like `2026-01-31T12:00:00+01:00`.
fn without_timestamps(text: &str) -> String {
    let is_timestamp = |word: &str| word.starts_with("20") && word.contains('T');
    let words = text.split(' ').map(|word| if is_timestamp(word) { "<time>" } else { word });
    words.collect::<Vec<_>>().join(" ")
}

#[test]
fn competing_rules_cause_a_warning_until_a_mode_is_chosen() {
    let Some(board) = start_board() else { return };
    let schedule = "gpio schedule house/heater --from 01:00 --to 02:00";
    board.cli.ok(THERMOSTAT);
    golden::assert_message("second rule", &run(&board, schedule));
    assert_prints(&board, "gpio combine house/heater");

    assert_prints(&board, "gpio combine house/heater all");

    board.wait_for_output("gpio why house/heater", "4 rules (all)");
    golden::assert_message("second rule, with a mode", &run(&board, schedule));
}

#[test]
fn lists_and_removes_the_limit_of_a_missing_output() {
    let Some(board) = start_board() else { return };
    board.cli.ok(WINDOW_LIMIT);

    // Keys are case-sensitive, so this limit belongs to no output.
    board.cli.ok("put devices/house/Heater/limit 'while house/window on'");
    let list = board.wait_for_output("gpio automations", "house/Heater");
    let row = list.lines().find(|row| row.contains("house/Heater")).unwrap();
    golden::assert_message("row in the list", row);

    assert_prints(&board, "gpio automations remove limit house/Heater");
    let limits = run(&board, "gpio limits");
    assert!(limits.contains("house/heater") && !limits.contains("house/Heater"), "{limits}");
}

/// A limit that expires with its lease would silently stop protecting the output.
#[test]
fn rejects_a_limit_with_a_lease() {
    let Some(board) = start_board() else { return };
    assert_eq!(board.http("POST", "/v3/lease/grant", r#"{"ID":7,"TTL":600}"#).status, 200);

    assert_rejected(&board, &format!("put --lease 7 {LIMIT_KEY} x"));
    assert_eq!(board.http("PUT", &format!("/kv/{LIMIT_KEY}?ttl=60"), "x").status, 400);

    // The lease is also detected in a nested transaction, even in a branch that would not run.
    let put = json!({"request_put": {"key": b64(LIMIT_KEY.as_bytes()), "lease": 7}});
    let nested_txn = json!({"failure": [{"request_txn": {"success": [put]}}]});
    let response = board.http("POST", "/v3/kv/txn", &nested_txn.to_string());
    golden::assert_message("nested transaction", response.text());
}

#[test]
fn restricted_users_cannot_change_limits_or_read_devices_through_conditions() {
    let Some(board) = start_board() else { return };
    // The guest may read and write only the heater's keys.
    for command in [
        WINDOW_LIMIT,
        "put devices/house/missing/schedule '01:00 to 02:00'",
        "user add root:secret",
        "user grant-role root root",
        "user add guest:secret",
        "role add heating",
        "role grant-permission heating --prefix readwrite devices/house/heater",
        "user grant-role guest heating",
        "auth enable",
    ] {
        board.cli.ok(command);
    }
    let guest = "--user guest:secret";

    // Write access to the heater's keys is not enough to change or delete its limit.
    assert_rejected(&board, &format!("{guest} put {LIMIT_KEY} x"));
    assert_rejected(&board, &format!("{guest} del --prefix {LIMIT_KEY}"));
    assert_rejected(&board, &format!("{guest} gpio limit house/heater --remove"));

    // This rule would reveal the temperature through the heater's state.
    let rule = "01:00 to 02:00 while 00:00 to 12:00 while house/temp below 5";
    assert_rejected(&board, &format!("{guest} put devices/house/heater/schedule '{rule}'"));

    // The guest may change other settings, and sees only the automations whose keys it can read.
    assert_eq!(board.cli.json(format!("gpio combine house/heater any {guest}"))["combine"], "any");
    let list = run(&board, &format!("gpio automations {guest}"));
    assert!(list.contains("limit") && !list.contains("house/missing"), "{list}");
}

#[test]
fn rejects_cycles_in_which_an_output_undoes_its_own_change() {
    let Some(board) = start_board() else { return };

    // The heater would switch the fan on, and the fan would switch the heater off.
    board.cli.ok("gpio wire house/heater house/fan");
    assert_rejected(&board, "gpio limit house/heater --while 'house/fan off'");
    assert_rejected(&board, &format!("{THERMOSTAT} --while 'house/fan off'"));

    // Editing a wire can close the cycle too.
    board.cli.ok("gpio limit house/heater --while 'house/lamp on'");
    board.cli.ok("gpio wire house/fan house/lamp");
    assert_rejected(&board, "gpio wire house/fan house/lamp --invert");
}

/// These limits form cycles too, but cannot oscillate: the first output that comes on only keeps
/// the others off.
#[test]
fn accepts_outputs_that_exclude_each_other() {
    let Some(board) = start_board() else { return };
    let outputs = ["house/heater", "house/lamp", "house/fan"];
    for output in outputs {
        for other in outputs {
            if other != output {
                board.cli.ok(format!("gpio limit {output} --while '{other} off'"));
            }
        }
    }

    assert_eq!(board.cli.json("gpio set house/fan on")["state"], "on");

    board.assert_blocked_by_limit("house/lamp", "house/fan off");
}

/// In a lockout, an output switches another output that then keeps the first one off. `--hold 10m`
/// keeps the fan on for ten minutes, and `--set on` only ever switches it on.
#[test]
fn accepts_lockouts_and_edits_of_stored_cycles() {
    let Some(board) = start_board() else { return };
    let thermostat = "gpio wire house/temp house/heater";
    board.cli.ok(format!("{thermostat} --below 5 --until 6 --while 'house/fan off'"));

    // These cycles cannot oscillate quickly, because the fan stays on after the heater stops.
    board.cli.ok("gpio wire house/heater house/fan --hold 10m");
    board.cli.ok("gpio wire house/heater house/fan --set on");

    // Writing the key bypasses the check. The rules in that cycle must remain editable.
    board.cli.ok("put devices/house/fan/wire/house/heater follow");
    for edit in ["--below 7 --until 8", "--pause", "--resume"] {
        let stdout = board.cli.ok(format!("{thermostat} {edit}"));
        assert_contains(&stdout, "below 7 until 8 while house/fan off");
    }
}

#[test]
fn only_related_commands_mention_a_wire_from_a_missing_device() {
    let Some(board) = start_board() else { return };
    board.cli.ok("put devices/house/lamp/wire/house/ghost toggle");

    // The list of automations shows the wire's input in any case, so look for the note itself.
    let note = "house has no device ghost";
    for related in ["gpio list", "gpio automations", "gpio set house/lamp on"] {
        assert_contains(&run(&board, related), note);
    }

    for unrelated in [
        "gpio set house/fan on",
        "gpio get house/fan",
        "gpio why house/fan",
        THERMOSTAT,
        WINDOW_LIMIT,
    ] {
        let printed = run(&board, unrelated);
        assert!(!printed.contains("ghost"), "{unrelated}: {printed}");
    }
}

#[test]
fn the_error_for_a_mistyped_level_lists_auto() {
    let Some(board) = start_board() else { return };

    assert_rejected(&board, "gpio set house/lamp atuo");
}

/// Waits until `gpio why` has a note about `input`, and returns the note.
fn wait_for_note(board: &DeviceServer, output: &str, input: &str) -> String {
    let start = format!("Note: {input} ");
    wait::until_ok(wait::TIMEOUT, || {
        let why = run(board, &format!("gpio why {output}"));
        let note = why.lines().find(|line| line.contains(&start)).map(str::to_owned);
        note.ok_or(why)
    })
}

#[test]
fn why_explains_unknown_inputs_of_rules() {
    let Some(board) = start_board() else { return };
    board.cli.ok(THERMOSTAT);
    board.cli.ok("gpio wire house/window house/lamp --while 'house/temp below 5 until 6'");

    board.cli.ok("put devices/house/fan/wire/house/ghost 'above 25 until 24'");
    golden::assert_message("missing input", &wait_for_note(&board, "house/fan", "house/ghost"));

    board.set_temperature("garbage");
    board.wait_for_output(
        "gpio why house/heater",
        "is off: threshold on house/temp: house/temp is unknown",
    );
    golden::assert_message("failed input", &wait_for_note(&board, "house/heater", "house/temp"));
    golden::assert_message("failed condition", &wait_for_note(&board, "house/lamp", "house/temp"));
}
