//! Edits and inspects rules, limits and overrides through the CLI and HTTP.

use serde_json::{Value, json};
use test_support::http::{Connection, Response};
use test_support::program::skip_on_etcd;

use super::commands::without_delay_note;
use super::recipes::Board;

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

const THERMOSTAT: &str = "wire house/temp house/heater --below 25 --until 26";
const WINDOW_LIMIT: &str = "limit house/heater --while 'house/window off'";
const LIMIT_KEY: &str = "devices/house/heater/limit";

/// A board at noon, with a closed window and a temperature of 22.
struct House(Board);

impl House {
    fn start() -> Option<House> {
        if skip_on_etcd() {
            return None;
        }
        let board = Board::start("house", CONFIG, 12 * 60);
        board.is("house/temp", "22");
        Some(House(board))
    }

    /// Asserts that `solder gpio ARGS` succeeds and prints `expected` to either stream.
    #[track_caller]
    fn prints(&self, args: &str, expected: &str) -> String {
        let printed = without_delay_note(&self.0.run(&format!("solder gpio {args} 2>&1")));
        assert!(printed.contains(expected), "{args}: {printed}");
        printed
    }

    /// Repeats `solder gpio ARGS` until it prints `expected`. The board loads a stored rule
    /// asynchronously.
    fn shows(&self, args: &str, expected: &str) {
        self.0.shows(&format!("solder gpio {args} 2>&1"), expected);
    }

    /// Asserts that `solder ARGS` fails with `expected` in its error.
    #[track_caller]
    fn rejects(&self, args: &str, expected: &str) {
        let error = self.0.try_run(&format!("solder {args}")).expect_err(args);
        assert!(error.contains(expected), "{args}: {error}");
    }

    fn http(&self, method: &str, path: &str, body: &str) -> Response {
        let mut connection = Connection::open(self.0.server.address()).expect("a connection");
        connection.send(method, path, &["Content-Type: application/json"], body.as_bytes())
    }
}

#[test]
fn edits_keep_conditions_unless_they_name_new_ones() {
    let Some(house) = House::start() else { return };
    house.prints(&format!("{THERMOSTAT} --while 'house/WINDOW off'"), "while house/window off");

    let warmer = "wire house/temp house/heater --below 27 --until 28";
    house.prints(warmer, ": below 27 until 28 while house/window off\n");
    house.prints(&format!("{warmer} --while 22:00-06:00"), "'house/window off' no longer applies");
    house.prints(&format!("{warmer} --while 06:00-22:00"), "Day and night temperatures");
    house.prints(&format!("{warmer} --no-while"), ": below 27 until 28\n");

    let schedule = "schedule house/lamp";
    house.prints(&format!("{schedule} --from 01:00 --to 02:00"), "01:00 to 02:00\n");
    house.prints(&format!("{schedule} --while 'house/window off'"), "02:00 while house/window");
    house
        .prints(&format!("{schedule} --from 03:00 --to 04:00 --replace"), ": 03:00 to 04:00 while");
    house.rejects(&format!("gpio {schedule} --remove --while 'house/window off'"), "omit --remove");
}

#[test]
fn limit_edits_leave_other_conditions_alone() {
    let Some(house) = House::start() else { return };
    let limit = "limit house/heater";
    house.prints(WINDOW_LIMIT, "only while house/window off\n");
    house.prints(&format!("{limit} --while 'house/temp below 30'"), "with every reading");

    let too_warm = "--while 'house/temp below 18 until 20'";
    house.prints(
        &format!("{limit} {too_warm}"),
        "only while house/window off while house/temp below 18 until 20\n",
    );
    house.prints("limits", "tripped");
    house.prints("why house/heater", "-> 2 limit");
    house.prints("why house/heater", "house/temp below 18 until 20: false (22)");

    house.rejects(&format!("gpio {limit} --remove --while 'house/window on'"), "has no condition");
    house.prints(&format!("{limit} --remove {too_warm}"), "only while house/window off\n");
    house.prints(&format!("{limit} --remove"), "no longer has a limit");
    house.prints("why house/heater", "-> 5 last command");
}

