//! If a board or a device is renamed in the config file, its commands, schedules and wires follow.
//!
//! A *device* is a GPIO line of a board, named `BOARD/DEVICE`. An unconfigured line goes by its
//! line name, such as `GPIO17`. The key `devices/BOARD/DEVICE` holds its state, and
//! `wait_for_device_key` waits for a value under `devices/`. Below that key, `set` holds the last
//! *command*, `schedule` the times at which an output is on, and `wire/INPUT` a *wire*, which makes
//! an input control the output. With `--toggle`, each press flips the output.
//!
//! Each board is a real server on a simulated LAN. Board 0 is `n1` at 10.77.0.1, board 1 is `n2`,
//! and so on.

use std::fs;

use test_support::wait;

use crate::cluster::joining::fixture::LanFixture;

const ORIGINAL_CONFIG: &str = r#"
name = "kitchen"
devices.button = { line = "GPIO27" }
"#;

/// Renames the board and the button, and gives GPIO17 a name.
const RENAMED_CONFIG: &str = r#"
name = "hall"
devices.lamp = { line = "GPIO17", direction = "output" }
devices.bell = { line = "GPIO27" }
"#;

/// Renames the lamp again. An output with `longest-on` must start in the off state. `longest-on`
/// limits how long the output may stay on.
const LIMITED_CONFIG: &str = r#"
name = "hall"
devices.light = { line = "GPIO17", direction = "output", longest-on = "1h" }
"#;

fn restart_with_config(lan: &mut LanFixture, config: &str) {
    let file = lan.dir(0).join("solder.toml");
    fs::write(&file, format!("gpio = \"simulated\"\n{config}")).unwrap();
    lan.kill(0);
    lan.start_with(0, &["--config-file", file.to_str().unwrap()]);
}

#[test]
#[ignore = "needs root"]
fn commands_schedules_and_wires_follow_a_new_name() {
    let mut lan = LanFixture::with_boards(2);
    let first_board = lan.cli(0);
    let second_board = lan.cli(1);

    // A button toggles an output on its own board, and an output on another board.
    restart_with_config(&mut lan, ORIGINAL_CONFIG);
    lan.wait_for_device_key("kitchen/button", "off");
    first_board.ok("gpio set kitchen/GPIO17 on");
    first_board.ok("gpio wire kitchen/button kitchen/GPIO17 --toggle");
    // A paused schedule never switches the output, so the time of day does not affect the test.
    first_board.ok("put devices/kitchen/GPIO17/schedule 'paused 18:00 to 23:00'");
    let url = lan.invite(0, &[]);
    lan.start_with(1, &["--discovery", &url, "--gpio=simulated"]);
    second_board.ok("gpio set n2/GPIO5 off");
    second_board.ok("gpio wire kitchen/button n2/GPIO5 --toggle");

    restart_with_config(&mut lan, RENAMED_CONFIG);
    lan.wait_for_device_key("hall/lamp", "on");
    assert_eq!(first_board.ok("get --prefix --keys-only devices/kitchen").trim(), "");
    first_board.ok("gpio press hall/bell");
    lan.wait_for_device_key("hall/lamp", "off");

    // The other board counts presses only once it has read the input under its new name.
    wait::until("the wire toggles n2/GPIO5", || {
        let is_on = second_board.ok("gpio get n2/GPIO5").trim() == "on";
        if !is_on {
            first_board.ok("gpio press hall/bell");
        }
        is_on
    });

    // The wire and the schedule follow again, but the "on" command does not.
    first_board.ok("gpio set hall/lamp on");
    restart_with_config(&mut lan, LIMITED_CONFIG);
    lan.wait_for_device_key("hall/light", "off");
    lan.wait_for_device_key("hall/light/set", "off");
    let wires = first_board.ok("get --prefix --keys-only devices/hall/light/wire/");
    assert_eq!(wires.trim(), "devices/hall/light/wire/hall/bell");
    lan.wait_for_device_key("hall/light/schedule", "paused 18:00 to 23:00");
}
