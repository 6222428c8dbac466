//! What a reload keeps and what it ends, for settings and times that the simulation does not cover.

use std::collections::BTreeSet;

use solder_control::device::controller::{DeviceSpec, Dimming, Reconfiguration, Retirement, Role};
use solder_control::device::{Bias, Blocked, Failsafe, Failure, Interlock, Level, OutputRules};

use super::counter;
use crate::pair::{HALL, Pair, SHED, calendar, sensor, unix_s};
use crate::world::s;

const INPUT: Role = Role::Input(Bias::AsIs);

fn plain() -> Role {
    Role::Output(OutputRules::default())
}

fn one_minute() -> OutputRules {
    OutputRules { longest_on: Some(s(60)), ..OutputRules::default() }
}

fn motor() -> Role {
    let interlock = Some(Interlock { group: "motor".into(), pause: s(5) });
    Role::Output(OutputRules { interlock, ..OutputRules::default() })
}

/// The shed has a pump, a float and a thermometer, and the hall has a lamp and a switch.
fn shed_with(pump: Role) -> Pair {
    let devices = vec![
        (SHED, "pump", pump),
        (SHED, "float", INPUT),
        (SHED, "temp", sensor(s(10), 0)),
        (HALL, "lamp", plain()),
        (HALL, "switch", INPUT),
    ];
    let mut pair = Pair::new(calendar("UTC0", ""), unix_s("2026-01-05T12:00Z"), devices);
    pair.values.insert("temp".into(), 15.0);
    pair.start(HALL);
    pair.start(SHED);
    pair.wait(s(1000));
    pair
}

fn flooded_shed(rules: &OutputRules) -> Pair {
    let mut pair = shed_with(Role::Output(rules.clone()));
    pair.put("shed/pump/wire/shed/float", "follow");
    pair.set_input(SHED, "float", true);
    assert!(pair.pumps_after(40));
    pair
}

/// Reloads of the shed.
impl Pair {
    fn retire(&mut self, name: &str) {
        let names = BTreeSet::from([name.to_owned()]);
        self.with(SHED, |controller, now| controller.retire(now, &names));
    }

    fn retirement(&mut self) -> Retirement {
        let mut retirement = Retirement::Pending;
        self.with(SHED, |controller, _| retirement = controller.retirement());
        retirement
    }

    fn reconfigure(&mut self, renamed: &[(&str, &str)]) {
        assert_eq!(self.retirement(), Retirement::Done);
        let new = Reconfiguration {
            devices: self.boards[SHED].devices.clone(),
            renamed: renamed.iter().map(|&(old, new)| (old.into(), new.into())).collect(),
            ..Reconfiguration::default()
        };
        self.with(SHED, |controller, now| controller.reconfigure(now, new));
    }

    fn edit_config(&mut self, name: &str, role: Role) {
        let spec = DeviceSpec::new(name, role, Dimming::Unsupported);
        self.boards[SHED].devices.insert(name.into(), spec);
    }

    fn define(&mut self, name: &str, role: Role) {
        self.retire(name);
        self.edit_config(name, role);
        self.reconfigure(&[]);
    }

    fn undefine(&mut self, name: &str) {
        self.retire(name);
        self.boards[SHED].devices.remove(name);
        self.reconfigure(&[]);
    }

    fn rename_device(&mut self, old: &str, new: &str) {
        self.retire(old);
        let spec = self.boards[SHED].devices.remove(old).expect("a device");
        self.edit_config(new, spec.role);
        self.reconfigure(&[(old, new)]);
    }

    fn pumps_after(&mut self, seconds: u64) -> bool {
        self.wait(s(seconds));
        self.is_on("pump")
    }
}

#[test]
fn a_timer_under_a_remote_limit_ends_on_time_across_reloads() {
    let mut pair = shed_with(plain());
    pair.put("shed/pump/limit", "hall/switch off");
    pair.command(SHED, "pump", "on for 101s");

    for _ in 0..100 {
        pair.define("fan", plain());
        pair.undefine("fan");
        assert!(pair.pumps_after(1));
    }
    assert!(!pair.pumps_after(1));
    assert_eq!(pair.starts["pump"], 1);
}

#[test]
fn a_reload_without_changes_writes_nothing() {
    let mut pair = shed_with(plain());
    let writes = |pair: &Pair| (pair.store.revision(), pair.boards[SHED].durable_writes);
    let before = writes(&pair);

    pair.reconfigure(&[]);
    pair.wait(s(60));
    assert_eq!(writes(&pair), before);
}