#[test]
fn one_failing_output_does_not_stop_the_others() {
    let Some(house) = House::start() else { return };
    house.rejects("gpio set house/lamp house/typo on", "typo");
    house.prints("get house/lamp", "off");

    house.prints("limit house/heater --while 'house/window on'", "is kept off now");
    house.rejects("gpio set house/heater house/lamp on", "it needs house/window on");
    house.prints("get house/lamp", "on");

    house.prints("set house/lamp house/GPIO18 toggle", "house/lamp is off");
    house.prints("get house/lamp", "off");
    house.prints("set house/lamp --for 1h on", "house/lamp is on for 1h\n");
}

#[test]
fn commands_report_when_their_override_ends() {
    let Some(house) = House::start() else { return };
    house.prints(THERMOSTAT, "switches");
    house.0.is("house/heater", "on");

    house.prints("set house/heater off", "or until the rules change");
    house.prints("set house/heater off --for 3h", "T15:0");
    house.prints("set house/heater off --keep", "is off until the next command\n");
    house.prints("set house/heater auto", "house/heater is on\n");
    house.rejects("gpio set house/heater toggle --keep", "--keep needs on, off");

    let response = house.http("PUT", "/devices/house/heater?keep", "off");
    let response: Value = serde_json::from_str(response.text()).expect("JSON");
    assert_eq!(response["control"]["decided_by"], "override");
    assert_eq!(house.http("PUT", "/devices/house/heater?keep&for=1h", "off").status, 400);
}

#[test]
fn competing_rules_cause_a_warning_until_a_mode_is_chosen() {
    let Some(house) = House::start() else { return };
    let schedule = "schedule house/heater --from 01:00 --to 02:00";
    house.prints(THERMOSTAT, "switches");
    house.prints(schedule, "solder gpio combine house/heater any");
    house.prints("combine house/heater", "latest");

    house.prints("combine house/heater all", "all rules");
    house.shows("why house/heater", "4 rules (all)");
    assert!(!house.prints(schedule, "switches").contains("Warning"));
}

#[test]
fn lists_and_removes_the_limit_of_a_missing_output() {
    let Some(house) = House::start() else { return };
    house.prints(WINDOW_LIMIT, "only while");
    house.0.run("solder put devices/house/Heater/limit 'while house/window on'");
    house.shows("automations", "the output does not exist");

    house.prints("automations remove limit house/Heater", "house/Heater no longer has a limit");
    assert!(!house.prints("limits", "house/heater").contains("house/Heater"));
}

