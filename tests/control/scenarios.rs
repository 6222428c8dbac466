//! One board with a healthy cluster, step by step. These cover what the simulation does not
//! generate.

use std::collections::BTreeMap;
use std::time::Duration;

use solder_base::types::{Bugs, KeyRange, LeaseId, TxnOp, TxnRequest};
use solder_control::device::controller::{
    Config, Controller, DeviceSpec, Dimming, Effect, Guards, Role, SavedOutputs, SavedState,
    SensorSpec,
};
use solder_control::device::txn::{delete, put};
use solder_control::device::{
    Action, Bias, BoardList, EffectError, Failsafe, Failure, Interlock, Level, ListedLine, Outcome,
    OutputRules, Report,
};

use super::store::Store;
use super::world::{ms, s};

const LAMP: &str = "devices/hall/lamp";

#[derive(Default)]
struct Hall {
    store: Store,
    devices: BTreeMap<String, DeviceSpec>,
    controller: Option<Controller>,
    now: Duration,
    watched: usize,
    /// The calls to drivers, such as "lamp on".
    calls: Vec<String>,
    replies: Vec<Outcome>,
    is_broken: bool,
}

impl Hall {
    /// A board with an input `button`, an output `lamp`, and the free line `GPIO5`.
    fn new(rules: OutputRules) -> Hall {
        let is_program = !rules.runs_at_startup;
        let mut hall = Hall::default();
        hall.add("lamp", if is_program { Role::Program(rules) } else { Role::Output(rules) });
        hall.add("button", Role::Input(Bias::AsIs));
        hall
    }

    fn started(rules: OutputRules) -> Hall {
        let mut hall = Hall::new(rules);
        hall.start(SavedOutputs::new());
        hall.calls();
        hall
    }

    fn add(&mut self, name: &str, role: Role) {
        self.devices.insert(
            name.to_owned(),
            DeviceSpec::new(&name.to_uppercase(), role, Dimming::Unsupported),
        );
    }

    fn start(&mut self, local: SavedOutputs) {
        let config = Config {
            board: "hall".to_owned(),
            has_always_stamped: false,
            start_number: 1,
            list: BoardList {
                lines: vec![ListedLine { name: "GPIO5".into(), ..ListedLine::default() }],
                ..BoardList::default()
            },
            devices: self.devices.clone(),
            allows_free_lines: true,
            report_bytes_per_day: 20_000_000,
            lease_ttl: s(60),
            guards: Some(Guards::new()),
            bugs: Bugs::default(),
        };
        let rows: Vec<_> = self.store.rows.values().cloned().collect();
        (self.controller, self.now) =
            (Some(Controller::new(config, &rows, local.clone(), &local)), s(0));
        self.with(|_, _| ());
        self.with(|controller, now| controller.set_quorum(now, true));
    }

    /// Passes an event to the controller, and runs everything that follows from it.
    fn with(&mut self, event: impl FnOnce(&mut Controller, Duration)) {
        let (controller, now) = (self.controller.as_mut().expect("started"), self.now);
        event(controller, now);
        loop {
            let watched = std::mem::replace(&mut self.watched, self.store.history.len());
            controller.keys_changed(now, &self.store.history[watched..].concat());
            let effects = controller.poll(now);
            if effects.is_empty() {
                return;
            }
            for effect in effects {
                match effect {
                    Effect::Drive(name, level) => {
                        self.calls.push(format!("{name} {level}"));
                        controller.driven(
                            now,
                            &name,
                            if self.is_broken {
                                Err(EffectError::new("it is stuck"))
                            } else {
                                Ok(())
                            },
                        );
                    }
                    Effect::OpenInput(name) => controller.opened(now, &name, Ok(false)),
                    Effect::SimulatePress(name, level) => {
                        controller.input_changed(now, &name, level.is_on(), 1)
                    }
                    Effect::Sync => controller
                        .synced(now, &self.store.rows.values().cloned().collect::<Vec<_>>()),
                    Effect::Lease(lease) => {
                        controller.leased(now, self.store.keep_lease(now, lease, s(60)))
                    }
                    Effect::Write { request, devices, .. } => {
                        controller.written(now, &devices, self.store.txn(&request).map(drop))
                    }
                    Effect::Save { .. } => controller.saved(now, Ok(())),
                    Effect::SaveGuards(_) => controller.guards_saved(now, Ok(())),
                    Effect::Reply { outcome, .. } => self.replies.push(outcome),
                    Effect::Measure(_) | Effect::CheckLease(_) | Effect::Configure(..) => {}
                }
            }
        }
    }

