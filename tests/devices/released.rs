//! The rules, limits, wires, tokens and users that version 0.6.0 has stored keep their meaning.
//!
//! `tests/data/0.6.0/write` shows how each output and token was set up. The tests only change
//! inputs and watch outputs, so they do not depend on how rules are created or listed. At the start,
//! the inputs `a` and `b` are off, and `temp` is 22.

#![cfg(all(target_pointer_width = "64", target_endian = "little"))]

use std::fs;
use std::time::{Duration, Instant};

use test_support::{Cli, repo_path, wait};

use super::fixture::server::{DeviceServer, MIDNIGHT, NOON};
use super::fixture::unpack_release;

/// What the thermometer's file holds while it has failed.
const FAILED: &str = "unknown";

struct House(DeviceServer);

impl House {
    fn start(time_of_day: i64) -> House {
        let config = fs::read_to_string(repo_path("tests/data/0.6.0/house.toml")).unwrap();
        let server = unpack_release("0.6.0/house.tar.gz", "m0");
        let server = DeviceServer::configure(server, &config, time_of_day).started();

        let admin = fs::read_to_string(server.path("tokens/admin")).unwrap();
        let cli = server.cli().env("SOLDER_USER", admin.trim());
        let house = House(DeviceServer { server, cli });
        // The stored states are stale until the board has reported a new one.
        house.set_temperature("23");
        house
    }

    #[track_caller]
    fn set_input(&self, input: &str, state: &str) {
        self.0.set_input(&format!("m0/{input}"), state);
    }

    #[track_caller]
    fn set_temperature(&self, reading: &str) {
        self.0.set_temperature(reading);
        self.expect(&[("temp", reading)]);
    }

    /// Waits until all of these devices have their states at the same time.
    #[track_caller]
    fn expect(&self, expected: &[(&str, &str)]) {
        wait::until_ok(wait::TIMEOUT, || {
            for (device, state) in expected {
                let key = format!("devices/m0/{device}");
                let actual = self.0.cli.ok(["get", &key, "--print-value-only"]);
                if actual.trim_end() != *state {
                    return Err(format!("{device} is {actual:?}, expected {state}"));
                }
            }
            Ok(())
        });
    }

    fn client(&self, credential: &str) -> Cli {
        self.0.server.cli().env("SOLDER_USER", credential)
    }

    fn client_with_token(&self, name: &str) -> Cli {
        let token = fs::read_to_string(self.0.server.path(&format!("tokens/{name}"))).unwrap();
        self.client(token.trim())
    }
}

#[test]
#[ignore = "needs 4 KiB pages"]
fn follow_wires_copy_their_inputs() {
    let house = House::start(NOON);
    house.expect(&[("follow", "off"), ("inverted", "on"), ("follow-while", "off")]);

    house.set_input("a", "on");
    house.expect(&[("follow", "on"), ("inverted", "off"), ("follow-while", "off")]);
    house.set_input("b", "on");
    house.expect(&[("follow-while", "on"), ("dimmer", "40%"), ("follow-dimmer", "40%")]);
    house.set_input("a", "off");
    house.expect(&[("follow", "off"), ("inverted", "on"), ("follow-while", "off")]);

    // Unlike a rule with `--if-unknown hold`, the wire goes off if its switch's sensor fails.
    house.set_temperature("19");
    house.expect(&[("follow-cold", "on")]);
    house.set_temperature(FAILED);
    house.expect(&[("follow-cold", "off")]);
}

#[test]
#[ignore = "needs 4 KiB pages"]
fn a_hold_wire_outlasts_its_input() {
    let house = House::start(NOON);
    house.expect(&[("hold", "off")]);

    house.set_input("a", "on");
    house.expect(&[("hold", "on")]);
    let released_at = Instant::now();
    house.set_input("a", "off");

    house.expect(&[("hold", "off")]);
    assert!(released_at.elapsed() >= Duration::from_secs(5));
}

#[test]
#[ignore = "needs 4 KiB pages"]
fn thresholds_keep_their_gaps_times_and_conditions() {
    let house = House::start(NOON);

    for (reading, below, above) in [
        ("20.5", "off", "off"),
        ("19", "on", "off"),
        ("20.5", "on", "off"),
        ("21", "off", "off"),
        ("24.5", "off", "off"),
        ("26", "off", "on"),
        ("24.5", "off", "on"),
        ("24", "off", "off"),
    ] {
        house.set_temperature(reading);
        house.expect(&[("below", below), ("above", above), ("below-while", "off")]);
    }
    house.expect(&[("min-on", "on")]);

    // `--min-off` counts from the start.
    house.set_temperature("19");
    house.set_input("b", "on");
    house.expect(&[("below-while", "on"), ("min-off", "off")]);

    house.set_temperature(FAILED);
    house.expect(&[("below", "off"), ("above", "on"), ("min-on", "off")]);
}

#[test]
#[ignore = "needs 4 KiB pages"]
fn schedules_keep_their_windows_days_and_conditions() {
    for (time_of_day, by_day, by_night) in [(NOON, "on", "off"), (MIDNIGHT, "off", "on")] {
        let house = House::start(time_of_day);
        house.expect(&[("schedule", by_day), ("night", by_night)]);
        house.expect(&[("sunday", "off"), ("schedule-while", "off"), ("window", "off")]);

        house.set_input("b", "on");
        house.set_temperature("19");
        house.expect(&[("schedule-while", by_day), ("window", by_day), ("all-schedule", by_day)]);
    }
}