#[test]
fn commands_and_presses_during_a_reload_are_not_replayed() {
    let mut pair = shed_with(plain());
    pair.put("shed/pump/wire/shed/float", "toggle");
    pair.retire("pump");

    assert_eq!(pair.rejected(SHED, "pump", "on"), Failure::Reloading);
    pair.put("shed/pump/set", "on");
    pair.set_input(SHED, "float", true);

    pair.reconfigure(&[]);
    pair.wait(s(5));
    assert_eq!(pair.starts["pump"], 0);
}

#[test]
fn a_stuck_output_fails_the_reload_and_stays_supervised() {
    let mut pair = shed_with(plain());
    pair.command(SHED, "pump", "on");
    pair.broken = Some("pump");

    pair.retire("pump");
    pair.wait(s(9));
    assert_eq!(pair.retirement(), Retirement::Pending);
    pair.wait(s(1));
    let errors = [("pump".to_owned(), "it is broken".to_owned())];
    assert_eq!(pair.retirement(), Retirement::Failed(errors.into()));

    pair.with(SHED, |controller, now| controller.cancel_retirement(now));
    pair.broken = None;
    assert!(!pair.pumps_after(10));
}

#[test]
fn a_mistyped_program_or_line_can_be_corrected() {
    let mut pair = shed_with(plain());
    pair.broken = Some("fan");
    pair.define("fan", Role::Program(OutputRules::default()));
    pair.define("fan", plain());
    assert!(matches!(pair.rejected(SHED, "fan", "on"), Failure::Driver(_)));

    pair.retire("fan");
    assert_eq!(pair.retirement(), Retirement::Done);
}

#[test]
fn an_idle_door_opener_does_not_run_in_a_reload() {
    let rules = OutputRules { pulse: Some(s(1)), runs_at_startup: false, ..OutputRules::default() };
    let mut pair = shed_with(plain());

    pair.define("door", Role::Program(rules.clone()));
    pair.define("door", Role::Program(rules));
    pair.undefine("door");
    assert!(!pair.starts.contains_key("door"), "its program has run");
}

#[test]
fn the_safe_level_is_the_failsafe_unless_the_output_has_a_limit() {
    let failsafe = Some(Failsafe { level: Level::ON, after: Some(s(30)) });
    for has_limit in [false, true] {
        let mut pair = shed_with(Role::Output(OutputRules { failsafe, ..OutputRules::default() }));
        if has_limit {
            pair.put("shed/pump/limit", "shed/float off");
        }

        pair.undefine("pump");
        assert_eq!(pair.is_on("pump"), !has_limit);
    }
}

#[test]
fn a_reload_gives_a_pump_no_extra_time() {
    let rules = OutputRules { follows_rules: true, ..one_minute() };
    let mut pair = flooded_shed(&rules);

    pair.define("pump", Role::Output(rules.clone()));
    assert!(pair.pumps_after(19));
    assert!(!pair.pumps_after(1));

    pair.define("pump", Role::Output(rules));
    assert!(!pair.pumps_after(1));

    pair.set_input(SHED, "float", false);
    pair.set_input(SHED, "float", true);
    assert!(pair.pumps_after(59), "the next run has its full time");
}

#[test]
fn an_interrupted_pump_rests_once() {
    let rules = OutputRules { rest: Some(s(100)), ..one_minute() };
    let mut pair = flooded_shed(&rules);

    pair.define("pump", Role::Output(rules.clone()));
    assert!(!pair.pumps_after(50));
    pair.define("pump", Role::Output(rules));
    assert!(!pair.pumps_after(49));
    assert!(pair.pumps_after(1));
}

#[test]
fn a_pump_that_must_not_catch_up_reports_that_it_is_blocked() {
    let mut pair = flooded_shed(&one_minute());
    pair.define("pump", Role::Output(one_minute()));
    assert!(!pair.pumps_after(5));

    let control = pair.report("shed/pump").control.expect("an explanation");
    assert_eq!(control.blocked, Some(Blocked::CatchUp));
}

#[test]
fn an_off_override_survives_a_redefinition_and_a_removal() {
    let mut pair = flooded_shed(&OutputRules::default());
    pair.command(SHED, "pump", "off for 100s");

    pair.define("pump", plain());
    pair.undefine("pump");
    pair.define("pump", plain());
    assert!(!pair.pumps_after(99));
    assert!(pair.pumps_after(2));
}