    fn wait(&mut self, time: Duration) {
        let end = self.now + time;
        while self.now < end {
            self.now = self
                .controller
                .as_ref()
                .and_then(Controller::next_wakeup)
                .map_or(end, |at| at.min(end));
            self.with(|_, _| ());
        }
    }

    fn write(&mut self, op: TxnOp) {
        self.store
            .txn(&TxnRequest { success: vec![op], ..TxnRequest::default() })
            .expect("a live lease");
        if self.controller.is_some() {
            self.with(|_, _| ());
        }
    }

    fn put(&mut self, key: &str, value: &str) {
        self.write(put(format!("devices/{key}").as_str().into(), value, LeaseId::NONE));
    }

    fn delete(&mut self, key: &str) {
        self.write(delete(KeyRange::single(format!("devices/{key}").as_bytes())));
    }

    fn command(&mut self, text: &str) {
        let action = Action::parse(text).expect("an action");
        self.with(|controller, now| {
            controller.command(now, "lamp", action, "a test", 1).expect("accepted")
        });
    }

    fn button(&mut self, is_on: bool) {
        self.with(|controller, now| controller.input_changed(now, "button", is_on, 1));
    }

    fn report(&self, name: &str) -> Report {
        serde_json::from_str(&self.store.text(&format!("devices/hall/{name}/info")))
            .expect("a report")
    }

    /// The calls to drivers since the last look.
    fn calls(&mut self) -> String {
        std::mem::take(&mut self.calls).join(", ")
    }
}

#[test]
fn a_plain_command_is_executed_and_acknowledged_without_rewriting_it() {
    let mut hall = Hall::started(OutputRules::default());
    let before = hall.store.history.len();
    hall.put("hall/lamp/set", "ON");
    assert_eq!((hall.calls(), hall.store.text(LAMP)), ("lamp on".into(), "on".into()));
    assert_eq!(hall.store.text("devices/hall/lamp/reason"), "a client");
    hall.wait(s(300));
    assert_eq!(
        (hall.store.text("devices/hall/lamp/set"), hall.store.history.len() - before),
        ("ON".into(), 2)
    );
}

#[test]
fn an_invalid_command_is_reported_and_replaced_by_the_level() {
    let mut hall = Hall::started(OutputRules::default());
    hall.put("hall/lamp/set", "on");
    for (text, error) in [
        ("maybe", "is not a valid level"),
        ("50%", "only be on or off"),
        ("pulse", "no `pulse`"),
        ("input", "an output"),
    ] {
        hall.put("hall/lamp/set", text);
        assert!(hall.report("lamp").error.contains(error), "{:?}", hall.report("lamp"));
        assert_eq!(hall.store.text("devices/hall/lamp/set"), "on");
    }
    assert_eq!(hall.calls(), "lamp on");
}

#[test]
fn the_error_about_an_unknown_name_ends_with_its_command() {
    let mut hall = Hall::started(OutputRules::default());
    hall.put("hall/lamb/set", "on");
    assert!(hall.report("lamb").error.contains("no such device"));
    hall.delete("hall/lamb/set");
    assert!(!hall.store.rows.keys().any(|key| key.starts_with(b"devices/hall/lamb")));
}

