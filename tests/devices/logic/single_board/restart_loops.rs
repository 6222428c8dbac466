//! A restart loop must not keep switching an output, whatever its period and however a run ends.

use std::time::Duration;

use solder_device_logic::{Blocked, Failsafe, Level, OutputRules};
use test_support::random;

use super::SingleBoard;
use crate::store::put_op;
use crate::time::{HOUR, millis, secs};

/// The button is off, so this wire wants the lamp on.
const WIRE: (&str, &str) = ("hall/lamp/wire/hall/button", "follow invert");

fn supervised() -> OutputRules {
    let failsafe = Some(Failsafe { level: Level::OFF, after: None });
    OutputRules { failsafe, ..OutputRules::default() }
}

fn wired(rules: OutputRules) -> SingleBoard {
    let mut hall = SingleBoard::started(rules);
    hall.put(WIRE.0, WIRE.1);
    assert_eq!(hall.take_calls(), "lamp on");
    hall
}

fn commanded(rules: OutputRules) -> SingleBoard {
    let mut hall = SingleBoard::started(rules);
    hall.command("on");
    assert_eq!(hall.take_calls(), "lamp on");
    hall
}

/// Returns a board whose lamp would go off and on with each restart.
fn cycled_board(kind: u64) -> SingleBoard {
    let failsafe = Some(Failsafe { level: Level::OFF, after: Some(secs(30)) });
    match kind % 6 {
        0 => wired(supervised()),
        1 => commanded(supervised()),
        2 => commanded(OutputRules { failsafe, ..OutputRules::default() }),
        3 => wired(OutputRules { is_restored: false, follows_rules: true, ..Default::default() }),
        4 => commanded(OutputRules { is_restored: false, initial: Level::ON, ..supervised() }),
        _ => SingleBoard { reboots: true, ..commanded(OutputRules::default()) },
    }
}

/// Returns in how many of these runs the lamp was switched on.
fn closings(hall: &mut SingleBoard, runs: usize, period: Duration) -> usize {
    let mut count = 0;
    for _ in 0..runs {
        hall.start();
        hall.wait(period);
        count += usize::from(hall.take_calls().contains("lamp on"));
    }
    count
}

#[test]
fn every_loop_stops_switching_and_the_output_resumes_afterwards() {
    for seed in random::seeds(0..180) {
        let mut rng = fastrand::Rng::with_seed(seed);
        let mut hall = cycled_board(seed);
        let (period_max_ms, closings_max) =
            [(59_000, 3), (239_000, 4), (599_000, 5)][rng.usize(..3)];

        let mut count = 0;
        for _ in 0..20 {
            if rng.bool() {
                hall.stop();
            }
            count += closings(&mut hall, 1, millis(rng.u64(..period_max_ms)));
        }
        assert!((3..=closings_max).contains(&count), "{count} closings");

        hall.start();
        let report = hall.report("lamp");
        assert_eq!((&*report.state, &*report.wanted), ("off", "on"));
        assert_eq!(report.control.unwrap().blocked, Some(Blocked::RestartLoop));

        hall.wait(HOUR);
        assert_eq!(hall.take_calls(), "lamp off, lamp on");
        assert_eq!(closings(&mut hall, 3, secs(1)), 3, "a stable run clears the count");
    }
}

#[test]
fn a_load_that_cuts_the_power_is_tried_less_and_less_often() {
    let mut hall = cycled_board(5);
    hall.is_disk_stalled = true;

    for minutes in [0, 0, 0, 1, 4, 16, 60, 60] {
        hall.start();
        hall.wait(secs(60 * minutes));
        assert!(!hall.take_calls().contains("lamp on"), "the count must be durable first");

        hall.with_controller(|controller, _| controller.restarts_saved(Ok(())));
        assert_eq!(hall.take_calls(), "lamp on");
    }
}

#[test]
fn a_stalled_disk_delays_an_output_only_briefly() {
    let mut hall = SingleBoard { is_disk_stalled: true, ..wired(supervised()) };
    assert_eq!(closings(&mut hall, 1, secs(5)), 1);
}

#[test]
fn a_board_that_cannot_count_assumes_a_loop() {
    let mut hall = SingleBoard { is_disk_broken: true, ..wired(supervised()) };
    assert_eq!(closings(&mut hall, 10, secs(200)), 0);
    assert_eq!(closings(&mut hall, 1, secs(240)), 1);
}

#[test]
fn a_stored_command_that_is_never_acknowledged_is_held_too() {
    let mut hall = SingleBoard::started(supervised());
    hall.put("hall/lamp/limit", "hall/button off");

    let mut count = 0;
    for _ in 0..10 {
        hall.store.write(vec![put_op("devices/hall/lamp/set", "on")]);
        count += closings(&mut hall, 1, secs(2));
    }
    assert_eq!(count, 3);

    hall.wait(secs(60));
    assert_eq!(hall.take_calls(), "lamp on");
}

#[test]
fn an_output_that_keeps_its_level_is_never_held() {
    for mut hall in [commanded(OutputRules::default()), wired(OutputRules::default())] {
        assert_eq!(closings(&mut hall, 10, secs(1)), 10);
        assert!(hall.restart_counts.is_empty());
    }
}

#[test]
fn a_person_who_works_on_the_output_may_keep_restarting() {
    let mut hall = wired(supervised());
    for (key, value) in [WIRE, ("hall/lamp/set", "on"), WIRE] {
        assert_eq!(closings(&mut hall, 3, secs(1)), 3);
        hall.put(key, value);
    }
}

#[test]
fn a_fresh_command_ends_the_hold_for_one_run() {
    let mut hall = wired(supervised());
    closings(&mut hall, 4, secs(1));

    for command in ["on", "auto", "on for 1m"] {
        hall.command(command);
        assert_eq!(hall.take_calls(), "lamp on");
        assert_eq!(closings(&mut hall, 1, secs(1)), 0);

        hall.put("hall/lamp/set", command);
        assert_eq!(hall.take_calls(), "lamp on");
        assert_eq!(closings(&mut hall, 1, secs(1)), 0);
    }
}

#[test]
fn off_and_limits_outlast_the_hold() {
    for (key, value) in [("hall/lamp/set", "off"), ("hall/lamp/limit", "hall/button on")] {
        let mut hall = wired(supervised());
        closings(&mut hall, 4, secs(1));

        hall.put(key, value);
        hall.wait(HOUR);
        assert!(!hall.take_calls().contains("lamp on"), "{key}");
    }
}

#[test]
fn an_output_whose_safe_level_is_on_is_held_on() {
    let failsafe = Some(Failsafe { level: Level::ON, after: None });
    let mut hall = SingleBoard::started(OutputRules { failsafe, ..OutputRules::default() });
    closings(&mut hall, 3, secs(1));

    hall.start();
    assert_eq!(hall.take_calls(), "lamp on");
    hall.command("off");
    assert_eq!(hall.take_calls(), "lamp off");
}
