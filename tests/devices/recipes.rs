//! Runs the automation and alert recipes in the manual on a real server.
//!
//! Each test starts a server with a [`Recipe`]'s config at a chosen time of day, and runs its
//! commands. Then it changes the simulated inputs and thermometers, and checks the outputs. Each
//! thermometer starts at 22 degrees.
//!
//! Only the minutes that a test would have to wait are shortened. `tests/devices/logic/recipes` runs
//! each recipe for a whole day with its real times.

use std::fs;

use tempfile::TempDir;
use test_support::program::write_script;
use test_support::recipe::{Recipe, code_blocks, section};
use test_support::{Cli, golden};

use super::fixture::server::{DeviceServer, HOUR, MIDNIGHT, THERMOMETERS};

/// Starts a board with a recipe's config, and runs the recipe's commands in a shell.
fn install(recipe: &Recipe, time_of_day: i64) -> DeviceServer {
    let board = DeviceServer::start(recipe.board(), &recipe.config, time_of_day);
    let shell = board.cli.clone().shell();
    for line in &recipe.commands {
        shell.ok([line.as_str()]);
    }
    board
}

/// Reads a recipe, and replaces one of its durations with a second.
fn shortened(heading: &str, duration: &str) -> Recipe {
    let mut recipe = Recipe::read(heading);
    for text in recipe.commands.iter_mut().chain([&mut recipe.config]) {
        *text = text.replace(duration, "1s");
    }
    recipe
}

#[test]
#[ignore = "slow"]
fn dusk_lamp_is_on_only_in_the_evening() {
    // The lamp is on from shortly before sunset, which is at about 18:00, until 23:00.
    for (hour, state) in [(21, "on"), (12, "off")] {
        let board = install(&Recipe::read("Dusk lamp"), hour * HOUR);
        board.wait_for_output("gpio rule", &format!("  {state} until "));
        board.wait_for_state("kitchen/lamp", state);
    }
}

#[test]
#[ignore = "slow"]
fn thermostat_heats_when_it_is_cold_and_the_window_is_closed() {
    let board = install(&shortened("Thermostat", "5m"), MIDNIGHT);

    // The heater runs from below 20 degrees until 20.5. A broken thermometer reads -127, which is
    // below the sensor's `min`.
    for (degrees, state) in
        [("19.5", "on"), ("21", "off"), ("19", "on"), ("-127", "off"), ("19", "on")]
    {
        board.set_temperature(degrees);
        board.wait_for_state("office/heater", state);
    }

    for (target, state) in [("18", "off"), ("21.5", "on")] {
        board.cli.ok(["gpio", "set", "office/target", target]);
        board.wait_for_state("office/heater", state);
    }

    board.set_input("office/window", "on");
    board.wait_for_state("office/heater", "off");
    board.assert_blocked_by_limit("office/heater", "office/window off");
}