#[test]
fn a_free_line_keeps_its_direction_and_level_after_a_restart() {
    let mut hall = Hall::started(OutputRules::default());
    hall.put("hall/GPIO5/set", "on");
    assert_eq!(hall.calls(), "GPIO5 on");
    hall.start(SavedOutputs::new());
    assert_eq!(hall.calls(), "GPIO5 on, lamp off");
    hall.put("hall/GPIO5/set", "input pull-up");
    hall.start(SavedOutputs::new());
    assert_eq!(
        (hall.calls(), hall.report("GPIO5").device.direction),
        ("lamp off".into(), "input".into())
    );
}

#[test]
fn the_keys_of_a_removed_device_are_deleted_except_its_wires() {
    let mut hall = Hall::started(OutputRules::default());
    hall.put("hall/lamp/wire/hall/button", "toggle");
    hall.command("on");
    hall.devices.remove("lamp");
    hall.start(SavedOutputs::new());
    assert_eq!(hall.store.rows.keys().filter(|key| key.starts_with(LAMP.as_bytes())).count(), 1);
}

#[test]
fn keys_that_another_writer_changes_are_repaired() {
    let mut hall = Hall::started(OutputRules::default());
    let list = hall.store.text("devices/hall");
    hall.put("hall/lamp", "purple");
    hall.delete("hall/button/info");
    hall.put("hall", "{}");
    hall.wait(s(3));
    assert_eq!((hall.store.text(LAMP), hall.report("button").state), ("off".into(), "off".into()));
    assert_eq!(hall.store.text("devices/hall"), list);
}

#[test]
fn a_simulated_press_ends_with_its_key() {
    let mut hall = Hall::started(OutputRules::default());
    hall.put("hall/button/press", "on");
    assert_eq!(hall.report("button").state, "on");
    hall.delete("hall/button/press");
    hall.wait(s(1));
    assert_eq!(hall.report("button").state, "off");
    for (name, error) in
        [("lamp", "it is an output"), ("GPIO5", "it is a free line"), ("x", "no such device")]
    {
        hall.put(&format!("hall/{name}/press"), "on");
        assert!(hall.report(name).error.contains(error), "{:?}", hall.report(name));
    }
}

#[test]
fn a_press_that_ends_before_it_is_reported_is_still_published() {
    let mut hall = Hall::started(OutputRules::default());
    let before = hall.store.history.len();
    hall.with(|controller, now| controller.input_changed(now, "button", false, 2));
    hall.wait(s(1));
    let states = hall.store.history[before..]
        .iter()
        .flatten()
        .filter(|row| row.key[..] == *b"devices/hall/button");
    assert_eq!(states.map(|row| row.value.to_vec()).collect::<Vec<_>>(), [&b"on"[..], b"off"]);
}

/// Plays a button at these times in milliseconds, and returns when the lamp was switched.
fn wired(wire: &str, edges: &[u64]) -> String {
    let mut hall = Hall::started(OutputRules::default());
    hall.put("hall/lamp/wire/hall/button", wire);
    let mut switched = Vec::new();
    for now in (0..5000).step_by(10) {
        if let Some(edge) = edges.iter().position(|at| *at == now) {
            hall.button(edge % 2 == 0);
        }
        switched.extend(hall.calls.drain(..).map(|call| format!("{} at {now}", &call[5..])));
        hall.wait(ms(10));
    }
    switched.join(", ")
}

#[test]
fn what_wires_do() {
    assert_eq!(wired("follow", &[100, 200]), "on at 100, off at 200");
    assert_eq!(wired("follow invert", &[100, 200]), "on at 0, off at 100, on at 200");
    assert_eq!(wired("toggle", &[100, 200, 300, 400]), "on at 100, off at 300");
    assert_eq!(wired("toggle invert", &[100, 200, 300, 400]), "on at 200, off at 400");
    assert_eq!(wired("hold 1s", &[100, 200, 900, 1000]), "on at 100, off at 2000");
    assert_eq!(wired("toggle debounce 50ms", &[100, 110, 120, 300]), "on at 100");
    assert_eq!(wired("follow debounce 50ms", &[100, 110]), "on at 100, off at 150");
}

