//! Runs the automation and alert recipes in the manual, exactly as they are printed.
//!
//! A recipe is a section with a config (a `toml` block) and commands (a `text` block). Each test
//! starts a server with the config at a chosen time of day, and runs the commands. Then it changes
//! the simulated inputs and thermometers, and checks the outputs.
//!
//! The recipes in `docs/use/automations.md` and `docs/operate/monitoring.md` define the devices,
//! times and thresholds. Each thermometer starts at 22 degrees. A *limit* keeps an output off
//! unless its conditions hold.

use std::fs;

use tempfile::TempDir;
use test_support::program::write_script;
use test_support::{Cli, assert_contains, golden};

use super::fixture::read_lines;
use super::fixture::server::{DeviceServer, HOUR, MIDNIGHT, THERMOMETERS};

const MANUAL: &str = concat!(
    include_str!("../../docs/use/automations.md"),
    include_str!("../../docs/operate/monitoring.md")
);

/// Returns the code blocks of one language in the section with this heading.
fn code_blocks(heading: &str, language: &str) -> Vec<&'static str> {
    let (_, after_heading) = MANUAL.split_once(&format!("# {heading}\n")).unwrap();
    let section = after_heading.split("\n##").next().unwrap();

    let mut blocks = Vec::new();
    for after_fence in section.split(&format!("```{language}\n")).skip(1) {
        blocks.push(after_fence.split("```").next().unwrap());
    }
    blocks
}

/// Starts the board `name` with a recipe's config.
fn start_board(heading: &str, name: &str, time_of_day: i64) -> DeviceServer {
    DeviceServer::start(name, code_blocks(heading, "toml")[0], time_of_day)
}

/// Runs a recipe's commands in a shell, and returns their output.
fn run_commands(board: &DeviceServer, heading: &str) -> String {
    let shell = board.cli.clone().shell();
    let mut stdout = String::new();
    for line in code_blocks(heading, "text")[0].lines() {
        stdout += &shell.ok([line]);
    }
    stdout
}

#[test]
#[ignore = "slow"]
fn dusk_lamp_is_on_only_in_the_evening() {
    // The lamp is on from shortly before sunset, which is at about 18:00, until 23:00.
    for (hour, state, next_change) in [(21, "on", "T23:00:00"), (12, "off", "T17:")] {
        let board = start_board("Dusk lamp", "porch", hour * HOUR);
        run_commands(&board, "Dusk lamp");
        board.wait_for_output("gpio automations", &format!("  {state} until "));
        // The list shows the next change as a timestamp, in which `T` precedes the time of day.
        assert_contains(&board.cli.ok("gpio automations"), next_change);
        board.wait_for_state("porch/lamp", state);
    }
}