#[test]
#[ignore = "slow"]
fn motion_light_reacts_only_after_dark() {
    for (hour, state) in [(22, "on"), (12, "off")] {
        let board = install(&Recipe::read("Motion light after dark"), hour * HOUR);
        // Wait until the board has loaded the rule, or it would miss the motion.
        board.wait_for_output("gpio get kitchen/lamp -w json", r#""wants":"off""#);

        board.set_input("kitchen/motion", "on");
        board.wait_for_state("kitchen/lamp", state);

        // A manual command works at any time of day.
        board.cli.ok("gpio set kitchen/lamp on");
        board.wait_for_state("kitchen/lamp", "on");
    }
}

/// The recipe switches holiday mode on. In that mode, the lamp is on from 19:00 to 22:30.
#[test]
#[ignore = "slow"]
fn a_button_ends_holiday_mode() {
    let board = install(&Recipe::read("Holiday mode"), 20 * HOUR);
    board.wait_for_state("kitchen/lamp", "on");

    board.set_input("kitchen/home-button", "on");
    board.wait_for_state("kitchen/holiday", "off");
    board.wait_for_state("kitchen/lamp", "off");
}

/// The target is 20 degrees from 06:00 to 22:00, and 16 degrees at night.
#[test]
#[ignore = "slow"]
fn thermostat_has_a_lower_target_at_night() {
    for (hour, state_at_18_degrees) in [(12, "on"), (2, "off")] {
        let board = install(&shortened("Day and night temperatures", "5m"), hour * HOUR);

        for (degrees, state) in [("15", "on"), ("18", state_at_18_degrees), ("21", "off")] {
            board.set_temperature(degrees);
            board.wait_for_state("office/temp", degrees);
            board.wait_for_state("office/heater", state);
        }
    }
}

#[test]
#[ignore = "slow"]
fn shared_boiler_serves_two_rooms_and_protects_the_floor() {
    let board = install(&shortened("Shared boiler", "5m"), MIDNIGHT);

    // The boiler runs while any room is cold, unless the floor is too warm. The floor's limit stops
    // the boiler at 30 degrees, until the floor is below 28.
    let [bath, hall, floor] = THERMOMETERS;
    for (id, sensor, degrees, state) in [
        (bath, "house/bath", "15", "on"),
        (hall, "house/hall", "15", "on"),
        (bath, "house/bath", "25", "on"),
        (floor, "house/floor", "30", "off"),
        (floor, "house/floor", "29", "off"),
        (floor, "house/floor", "27", "on"),
        (hall, "house/hall", "25", "off"),
    ] {
        board.set_thermometer(id, degrees);
        board.wait_for_state(sensor, degrees);
        board.wait_for_state("house/boiler", state);
    }
}

/// The float switch `high` runs the pump, and the limit needs the lower switch `wet`.
#[test]
#[ignore = "slow"]
fn sump_pump_does_not_run_dry() {
    let board = install(&Recipe::read("Sump pump"), MIDNIGHT);

    board.set_input("cellar/wet", "on");
    board.set_input("cellar/high", "on");
    board.wait_for_state("cellar/pump", "on");

    board.set_input("cellar/wet", "off");
    board.wait_for_state("cellar/pump", "off");
    board.assert_blocked_by_limit("cellar/pump", "cellar/wet on");
}

#[test]
#[ignore = "slow"]
fn pool_pump_runs_while_the_roof_is_warmer_than_the_water() {
    let board = install(&shortened("Solar pool pump", "5m"), 12 * HOUR);

    for (roof_degrees, state) in [("28", "on"), ("25", "on"), ("24", "off"), ("26", "off")] {
        board.set_temperature(roof_degrees);
        board.wait_for_state("pool/roof", roof_degrees);
        board.wait_for_state("pool/solar-pump", state);
    }
}

/// The zone `lawn` is watered from 06:00 to 06:20, and it is 06:01. Only one zone is on at a time,
/// and rain closes all zones.
#[test]
#[ignore = "slow"]
fn master_valve_is_open_while_any_zone_is() {
    let mut board = install(&Recipe::read("Irrigation zones with a master valve"), 6 * HOUR + 1);
    board.wait_for_state("garden/master", "on");

    board.restart();
    board.wait_for_state("garden/lawn", "on");
    board.wait_for_state("garden/master", "on");

    board.cli.ok("gpio set garden/beds on");
    board.wait_for_state("garden/lawn", "off");
    board.wait_for_state("garden/master", "on");

    board.set_input("garden/rain", "on");
    board.wait_for_state("garden/beds", "off");
    board.wait_for_state("garden/master", "off");
}

/// The valve is scheduled from 06:00 to 06:20, and it is 06:01.
#[test]
#[ignore = "slow"]
fn irrigation_stops_for_rain_and_accepts_timed_commands() {
    let board = install(&Recipe::read("Irrigation"), 6 * HOUR + 1);
    board.wait_for_state("garden/lawn", "on");

    board.set_input("garden/rain", "on");
    board.wait_for_state("garden/lawn", "off");
    board.assert_blocked_by_limit("garden/lawn", "garden/rain off");

    // A timed command pauses the watering, also after the rain has stopped.
    board.cli.ok("gpio set garden/lawn off --for 48h");
    board.set_input("garden/rain", "off");
    board.wait_for_state("garden/lawn", "off");

    assert_eq!(board.cli.json("gpio set garden/lawn on --for 10min")["state"], "on");
    board.wait_for_state("garden/lawn", "on");
}

#[test]
#[ignore = "slow"]
fn garage_door_opens_by_button_and_has_an_alert_at_night() {
    let board = install(&shortened("Garage door", "10m"), 2 * HOUR);

    // Holding the button (a long press) pulses the opener, which is two changes: on and off.
    board.set_input("garage/door-button", "on");
    board.wait_for_output("get devices/garage/opener/info", r#""changes":2"#);
    board.set_input("garage/door-button", "off");

    // The door must not stay open between 22:00 and 06:00, and it is 02:00.
    board.wait_for_state("garage/left-open", "off");
    board.set_input("garage/door", "on");
    board.wait_for_state("garage/left-open", "on");
}

#[test]
#[ignore = "slow"]
fn water_meter_keeps_its_count_across_a_restart() {
    let example = section("docs/use/devices.md", "Counters");
    let mut board = DeviceServer::start("cellar", code_blocks(&example, "toml")[0], MIDNIGHT);
    board.wait_for_state("cellar/water", "412.35 m³");

    // The count starts at 412.35 m³, and each pulse is one liter.
    for _ in 0..3 {
        board.cli.ok("gpio press cellar/water --for 10ms");
    }
    board.restart();
    board.wait_for_state("cellar/water", "412.353 m³");
}

#[test]
#[ignore = "slow"]
fn freezer_alarm_is_on_when_it_is_warm_or_the_sensor_fails() {
    let board = install(&shortened("Freezer alarm", "15m"), MIDNIGHT);

    // The alarm comes on above -12 degrees, and goes off at -16. With `--if-unknown on`, an
    // unreadable sensor also raises it.
    for (degrees, state) in [("-10", "on"), ("-17", "off"), ("no sensor", "on")] {
        board.set_temperature(degrees);
        board.wait_for_state("pantry/alarm", state);
    }
}

#[test]
fn alert_scripts_pass_the_alert_to_curl_and_mail() {
    // The fake `curl` and `mail` print each argument in angle brackets, and then their input.
    let dir = TempDir::new().unwrap();
    for program in ["curl", "mail"] {
        write_script(&dir.path().join(program), "#!/bin/sh\nprintf '<%s>' \"$@\"\ncat\n");
    }
    let cli = Cli::new().prepend_path(dir.path()).current_dir(&dir);

    let alerts = section("docs/operate/monitoring.md", "Alerts");
    let notify = dir.path().join("notify");
    let quoted = code_blocks(&alerts, "sh")[2].split('\'').nth(1).unwrap();
    let setting = quoted.replace("/usr/local/bin/notify", notify.to_str().unwrap());
    fs::write(dir.path().join("solder.toml"), format!("name = 'hall'\n{setting}")).unwrap();

    for (index, program) in ["curl", "mail"].into_iter().enumerate() {
        // The section has one script for each program. `run-device alert/send` sends a test alert.
        write_script(&notify, code_blocks(&alerts, "sh")[index]);
        golden::assert_message(program, &cli.ok("run-device alert/send --config-file solder.toml"));
    }

    write_script(&notify, "#!/bin/sh\n");
    assert!(cli.ok("run-device alert/send --config-file solder.toml").contains("has succeeded"));
}