#[test]
fn a_wire_that_switches_too_often_is_throttled_and_recovers() {
    let mut hall = Hall::started(OutputRules::default());
    hall.put("hall/lamp/wire/hall/button", "follow");
    for edge in 0..201 {
        hall.button(edge % 2 == 0);
        assert!(
            edge % 2 == 0 || hall.calls.last().is_some_and(|call| call == "lamp off"),
            "off is never delayed"
        );
        hall.wait(ms(20));
    }
    hall.wait(s(1));
    assert!(hall.calls.len() < 60 && hall.report("lamp").throttled, "{}", hall.calls.len());
    assert_eq!(hall.store.text(LAMP), "on");
    hall.wait(s(60));
    assert!(!hall.report("lamp").throttled);
}

#[test]
fn a_command_overrides_a_wire_until_its_next_change() {
    let mut hall = Hall::started(OutputRules::default());
    hall.put("hall/lamp/wire/hall/button", "follow");
    hall.command("on");
    hall.start(SavedOutputs::new());
    assert_eq!(hall.calls(), "lamp on, lamp on");
    hall.button(true);
    hall.button(false);
    assert_eq!(hall.calls(), "lamp off");
}

#[test]
fn a_hold_wire_that_is_still_pressed_acts_again_after_a_clean_stop() {
    let mut hall = Hall::started(OutputRules::default());
    hall.put("shed/motion/info", r#"{"state":"on"}"#);
    hall.put("hall/lamp/wire/shed/motion", "hold 1s");
    hall.with(|controller, _| controller.stop());
    hall.start(SavedOutputs::new());
    assert_eq!(hall.calls(), "lamp on, lamp off, lamp off, lamp on");
}

#[test]
fn a_lost_input_does_what_if_unknown_says() {
    for (wire, expected) in
        [("follow", ""), ("follow if-unknown off", "lamp off"), ("hold 1s", "lamp off")]
    {
        let mut hall = Hall::started(OutputRules::default());
        hall.put("shed/float/info", r#"{"state":"on"}"#);
        hall.put("hall/lamp/wire/shed/float", wire);
        assert_eq!(hall.calls(), "lamp on", "{wire}");
        hall.delete("shed/float/info");
        hall.wait(s(2));
        assert_eq!(hall.calls(), expected, "{wire}");
    }
}

#[test]
fn a_press_that_was_published_late_toggles_nothing() {
    let mut hall = Hall::started(OutputRules::default());
    hall.put("shed/bell/info", r#"{"state":"off"}"#);
    hall.put("hall/lamp/wire/shed/bell", "toggle");
    hall.put("shed/bell/info", r#"{"state":"off","presses":1,"late":1}"#);
    assert_eq!(hall.calls(), "");
    hall.put("shed/bell/info", r#"{"state":"on","presses":2,"late":1}"#);
    assert_eq!(hall.calls(), "lamp on");

    hall.with(|controller, now| controller.set_quorum(now, false));
    hall.button(true);
    hall.wait(s(11));
    hall.with(|controller, now| controller.set_quorum(now, true));
    assert_eq!((hall.report("button").presses, hall.report("button").late), (1, 1));
}

#[test]
fn an_expired_longest_on_stays_off_until_a_new_edge() {
    let mut hall = Hall::started(OutputRules { longest_on: Some(s(2)), ..OutputRules::default() });
    hall.put("hall/lamp/wire/hall/button", "follow");
    hall.button(true);
    hall.wait(s(60));
    assert_eq!(
        (hall.calls(), hall.store.text("devices/hall/lamp/set")),
        ("lamp on, lamp off".into(), "off".into())
    );
    hall.button(false);
    hall.button(true);
    assert_eq!(hall.calls(), "lamp on");
}

#[test]
fn a_failsafe_ends_once_the_quorum_has_been_back_for_as_long() {
    let mut hall = Hall::started(OutputRules {
        failsafe: Some(Failsafe { level: Level::OFF, after: Some(s(5)) }),
        ..OutputRules::default()
    });
    hall.command("on");
    for (has_quorum, seconds, calls) in
        [(false, 4, "lamp on"), (false, 1, "lamp off"), (true, 4, ""), (true, 1, "lamp on")]
    {
        hall.with(|controller, now| controller.set_quorum(now, has_quorum));
        hall.wait(s(seconds));
        assert_eq!(hall.calls(), calls);
    }
}

#[test]
fn a_pulse_is_answered_when_it_has_ended() {
    let mut hall = Hall::started(OutputRules { pulse: Some(ms(500)), ..OutputRules::default() });
    hall.command("on");
    hall.command("pulse");
    assert_eq!(hall.replies, [Outcome::Failed(Failure::Pulsing)]);
    hall.wait(ms(500));
    assert_eq!(
        (hall.calls(), hall.replies.last()),
        ("lamp on, lamp off".into(), Some(&Outcome::Done))
    );
}

#[test]
fn a_failed_off_is_retried_and_a_failed_on_is_not() {
    let mut hall = Hall::started(OutputRules::default());
    hall.command("on");
    for (command, is_final) in [("off", false), ("on", true)] {
        hall.is_broken = true;
        hall.command(command);
        assert_eq!(
            matches!(hall.replies.last(), Some(Outcome::Failed(_))),
            is_final,
            "{:?}",
            hall.replies
        );
        hall.is_broken = false;
        hall.wait(s(5));
        assert_eq!(hall.store.text(LAMP), "off");
    }
}

#[test]
fn a_program_can_opt_out_of_running_at_startup_unless_it_was_timed() {
    let mut hall = Hall::new(OutputRules { runs_at_startup: false, ..OutputRules::default() });
    for (command, at_startup) in [("off", ""), ("on", ""), ("on for 1h", "lamp off")] {
        hall.start(SavedOutputs::new());
        hall.command(command);
        assert_eq!(hall.calls(), format!("lamp {}", command.split(' ').next().unwrap_or_default()));
        hall.start(SavedOutputs::new());
        assert_eq!(hall.calls(), at_startup, "after {command}");
    }
}

#[test]
fn a_program_that_opts_out_is_not_run_by_a_wire_or_a_stop_that_changes_nothing() {
    let mut hall = Hall::new(OutputRules {
        runs_at_startup: false,
        longest_on: Some(s(1)),
        ..OutputRules::default()
    });
    hall.put("hall/lamp/wire/hall/button", "follow");
    hall.start(SavedOutputs::new());
    hall.with(|controller, _| controller.stop());
    assert_eq!(hall.calls(), "");
}

#[test]
fn an_upgrade_continues_with_the_level_of_the_older_version() {
    let older = |keys: &[(&str, &str)], local: SavedOutputs| {
        let mut hall = Hall::new(OutputRules::default());
        hall.put("hall", r#"{"lines":[],"devices":{}}"#);
        keys.iter().for_each(|(part, value)| hall.put(&format!("hall/lamp/{part}"), value));
        hall.start(local);
        hall.calls()
    };
    let (wire, on) = (("wire/hall/button", "follow"), ("set", "on"));
    assert_eq!(older(&[on], [].into()), "lamp on");
    assert_eq!(older(&[wire, on, ("reason", "a client")], [].into()), "lamp on");
    assert_eq!(older(&[wire, on, ("reason", "wire from hall/button")], [].into()), "lamp off");
    // A key that this version wrote before a downgrade is out of date.
    assert_eq!(
        older(&[("saved", r#"{"millionths":0,"version":9}"#), on, ("reason", "x")], [].into()),
        "lamp on"
    );
    let file = |seen| [("lamp".to_owned(), SavedState { seen, ..SavedState::default() })].into();
    assert_eq!(
        (older(&[on], file(2)), older(&[on], file(1))),
        ("lamp off".into(), "lamp on".into())
    );
}

#[test]
fn a_sensor_publishes_changes_and_the_first_value_after_an_error() {
    let mut hall = Hall::default();
    hall.add(
        "warm",
        Role::Sensor(SensorSpec {
            unit: String::new(),
            interval: s(10),
            time_limit: s(1),
            min_change: 0.1,
            retries: 0,
            is_program: false,
        }),
    );
    hall.start(SavedOutputs::new());
    // In binary, 0.3 - 0.2 is less than 0.1.
    let readings = [
        (Ok(0.2), "0.2"),
        (Ok(0.25), "0.2"),
        (Ok(0.3), "0.3"),
        (Err("unplugged"), "unknown"),
        (Ok(0.3), "0.3"),
        (Ok(f64::MAX), "unknown"),
    ];
    for (reading, expected) in readings {
        hall.with(|controller, now| {
            controller.measured(now, "warm", reading.map_err(EffectError::new))
        });
        hall.wait(s(1));
        assert_eq!(hall.store.text("devices/hall/warm"), expected);
    }
}

#[test]
fn times_appear_once_the_clock_is_set() {
    let mut hall = Hall::started(OutputRules::default());
    assert_eq!(hall.report("lamp").since, "");
    hall.with(|controller, _| controller.set_clock(Some(1_800_000_000)));
    hall.wait(s(9));
    assert_eq!(hall.report("lamp").since, solder_base::logging::format_utc(1_800_000_000));
}

#[test]
fn rules_that_contradict_each_other() {
    let failsafe = Some(Failsafe { level: Level::ON, after: Some(s(1)) });
    let interlock = Some(Interlock { group: "motor".into(), pause: s(1) });
    for (rules, is_good) in [
        (OutputRules { failsafe, ..OutputRules::default() }, true),
        (OutputRules { failsafe, longest_on: Some(s(1)), ..OutputRules::default() }, false),
        (OutputRules { failsafe, interlock: interlock.clone(), ..OutputRules::default() }, false),
        (
            OutputRules {
                initial: Level::ON,
                interlock: interlock.clone(),
                ..OutputRules::default()
            },
            false,
        ),
        (OutputRules { longest_on: Some(s(1)), interlock, ..OutputRules::default() }, true),
        (OutputRules { pulse: Some(s(0)), ..OutputRules::default() }, false),
        (OutputRules { pulse: Some(s(1)), failsafe, ..OutputRules::default() }, false),
    ] {
        assert_eq!(rules.validate().is_ok(), is_good, "{rules:?}");
    }
}

#[test]
fn a_guarded_free_line_goes_off_instead_of_becoming_an_input() {
    for (key, value) in [("hall/GPIO5/limit", "hall/button off"), ("hall/GPIO5/set", "off keep")] {
        let mut hall = Hall::started(OutputRules::default());
        hall.put("hall/GPIO5/set", "on");
        hall.put(key, value);

        hall.put("hall/GPIO5/set", "input");
        let report = hall.report("GPIO5");
        assert!(report.device.is_output() && report.state == "off", "{report:?}");
        assert!(report.error.contains("to make it an input"), "{report:?}");
    }
}

#[test]
fn a_limit_does_not_run_a_momentary_program_at_startup() {
    let rules =
        OutputRules { pulse: Some(ms(500)), runs_at_startup: false, ..OutputRules::default() };
    let mut hall = Hall::started(rules);
    hall.put("hall/lamp/limit", "hall/button off");

    hall.start(SavedOutputs::new());
    assert_eq!(hall.calls(), "");
}
