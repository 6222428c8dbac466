//! A level that was saved with one polarity must not start an output with the other.

use solder_device_logic::controller::{DeviceSpec, Dimming, Role, SavedOutputs, SavedState};
use solder_device_logic::{Level, OutputRules};

use super::SingleBoard;
use crate::time::secs;

fn set_active_low(hall: &mut SingleBoard, active_low: bool) {
    hall.devices.get_mut("lamp").unwrap().active_low = active_low;
}

#[test]
fn a_restart_restores_a_level_only_with_the_same_polarity() {
    for (before, after, expected) in
        [(false, true, "off"), (true, false, "off"), (true, true, "on"), (false, false, "on")]
    {
        let mut hall = SingleBoard::new(OutputRules::default());
        set_active_low(&mut hall, before);
        hall.start();
        hall.command("on");
        hall.calls.clear();

        set_active_low(&mut hall, after);
        for _ in 0..2 {
            hall.start();
            assert_eq!(hall.take_calls(), format!("lamp {expected}"), "{before} to {after}");
        }
    }
}

#[test]
fn an_inverted_output_neither_returns_to_on_nor_runs_an_earlier_command() {
    for has_return in [true, false] {
        let mut hall = SingleBoard::started(OutputRules::default());
        if has_return {
            hall.command("on");
            hall.command("off for 10s");
        } else {
            hall.controller = None;
            hall.put("hall/lamp/set", "on");
        }
        hall.calls.clear();

        set_active_low(&mut hall, true);
        hall.start();
        hall.wait(secs(60));
        assert_eq!(hall.take_calls(), "lamp off", "{has_return}");

        hall.put("hall/lamp/set", "on");
        assert_eq!(hall.take_calls(), "lamp on");
    }
}

#[test]
fn a_state_of_version_0_5_has_the_polarity_in_the_list() {
    // Without a command, the "on" comes from `initial = "high"`.
    for (was_active_low, has_command, expected) in
        [(true, true, "lamp on"), (false, true, "lamp off"), (true, false, "lamp off")]
    {
        let mut hall = SingleBoard::new(OutputRules::default());
        set_active_low(&mut hall, true);
        let lamp = format!(r#"{{"direction":"output","active_low":{was_active_low}}}"#);
        hall.put("hall", &format!(r#"{{"devices":{{"lamp":{lamp}}},"protocol":6}}"#));
        if has_command {
            hall.put("hall/lamp/set", "on");
            hall.put("hall/lamp/reason", "a client");
        }
        hall.put("hall/lamp/saved", r#"{"millionths":1000000,"version":9}"#);

        hall.start();

        assert_eq!(hall.take_calls(), expected);
    }
}

#[test]
fn a_state_file_with_another_polarity_starts_nothing() {
    let mut hall = SingleBoard::new(OutputRules::default());
    let millionths = Level::ON.as_millionths();
    let lamp =
        SavedState { millionths, version: 9, active_low: Some(true), ..SavedState::default() };

    hall.start_with_file(SavedOutputs::from([("lamp".to_owned(), lamp)]));

    assert_eq!(hall.take_calls(), "lamp off");
}

/// For the bare line, "off" would be the low voltage that runs the load.
#[test]
fn a_removed_active_low_output_does_not_return_as_a_free_line() {
    let mut hall = SingleBoard::default();
    let relay =
        DeviceSpec::new("GPIO5", Role::Output(OutputRules::default()), Dimming::Unsupported);
    hall.devices.insert("GPIO5".to_owned(), DeviceSpec { active_low: true, ..relay });
    hall.start();
    hall.put("hall/GPIO5/set", "off");
    hall.calls.clear();

    hall.devices.clear();
    hall.start();

    assert_eq!(hall.take_calls(), "");
}