#[test]
#[ignore = "slow"]
fn thermostat_heats_when_it_is_cold_and_the_window_is_closed() {
    let board = start_board("Thermostat", "office", MIDNIGHT);
    run_commands(&board, "Thermostat");

    // The heater runs from below 20 degrees until 21. A broken thermometer reads -127, which is
    // below the sensor's `min`.
    for (degrees, state) in
        [("19.5", "on"), ("21", "off"), ("19", "on"), ("-127", "off"), ("19", "on")]
    {
        board.set_temperature(degrees);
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
        let board = start_board("Motion light after dark", "yard", hour * HOUR);
        run_commands(&board, "Motion light after dark");
        // Wait until the board has loaded the rule, or it would miss the motion.
        board.wait_for_output("gpio get yard/lamp -w json", r#""wants":"off""#);

        board.set_input("yard/motion", "on");
        board.wait_for_state("yard/lamp", state);

        // A manual command works at any time of day.
        board.cli.ok("gpio set yard/lamp on");
        board.wait_for_state("yard/lamp", "on");
    }
}

/// The recipe switches holiday mode on. In that mode, the lamp is on from 19:00 to 22:30.
#[test]
#[ignore = "slow"]
fn a_button_ends_holiday_mode() {
    let board = start_board("Holiday mode", "hall", 20 * HOUR);
    run_commands(&board, "Holiday mode");
    board.wait_for_state("hall/lamp", "on");

    board.set_input("hall/button", "on");
    board.wait_for_state("hall/holiday", "off");
    board.wait_for_state("hall/lamp", "off");
}

/// The target is 20 degrees from 06:00 to 22:00, and 16 degrees at night.
#[test]
#[ignore = "slow"]
fn thermostat_has_a_lower_target_at_night() {
    for (hour, state_at_18_degrees) in [(12, "on"), (2, "off")] {
        let board = start_board("Thermostat", "office", hour * HOUR);
        run_commands(&board, "Thermostat");
        run_commands(&board, "Day and night temperatures");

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
    let board = start_board("Shared boiler", "house", MIDNIGHT);
    run_commands(&board, "Shared boiler");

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
    let board = start_board("Sump pump", "cellar", MIDNIGHT);
    run_commands(&board, "Sump pump");

    board.set_input("cellar/wet", "on");
    board.set_input("cellar/high", "on");
    board.wait_for_state("cellar/pump", "on");

    board.set_input("cellar/wet", "off");
    board.wait_for_state("cellar/pump", "off");
    board.assert_blocked_by_limit("cellar/pump", "cellar/wet on");
}

#[test]
#[ignore = "slow"]
fn sump_pump_runs_again_after_its_rest() {
    // Shorten the pump's longest run and its rest.
    let config = code_blocks("Sump pump", "toml")[0].replace("10m", "3s").replace("5m", "3s");
    let board = DeviceServer::start("cellar", &config, MIDNIGHT);
    run_commands(&board, "Sump pump");

    board.set_input("cellar/wet", "on");
    board.set_input("cellar/high", "on");
    // The switches stay on. The pump stops after its longest run, and starts again after its rest.
    for state in ["on", "off", "on"] {
        board.wait_for_state("cellar/pump", state);
    }
}

/// The zone `lawn` is watered from 06:00 to 06:20, and it is 06:01. Only one zone is on at a time,
/// and rain closes all zones.
#[test]
#[ignore = "slow"]
fn master_valve_is_open_while_any_zone_is() {
    const HEADING: &str = "Irrigation zones with a master valve";
    let mut board = start_board(HEADING, "garden", 6 * HOUR + 1);
    run_commands(&board, HEADING);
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
    let board = start_board("Irrigation", "garden", 6 * HOUR + 1);
    run_commands(&board, "Irrigation");
    board.wait_for_state("garden/valve", "on");

    board.set_input("garden/rain", "on");
    board.wait_for_state("garden/valve", "off");
    board.assert_blocked_by_limit("garden/valve", "garden/rain off");

    // A timed command pauses the watering, also after the rain has stopped.
    board.cli.ok("gpio set garden/valve off --for 48h");
    board.set_input("garden/rain", "off");
    board.wait_for_state("garden/valve", "off");

    assert_eq!(board.cli.json("gpio set garden/valve on --for 10min")["state"], "on");
    board.wait_for_state("garden/valve", "on");
}

#[test]
#[ignore = "slow"]
fn garage_door_opens_by_button_and_has_a_reminder_at_night() {
    let board = start_board("Garage door", "garage", 2 * HOUR);
    run_commands(&board, "Garage door");

    // Holding the button (a long press) pulses the opener, which is two changes: on and off.
    board.set_input("garage/button", "on");
    board.wait_for_output("get devices/garage/opener/info", r#""changes":2"#);
    board.set_input("garage/button", "off");

    // The reminder is on from 22:00 to 06:00 while the door is open, and it is 02:00.
    board.wait_for_state("garage/reminder", "off");
    board.set_input("garage/open", "on");
    board.wait_for_state("garage/reminder", "on");
}

#[test]
#[ignore = "slow"]
fn water_meter_keeps_its_count_across_a_restart() {
    let mut board = start_board("Water meter", "cellar", MIDNIGHT);
    assert_eq!(run_commands(&board, "Water meter"), "412.35 m³\n");

    // The recipe's count starts at 412.35 m³, and each pulse is one liter.
    for _ in 0..3 {
        board.cli.ok("gpio press cellar/water --for 10ms");
    }
    board.restart();
    board.wait_for_state("cellar/water", "412.353 m³");
}

#[test]
#[ignore = "slow"]
fn freezer_alarm_runs_when_it_is_warm_or_the_sensor_fails() {
    let dir = TempDir::new().unwrap();
    let program = dir.path().join("alarm");
    write_script(&program, "#!/bin/sh\necho $1 >>$0.calls\n");
    let config = code_blocks("Freezer alarm", "toml")[0]
        .replace("/usr/local/bin/freezer-alarm", program.to_str().unwrap());

    let board = DeviceServer::start("pantry", &config, MIDNIGHT);
    board.set_temperature("-18");
    board.wait_for_state("pantry/freezer", "-18");
    run_commands(&board, "Freezer alarm");

    // The alarm comes on above -12 degrees, and goes off at -16. With `--if-unknown on`, an
    // unreadable sensor also raises it. The program does not run at startup.
    for (degrees, state) in [("-10", "on"), ("-17", "off"), ("no sensor", "on")] {
        board.set_temperature(degrees);
        board.wait_for_state("pantry/alarm", state);
    }
    assert_eq!(read_lines(&dir.path().join("alarm.calls")), ["on", "off", "on"]);
}

#[test]
fn alert_scripts_pass_the_alert_to_curl_and_mail() {
    // The fake `curl` and `mail` print each argument in angle brackets, and then their input.
    let dir = TempDir::new().unwrap();
    for program in ["curl", "mail"] {
        write_script(&dir.path().join(program), "#!/bin/sh\nprintf '<%s>' \"$@\"\ncat\n");
    }
    let cli = Cli::new().prepend_path(dir.path()).current_dir(&dir);

    let notify = dir.path().join("notify");
    let setting =
        code_blocks("Alerts", "toml")[0].replace("/usr/local/bin/notify", notify.to_str().unwrap());
    fs::write(dir.path().join("solder.toml"), format!("name = 'hall'\n{setting}")).unwrap();

    for (index, program) in ["curl", "mail"].into_iter().enumerate() {
        // The section has one script for each program. `run-device alert/send` sends a test alert.
        write_script(&notify, code_blocks("Alerts", "shell")[index]);
        golden::assert_message(program, &cli.ok("run-device alert/send --config-file solder.toml"));
    }
}