#[test]
fn rejects_a_limit_with_a_lease() {
    let Some(house) = House::start() else { return };
    assert_eq!(house.http("POST", "/v3/lease/grant", r#"{"ID":7,"TTL":600}"#).status, 200);
    house.rejects(&format!("put --lease 7 {LIMIT_KEY} x"), "cannot have a lease");
    assert_eq!(house.http("PUT", &format!("/kv/{LIMIT_KEY}?ttl=60"), "x").status, 400);

    let limit_key_base64 = "ZGV2aWNlcy9ob3VzZS9oZWF0ZXIvbGltaXQ=";
    let put = json!({ "request_put": { "key": limit_key_base64, "lease": 7 } });
    let txn = json!({ "failure": [{ "request_txn": { "success": [put] } }] });
    let response = house.http("POST", "/v3/kv/txn", &txn.to_string());
    assert!(response.text().contains("cannot have a lease"), "{}", response.text());
}

#[test]
fn limited_users_cannot_change_limits_or_read_through_conditions() {
    let Some(house) = House::start() else { return };
    house.prints(WINDOW_LIMIT, "only while");
    for setup in [
        "put devices/house/gone/schedule '01:00 to 02:00'",
        "user add root:secret",
        "user grant-role root root",
        "user add guest:secret",
        "role add heating",
        "role grant-permission heating --prefix readwrite devices/house/heater",
        "user grant-role guest heating",
        "auth enable",
    ] {
        house.0.run(&format!("solder {setup}"));
    }

    let guest = "--user guest:secret";
    let denied = "changing a limit needs unrestricted access";
    house.rejects(&format!("{guest} put {LIMIT_KEY} x"), denied);
    house.rejects(&format!("{guest} del --prefix {LIMIT_KEY}"), denied);
    house.rejects(&format!("{guest} gpio limit house/heater --remove"), denied);

    let rule = "01:00 to 02:00 while 00:00 to 12:00 while house/temp below 5";
    house.rejects(&format!("{guest} put devices/house/heater/schedule '{rule}'"), "house/temp");
    house.prints(&format!("combine house/heater any {guest}"), "any rule");
    assert!(!house.prints(&format!("automations {guest}"), "limit").contains("house/gone"));
}

#[test]
fn rejects_cycles_in_which_an_output_undoes_its_own_change() {
    let Some(house) = House::start() else { return };
    let cycle = "house/heater -> house/fan -> house/heater";
    house.prints("wire house/heater house/fan", "switches");
    house.rejects("gpio limit house/heater --while 'house/fan off'", cycle);
    house.rejects(&format!("gpio {THERMOSTAT} --while 'house/fan off'"), cycle);

    // A wire or an edit can close the cycle too.
    house.prints("limit house/heater --while 'house/lamp on'", "only while");
    house.prints("wire house/fan house/lamp", "switches");
    house.rejects("gpio wire house/fan house/lamp --invert", "cycle (loop)");
}

#[test]
fn accepts_mutual_interlocks() {
    let Some(house) = House::start() else { return };
    let outputs = ["house/heater", "house/lamp", "house/fan"];
    for output in outputs {
        for other in outputs.into_iter().filter(|other| *other != output) {
            house.prints(&format!("limit {output} --while '{other} off'"), "only while");
        }
    }

    house.prints("set house/fan on", "is on");
    house.rejects("gpio set house/lamp on", "it needs house/fan off");
}

#[test]
fn accepts_lockouts_and_edits_of_stored_cycles() {
    let Some(house) = House::start() else { return };
    let thermostat = "wire house/temp house/heater";
    house.prints(&format!("{thermostat} --below 5 --until 6 --while 'house/fan off'"), "switches");
    house.prints("wire house/heater house/fan --hold 10m", "switches");
    house.prints("wire house/heater house/fan --set on", "switches");

    house.0.run("solder put devices/house/fan/wire/house/heater follow");
    for edit in ["--below 7 --until 8", "--pause", "--resume"] {
        house.prints(&format!("{thermostat} {edit}"), "below 7 until 8 while house/fan off");
    }
}

#[test]
fn unrelated_commands_do_not_mention_a_dangling_wire() {
    let Some(house) = House::start() else { return };
    let note = "house has no device gone";
    house.0.run("solder put devices/house/lamp/wire/house/gone toggle");
    for related in ["list", "automations", "set house/lamp on"] {
        house.prints(related, note);
    }

    for unrelated in
        ["set house/fan on", "get house/fan", "why house/fan", THERMOSTAT, WINDOW_LIMIT]
    {
        let printed = house.0.run(&format!("solder gpio {unrelated} 2>&1"));
        assert!(!printed.contains(note), "{unrelated}: {printed}");
    }
}

#[test]
fn a_mistyped_command_lists_auto() {
    let Some(house) = House::start() else { return };
    house.rejects("gpio set house/lamp atuo", "auto, toggle or pulse");
}

#[test]
fn why_explains_the_unknown_devices_of_rules() {
    let Some(house) = House::start() else { return };
    house.prints(THERMOSTAT, "switches");
    house.prints("wire house/window house/lamp --while 'house/temp below 5 until 6'", "switches");
    house.0.run("solder put devices/house/fan/wire/house/gone 'above 25 until 24'");
    house.shows("why house/fan", "Note: house/gone is unknown: it does not exist");

    house.0.set_degrees("garbage");
    house.0.shows(
        "solder gpio why house/heater",
        "is off: threshold on house/temp: house/temp is unknown",
    );
    house.prints("why house/heater", "Note: house/temp is unknown: ");
    house.shows("why house/lamp", "Note: house/temp is unknown: ");
}