#[test]
#[ignore = "needs 4 KiB pages"]
fn paused_automations_switch_nothing_on() {
    let house = House::start(NOON);

    house.set_input("a", "on");
    house.set_temperature("19");

    house.expect(&[("follow", "on"), ("below", "on"), ("schedule", "on")]);
    house.expect(&[("paused", "off"), ("rule", "off")]);
}

#[test]
#[ignore = "needs 4 KiB pages"]
fn combine_modes_merge_their_inputs() {
    let house = House::start(NOON);

    for (input, state, any, all, latest) in [
        ("a", "on", "on", "off", "on"),
        ("b", "on", "on", "on", "on"),
        ("a", "off", "on", "off", "off"),
        ("a", "on", "on", "on", "on"),
        ("b", "off", "on", "off", "off"),
        ("a", "off", "off", "off", "off"),
    ] {
        house.set_input(input, state);
        house.expect(&[("any", any), ("all", all), ("latest", latest), ("all-paused", "off")]);
    }

    // Without a stored mode, a wire takes over from a threshold.
    house.expect(&[("latest-below", "off"), ("all-schedule", "off")]);
    house.set_temperature("19");
    house.expect(&[("latest-below", "on"), ("all-schedule", "on")]);
    house.set_input("a", "on");
    house.set_input("a", "off");
    house.expect(&[("latest-below", "off"), ("below", "on")]);
}

#[test]
#[ignore = "needs 4 KiB pages"]
fn rules_limits_and_buttons_switch_their_outputs() {
    let house = House::start(NOON);
    house.expect(&[("target", "18"), ("rule", "off"), ("toggle", "off"), ("set", "off")]);

    house.set_input("a", "on");
    house.expect(&[("limited", "on"), ("toggle", "on"), ("set", "on")]);
    house.set_input("b", "on");
    house.expect(&[("limited", "off"), ("toggle", "on"), ("set", "off")]);
    house.0.assert_blocked_by_limit("m0/limited", "m0/b");
    house.set_input("a", "off");
    house.set_input("a", "on");
    house.expect(&[("limited", "off"), ("toggle", "off"), ("set", "on")]);

    for (reading, state) in [("17", "on"), (FAILED, "on"), ("19", "off")] {
        house.set_temperature(reading);
        house.expect(&[("rule", state)]);
    }
}

/// Each right, with a command that needs it.
const RIGHTS: [(&str, &str); 14] = [
    ("read-app", "get app/key"),
    ("write-app", "put app/key 1"),
    ("read-shared", "get shared/key"),
    ("write-shared", "put shared/key 2"),
    ("read-other", "get other/key"),
    ("write-other", "put other/key 3"),
    ("see-lamp", "get devices/m0/lamp"),
    ("switch-lamp", "gpio set m0/lamp off"),
    ("edit-lamp", "put devices/m0/lamp/rule/night 'on while 01:00 to 02:00'"),
    ("see-door", "get devices/m0/door"),
    ("switch-door", "gpio set m0/door off"),
    ("edit-door", "put devices/m0/door/rule/night 'on while 01:00 to 02:00'"),
    ("limit-lamp", "put devices/m0/lamp/limit 'while m0/b off'"),
    ("manage", "user list"),
];

/// Tries each of `RIGHTS`, and returns the names of those that the client has.
fn rights_of(client: &Cli) -> String {
    let mut granted = Vec::new();
    for (right, command) in RIGHTS {
        let output = client.run(format!("{command} -w json"));
        if output.is_success() {
            granted.push(right);
        } else {
            // A client cannot tell a device that it may not read from a missing device.
            let code = output.error_code();
            assert!(code == "permission-denied" || code == "not-found", "{output:?}");
        }
    }
    granted.join(" ")
}

fn all_rights() -> String {
    RIGHTS.map(|(right, _)| right).join(" ")
}

#[test]
#[ignore = "needs 4 KiB pages"]
fn tokens_keep_exactly_their_rights() {
    let house = House::start(NOON);

    for (name, rights) in [
        ("admin", all_rights().as_str()),
        ("read-only", "read-app read-shared read-other see-lamp see-door"),
        ("prefix", "read-app write-app"),
        ("read-prefix", "read-shared"),
        ("read-only-prefix", "read-app"),
        ("device", "see-lamp switch-lamp edit-lamp"),
        ("read-only-device", "see-lamp"),
        ("switch-all", "see-lamp switch-lamp see-door switch-door"),
        ("switch-one", "see-lamp switch-lamp"),
        ("mixed", "read-app write-app read-shared see-door switch-door"),
        // This token lasts 200 years.
        ("expiring", "read-app write-app"),
    ] {
        assert_eq!(rights_of(&house.client_with_token(name)), rights, "{name}");

        // A token for single devices may not replace the rule of another client.
        house.client_with_token("admin").ok("del devices/m0/lamp/rule/night");
    }

    assert_eq!(house.client_with_token("revoked").error_code("get app/key"), "login-required");
    let expired = house.client_with_token("expired");
    wait::until("the token has expired", || !expired.run("get app/key").is_success());
    assert_eq!(expired.error_code("get app/key"), "login-required");
}

#[test]
#[ignore = "needs 4 KiB pages"]
fn users_keep_their_passwords_and_roles() {
    let house = House::start(NOON);

    assert_eq!(rights_of(&house.client("root:secret")), all_rights());
    assert_eq!(rights_of(&house.client("alice:wonder")), "read-app write-app read-shared");
    assert_eq!(rights_of(&house.client("bob:builder")), "");
    assert_eq!(house.client("alice:secret").error_code("get app/key"), "login-required");
    assert_eq!(house.0.server.cli().error_code("get app/key"), "login-required");
}
