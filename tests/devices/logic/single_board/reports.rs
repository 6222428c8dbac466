//! What a board publishes. `devices/BOARD` lists its devices. For each device, `devices/BOARD/NAME`
//! has its state, and `devices/BOARD/NAME/info` has its full report as JSON.
//!
//! The fixture `SingleBoard` runs the real device controller of the board `hall` in virtual time.
//! The board has an output `lamp` and an input `button`. Keys are relative to `devices/`. `command`
//! goes to the lamp, and `start` also restarts a running board.

use std::time::Duration;

use solder_base::logging::format_utc;
use solder_device_logic::controller::{Role, SensorSpec};
use solder_device_logic::{EffectError, Level, OutputRules};

use super::SingleBoard;
use crate::time::secs;

/// The key `OUTPUT/wire/SOURCE` is a *wire*, which makes the output react to another device. Users
/// create wires, so the board does not delete them.
#[test]
fn deletes_the_keys_of_a_removed_device_except_its_wires() {
    let mut hall = SingleBoard::started(OutputRules::default());
    hall.put("hall/lamp/wire/hall/button", "toggle");
    hall.command("on");

    hall.devices.remove("lamp");
    hall.start();

    // Of all keys that start with `hall/lamp`, only the wire is left.
    assert_eq!(hall.count_keys("hall/lamp"), 1);
    assert_eq!(hall.get("hall/lamp/wire/hall/button"), "toggle");
}

#[test]
fn repairs_keys_that_another_writer_has_changed() {
    let mut hall = SingleBoard::started(OutputRules::default());
    let device_list = hall.get("hall");

    hall.put("hall/lamp", "purple");
    hall.delete("hall/button/info");
    hall.put("hall", "{}");
    // The board pauses for up to two seconds before a repair.
    hall.wait(secs(3));

    assert_eq!(hall.get("hall/lamp"), "off");
    assert_eq!(hall.report("button").state, "off");
    assert_eq!(hall.get("hall"), device_list);
}

#[test]
fn publishes_a_press_that_ended_before_it_was_reported() {
    let mut hall = SingleBoard::started(OutputRules::default());
    // `history` has one element per revision, which lists the rows that the revision changed.
    let old_revision = hall.store.history.len();

    // The driver reports two edges in one event: on, and off again.
    let is_on = false;
    let edge_count = 2;
    hall.with_controller(|controller, now| {
        controller.input_changed(now, "button", is_on, edge_count)
    });
    hall.wait(secs(1));

    let mut published = Vec::new();
    for row in hall.store.history[old_revision..].iter().flatten() {
        if row.key[..] == *b"devices/hall/button" {
            published.push(String::from_utf8_lossy(&row.value));
        }
    }
    assert_eq!(published, ["on", "off"]);
}

#[test]
fn marks_a_press_as_late_if_it_could_not_be_published_in_time() {
    let mut hall = SingleBoard::started(OutputRules::default());

    hall.disconnect();
    hall.set_button(Level::ON);
    // A press is late after ten seconds. Other boards do not toggle an output for a late press.
    hall.wait(secs(11));
    hall.connect();

    let report = hall.report("button");
    assert_eq!(report.presses, 1);
    // `late` counts the reports whose presses were already old when they were published.
    assert_eq!(report.late, 1);
}

#[test]
fn sensor_publishes_large_changes_and_the_first_value_after_an_error() {
    let spec = SensorSpec {
        unit: String::new(),
        interval: secs(10),
        time_limit: secs(1),
        min_change: 0.1,
        retries: 0,
        is_program: false,
    };
    let mut hall = SingleBoard::default();
    hall.add("temp", Role::Sensor(spec));
    hall.start();

    for (reading, published) in [
        (Ok(0.2), "0.2"),
        // A change of less than `min_change` is not published.
        (Ok(0.25), "0.2"),
        // This counts as a change of 0.1, although 0.3 - 0.2 is less than 0.1 in binary.
        (Ok(0.3), "0.3"),
        (Err(EffectError::new("unplugged")), "unknown"),
        (Ok(0.3), "0.3"),
        // A value this large counts as a failed read.
        (Ok(f64::MAX), "unknown"),
    ] {
        hall.with_controller(|controller, now| controller.measured(now, "temp", reading));
        hall.wait(secs(1));
        assert_eq!(hall.get("hall/temp"), published);
    }
}

#[test]
fn report_has_a_timestamp_once_the_clock_is_set() {
    let start_time_s: u64 = 1_800_000_000;
    let mut hall = SingleBoard::started(OutputRules::default());
    assert_eq!(hall.report("lamp").since, "");

    // The argument is the Unix time at which the board started. The lamp has been off since then.
    hall.with_controller(|controller, _| {
        controller.set_clock(Some(Duration::from_secs(start_time_s)))
    });
    hall.wait(secs(9));

    assert_eq!(hall.report("lamp").since, format_utc(start_time_s));
}

#[test]
fn timestamps_follow_a_small_step_of_the_clock_and_are_rounded_once() {
    let mut hall = SingleBoard::started(OutputRules::default());
    hall.wait(Duration::from_millis(300));
    let minute = Duration::from_secs(1_800_000_000);

    hall.with_controller(|controller, now| controller.set_clock(Some(minute - secs(20) - now)));
    hall.with_controller(|controller, now| controller.set_clock(Some(minute - now)));
    hall.command("on");
    hall.wait(secs(9));

    assert_eq!(hall.report("lamp").since, format_utc(minute.as_secs()));
}
