//! Tests that no condition is read in another unit than the one that it was written in. The
//! thermometer `temp` of the board `m0` measures -10 °C, which is 14 °F.

use std::fs;

use test_support::{Cluster, assert_contains, wait};

use crate::devices::fixture::reload::{LAMP, PUMP, ReloadFixture};
use crate::devices::fixture::{cut_power, restart_with_config, set_config, wait_for_key};

const CELSIUS: &str = "unit = '°C'";
const FAHRENHEIT: &str = "unit = '°F'\nscale = 1.8\noffset = 32";
const LIMIT: &str = "devices/m0/pump/limit";

fn config(sensor: &str, settings: &str) -> String {
    format!("{PUMP}{LAMP}[devices.{sensor}]\nsensor = '$DIR/temp'\ninterval = 1\n{settings}\n")
}

/// Starts a pump that only its limit keeps off, and a lamp whose threshold is not reached.
fn start(size: usize) -> ReloadFixture {
    let board = ReloadFixture::start_cluster(size, &config("temp", CELSIUS));
    fs::write(board.server().path("temp"), "-10").unwrap();
    board.wait_for_state("temp", "-10");

    board.cli.retry("gpio limit m0/pump --while 'm0/temp above 2'");
    board.cli.ok("gpio rule m0/pump always --while 'm0/temp below 40 until 41'");
    board.cluster.put(0, "devices/m0/lamp/wire/m0/temp", "above 5 until 4");
    board
}

/// Waits until the board has applied the new unit, which needs no quorum.
#[track_caller]
fn assert_stays_off(board: &ReloadFixture) {
    board.cli.wait_for("gpio why m0/pump", |text| text.contains("in °C: unknown (14 °F)"));
    for output in ["pump", "lamp"] {
        assert!(!board.calls(output).contains(&"on".to_owned()), "{output} has run");
    }
}

#[test]
fn a_restart_in_another_unit_makes_conditions_unknown_until_they_are_converted() {
    let mut board = start(1);
    board.cluster.put(0, "devices/shed/fan/rule/cool", "on while shed/air above m0/temp + 5");

    restart_with_config(&mut board.cluster, 0, &config("outside", FAHRENHEIT));
    assert_stays_off(&board);
    for (key, value) in [
        (LIMIT, "while m0/outside above 2, in °C"),
        ("devices/m0/lamp/wire/m0/outside", "above 5 until 4, in °C"),
        ("devices/shed/fan/rule/cool", "on while shed/air above m0/outside + 5, in °C"),
    ] {
        wait_for_key(&board.cluster, key, value);
    }

    let problem = "a condition on m0/outside is in °C, but that device now has the unit °F";
    let cli = &board.cli;
    wait::until("the status explains it", || cli.run("status").stdout.contains(problem));
    assert_contains(&cli.ok("gpio why m0/lamp"), problem);
    assert_contains(&cli.fails("gpio set m0/pump on"), "another unit");

    cli.ok("gpio limit m0/pump --while 'm0/outside above 10°F'");
    cli.ok("gpio rule m0/pump always --while 'm0/outside below 104 until 106'");
    board.wait_for_state("pump", "on");
}

#[test]
fn conditions_work_again_once_their_unit_is_back() {
    let board = start(1);
    board.reload(&config("temp", FAHRENHEIT));
    assert_stays_off(&board);

    fs::write(board.server().path("temp"), "20").unwrap();
    board.reload(&config("temp", "unit = 'C'"));
    board.wait_for_state("pump", "on");
    board.wait_for_state("lamp", "on");
}

#[test]
fn a_removed_sensor_cannot_return_in_another_unit() {
    let board = start(1);
    board.reload(&format!("{PUMP}{LAMP}"));
    wait_for_key(&board.cluster, LIMIT, "while m0/temp above 2, in °C");

    board.reload(&config("temp", FAHRENHEIT));
    assert_stays_off(&board);
}

#[test]
#[ignore = "slow"]
fn a_board_that_is_cut_off_notices_another_unit() {
    for is_reload in [true, false] {
        let mut board = start(3);
        board.cli.wait_for("gpio why m0/lamp", |text| text.contains("Now off"));
        board.cluster.stop(1);
        board.cluster.stop(2);

        if is_reload {
            board.reload(&config("temp", FAHRENHEIT));
        } else {
            restart_after_power_cut(&mut board.cluster, &config("temp", FAHRENHEIT));
        }
        assert_stays_off(&board);

        board.cluster.spawn(1);
        wait_for_key(&board.cluster, LIMIT, "while m0/temp above 2, in °C");
        assert_stays_off(&board);
    }
}

fn restart_after_power_cut(cluster: &mut Cluster, config: &str) {
    cut_power(cluster.server_mut(0));
    set_config(cluster.server_mut(0), config);
    cluster.spawn(0);
}

#[test]
fn a_set_point_in_another_unit_is_unknown_until_it_is_set() {
    let config = |unit| format!("[devices.target]\nvirtual = true\nmin = 0\nmax = 99\n{unit}");
    let mut board = ReloadFixture::start(&config(""));
    board.cli.retry("gpio set m0/target 68");
    restart_with_config(&mut board.cluster, 0, &config("unit = '°F'"));
    board.wait_for_state("target", "68");
    wait::until("the unit is saved", || {
        board.cluster.value(0, "devices/m0/target/saved").is_some_and(|it| it.contains("°F"))
    });
    let assert_unknown = |board: &ReloadFixture| {
        wait::until("the status explains it", || {
            board.cli.run("status").stdout.contains("its saved value is in °F")
        });
        board.wait_for_state("target", "unknown");
    };

    board.reload(&config(CELSIUS));
    assert_unknown(&board);
    restart_with_config(&mut board.cluster, 0, &config(CELSIUS));
    assert_unknown(&board);

    board.cli.retry("gpio set m0/target 20");
    restart_with_config(&mut board.cluster, 0, &config(CELSIUS));
    board.wait_for_state("target", "20");
}

#[test]
fn an_import_does_not_change_the_unit_of_a_condition() {
    let board = start(1);
    let import = |file: &str| board.cli.clone().stdin(file).run("import - --remove-limits");
    let export = board.cli.ok("export");
    assert_contains(&export, "while m0/temp above 2, in °C");

    board.cli.ok("gpio limit m0/pump --while 'm0/temp above 3'");
    assert!(import(&export).is_success());
    wait_for_key(&board.cluster, LIMIT, "while m0/temp above 2");

    board.reload(&config("temp", FAHRENHEIT));
    wait_for_key(&board.cluster, LIMIT, "while m0/temp above 2, in °C");
    assert!(import(&export.replace(", in °C", "")).is_success());
    assert_stays_off(&board);

    board.cli.ok("gpio limit m0/pump --remove --while 'm0/temp above 2'");
    assert_contains(&import(&export).stderr, "that device now has the unit °F");
    assert_eq!(board.cluster.value(0, LIMIT), None);
}