#[test]
fn an_interlock_neither_interrupts_nor_forgets_its_running_member() {
    let mut pair = shed_with(motor());
    pair.command(SHED, "pump", "on");
    pair.define("reverse", motor());
    pair.define("reverse", motor());
    assert!(pair.pumps_after(20));
    assert_eq!(pair.starts["pump"], 1);

    pair.undefine("pump");
    pair.command(SHED, "reverse", "on");
    pair.wait(s(4));
    assert!(!pair.is_on("reverse"));
    pair.wait(s(1));
    assert!(pair.is_on("reverse"));
}

#[test]
fn a_power_cut_after_the_commit_restores_no_old_level() {
    let mut pair = shed_with(Role::Output(one_minute()));
    pair.command(SHED, "pump", "on");
    pair.connect(SHED, false);

    pair.retire("pump");
    assert_eq!(pair.retirement(), Retirement::Done);
    pair.edit_config("pump", plain());
    pair.cut_power(SHED);
    pair.start(SHED);
    assert_eq!(pair.starts["pump"], 1);
}

#[test]
fn a_power_cut_after_the_commit_does_not_restore_the_old_failsafe_level() {
    let failsafe = Some(Failsafe { level: Level::ON, after: Some(s(30)) });
    let mut pair = shed_with(Role::Output(OutputRules { failsafe, ..OutputRules::default() }));
    pair.retire("pump");
    assert!(pair.pumps_after(1));

    pair.edit_config("pump", plain());
    pair.cut_power(SHED);
    pair.start(SHED);
    assert!(!pair.pumps_after(1));
}

#[test]
fn a_new_interlock_pause_applies_without_a_retirement() {
    let mut pair = shed_with(motor());
    let interlock = Some(Interlock { group: "motor".into(), pause: s(20) });
    let slow_motor = Role::Output(OutputRules { interlock, ..OutputRules::default() });
    pair.edit_config("pump", slow_motor.clone());
    pair.define("reverse", slow_motor);

    pair.command(SHED, "pump", "on");
    assert!(!pair.pumps_after(19));
    assert!(pair.pumps_after(1));
}

#[test]
fn a_stale_command_does_not_switch_an_added_output_on() {
    let mut pair = shed_with(plain());
    pair.put("shed/fan/set", "on");
    pair.connect(SHED, false);
    pair.define("fan", plain());
    pair.cut_power(SHED);
    pair.start(SHED);
    assert_eq!(pair.starts["fan"], 0);

    // The board sees this command only after the reload.
    pair.connect(SHED, false);
    pair.put("shed/heater/set", "on");
    pair.define("heater", plain());
    pair.connect(SHED, true);
    assert_eq!(pair.starts["heater"], 0);

    pair.put("shed/heater/set", "on");
    assert!(pair.is_on("heater"));
}

#[test]
fn removed_inputs_are_unknown_on_all_boards() {
    let mut pair = shed_with(plain());
    pair.put("shed/pump/limit", "shed/temp below 20 until 21");
    pair.put("hall/lamp/limit", "shed/float off");
    pair.command(SHED, "pump", "on");
    pair.command(HALL, "lamp", "on");

    pair.undefine("temp");
    assert!(!pair.is_on("pump"));
    pair.undefine("float");
    assert!(!pair.is_on("lamp"));
}

#[test]
fn a_redefined_input_is_no_press() {
    let mut pair = shed_with(plain());
    pair.put("shed/pump/wire/shed/float", "toggle");
    pair.put("hall/lamp/wire/shed/float", "toggle");

    // The line reads "on" with its new definition, and the shed sees no edge.
    pair.levels.insert("float".into(), true);
    pair.define("float", INPUT);
    assert!(!pair.pumps_after(5));
    assert!(!pair.is_on("lamp"));
}

#[test]
fn a_limit_follows_repeated_renames_without_a_quorum() {
    let mut pair = shed_with(plain());
    pair.put("shed/pump/limit", "shed/float off");
    pair.command(SHED, "pump", "on");
    pair.connect(SHED, false);

    pair.rename_device("float", "dry");
    assert!(pair.is_on("pump"));

    pair.rename_device("pump", "sump");
    pair.rename_device("sump", "drain");
    pair.command(SHED, "drain", "on");
    assert!(pair.is_on("drain"));
    pair.set_input(SHED, "dry", true);
    assert!(!pair.is_on("drain"));
}

#[test]
fn a_removed_counter_returns_with_its_count_after_a_power_cut() {
    let mut pair = shed_with(plain());
    pair.define("gas", counter());
    for _ in 0..3 {
        pair.set_input(SHED, "gas", true);
        pair.set_input(SHED, "gas", false);
    }

    pair.undefine("gas");
    pair.cut_power(SHED);
    pair.start(SHED);
    pair.define("gas", counter());
    assert_eq!(pair.report("shed/gas").state, "3");
}
