//! The state of one simulated board: its devices, its files and its faults.
//!
//! A *wire* makes an output react to an input, which may be on another board. A random board has
//! about a third of the outputs below. The invariants recognize them by name.
//!
//! | Output | Safety setting | Wire |
//! |---|---|---|
//! | `lamp` | | |
//! | `heater` | failsafe: off after 4 s without a quorum | |
//! | `valve` | on for at most 4 s | follows `float` |
//! | `up`, `down` | interlock: never on together | `up` follows `motion` |
//! | `door` | pulses for 500 ms | |
//! | `gate` | pulses for 500 ms | triggered by `button` |
//! | `pump` | | follows `float` |
//! | `light` | | on during `motion`, and for [`HOLD_TIME`] afterwards |
//! | `bulb` | | toggled by `button` |
//! | `chime` | | follows `meter`, which changes 20 times a second |
//!
//! `float`, `motion`, `button` and `meter` are inputs.

use std::collections::BTreeMap;
use std::time::Duration;

use fastrand::Rng;
use solder_device_logic::controller::{
    DeviceSpec, Dimming, Guards, NumberSpec, Role, SavedOutputs, SensorSpec,
};
use solder_device_logic::{
    Bias, Failsafe, IfUnknown, Interlock, Level, OutputRules, Trigger, Wire,
};

use super::faults::BoardFaults;
use super::process::{Exit, SimProcess};
use super::{BoardId, one_in, pick};
use crate::record::Record;
use crate::reloads::{ReloadState, counter_role};
use crate::time::{millis, secs};

/// How long a `hold` wire keeps its output on after its input has gone off.
pub(crate) const HOLD_TIME: Duration = secs(3);
pub(crate) const SENSOR_INTERVAL: Duration = secs(4);
/// The only sensor whose reads a fault can delay.
pub(crate) const HANGING_SENSOR: &str = "cellar";
pub(crate) const HEALTHY_SENSOR: &str = "freezer";

#[derive(Default)]
pub(crate) struct SimBoard {
    pub(crate) outputs: BTreeMap<&'static str, SimOutput>,
    pub(crate) inputs: BTreeMap<&'static str, SimInput>,
    /// The board's sensors, and when each was last read.
    pub(crate) sensor_read_times: BTreeMap<&'static str, Duration>,
    /// What the sensor reads in the `priorities` tests, or `None` if it fails.
    pub(crate) temperature: Option<u8>,
    /// Only the `priorities` and `stale_data` tests have virtual numbers.
    pub(crate) numbers: BTreeMap<&'static str, NumberSpec>,

    /// `None` while Solder is not running.
    pub(crate) process: Option<SimProcess>,
    /// Increases at each start and each exit, so that events for an earlier process can be dropped.
    pub(crate) epoch: u64,
    /// How the previous process ended, or `None` before the first exit.
    pub(crate) last_exit: Option<Exit>,
    /// No process has synced since the last unclean exit, so the last command may be unknown.
    pub(crate) is_recovering: bool,

    /// The last revision in this board's local store.
    pub(crate) applied_revision: usize,
    /// An event that will advance `applied_revision` is already in the queue.
    pub(crate) is_catch_up_scheduled: bool,

    /// The saved state of the outputs. This file survives a crash, but not a power cut.
    pub(crate) volatile_file: SavedOutputs,
    /// The part of the saved state that has been synced to the disk.
    pub(crate) durable_file: SavedOutputs,
    /// The limits and overrides that keep outputs off. This file is always synced.
    pub(crate) guard_file: Guards,
    /// The record is never synced, so a power cut takes it back to `record_on_disk`.
    pub(crate) record: Record,
    record_on_disk: Record,
    /// A power cut has lost changes of the record since the last sync.
    pub(crate) has_lost_record: bool,
    /// When the board got an older store, and when it got a new SD card with that.
    pub(crate) rewound_at: Option<Duration>,
    pub(crate) new_card_at: Option<Duration>,

    pub(crate) faults: BoardFaults,
    /// Only the `reloads` tests set this.
    pub(crate) reloads: Option<ReloadState>,
}

/// An output's config, its hardware, and what the invariants need to remember about it.
#[derive(Default)]
pub(crate) struct SimOutput {
    pub(crate) rules: OutputRules,
    /// The driver is an external program, which takes time. Otherwise it is a GPIO line.
    pub(crate) is_program: bool,
    /// A virtual switch has no hardware, so its driver never fails.
    pub(crate) is_virtual: bool,
    pub(crate) is_alert: bool,
    pub(crate) wire: Option<SimWire>,
    /// The wire was paused or removed, and the board knows that by this time.
    pub(crate) wire_ends_at: Option<Duration>,
    /// Whether the simulated clients send commands to this output.
    pub(crate) takes_commands: bool,

    /// The actual level of the hardware.
    pub(crate) level: Level,
    /// The current process's last call to the driver.
    pub(crate) last_driver_call: Option<DriverCall>,
    /// When the first call for "on" finished. A successful "off" or a restart resets this.
    pub(crate) on_since: Option<Duration>,
    /// How often the output has pulsed or toggled. The invariants compare this with the number of
    /// commands or presses.
    pub(crate) pulse_or_toggle_count: u64,
    /// When a client on this board last sent a command. That postpones the failsafe's deadline.
    pub(crate) last_local_command_at: Duration,
    /// A driver call has succeeded in the current process, with the current definition. A reload
    /// may drop such an output only once it is off.
    pub(crate) has_driver_succeeded: bool,
    /// The times at which a config reload has put the output into its safe state. The invariants
    /// accept the resulting change of level, and check that the output's command does not resume.
    pub(crate) reset_by_reload_at: Vec<Duration>,
}

#[derive(Clone, Copy, PartialEq)]
pub(crate) struct DriverCall {
    pub(crate) level: Level,
    pub(crate) is_running: bool,
}

#[derive(Default)]
pub(crate) struct SimInput {
    pub(crate) is_on: bool,
    /// The deadline of a `hold` wire counts from this time.
    pub(crate) changed_at: Duration,
    /// How often the input has gone on. A wired output may pulse or toggle once per press.
    pub(crate) press_count: u64,
    pub(crate) pressed_at: Option<Duration>,
}

/// Connects an output to the input `input` of the board `input_board`.
#[derive(Clone, Copy)]
pub(crate) struct SimWire {
    pub(crate) input_board: BoardId,
    pub(crate) input: &'static str,
    pub(crate) config: Wire,
}

impl SimBoard {
    /// Every board has three inputs. Some also have a meter, and some have two sensors.
    pub(crate) fn random(board_count: usize, rng: &mut Rng) -> SimBoard {
        let mut board = SimBoard::default();
        for group in output_groups(board_count, rng) {
            if !one_in(rng, 3) {
                continue;
            }
            for (name, mut output) in group {
                let may_be_overridden = ["valve", "up", "pump"].contains(&name);
                output.takes_commands = output.wire.is_none() || (may_be_overridden && rng.bool());
                output.is_program = one_in(rng, 3);
                board.outputs.insert(name, output);
            }
        }

        for name in ["float", "motion", "button"] {
            board.inputs.insert(name, SimInput::default());
        }
        if one_in(rng, 3) {
            board.inputs.insert("meter", SimInput::default());
        }
        if one_in(rng, 4) {
            board.sensor_read_times.insert(HANGING_SENSOR, Duration::ZERO);
            board.sensor_read_times.insert(HEALTHY_SENSOR, Duration::ZERO);
        }
        board
    }

    pub(crate) fn output_mut(&mut self, name: &str) -> &mut SimOutput {
        self.outputs.get_mut(name).expect("the board has this output")
    }

    pub(crate) fn write_back_record(&mut self) {
        self.record_on_disk = self.record.clone();
    }

    pub(crate) fn lose_unsynced_record(&mut self) {
        self.has_lost_record |= self.record.known != self.record_on_disk.known;
        self.record.known = self.record_on_disk.known.clone();
    }

    /// Tells whether the board may lack its last decisions until it reaches the cluster.
    pub(crate) fn may_have_forgotten(&self) -> bool {
        self.has_lost_record && self.is_recovering
    }

    /// A new SD card knows only what the backup has.
    pub(crate) fn replace_card(&mut self, now: Duration) {
        self.record.replace_directory();
        self.record.known = Default::default();
        self.durable_file.clear();
        self.guard_file.clear();
        self.new_card_at = Some(now);
        for output in self.outputs.values_mut() {
            output.wire_ends_at = None;
        }
    }

    pub(crate) fn start_count(&self) -> u64 {
        // Starts and exits alternate, and each of them increases the epoch.
        self.epoch.div_ceil(2)
    }

    pub(crate) fn exit_count(&self) -> u64 {
        self.epoch / 2
    }

    pub(crate) fn running_process(&self) -> &SimProcess {
        self.process.as_ref().expect("the process is running")
    }

    /// Returns the devices as the controller's config lists them.
    pub(crate) fn device_specs(&self) -> BTreeMap<String, DeviceSpec> {
        let mut specs = BTreeMap::new();
        let mut add = |name: &str, role| {
            let is_virtual = self.numbers.contains_key(name)
                || self.outputs.get(name).is_some_and(|output| output.is_virtual);
            let line = if is_virtual { "virtual" } else { name };
            let alert = self.outputs.get(name).is_some_and(|output| output.is_alert);
            let spec = DeviceSpec { alert, ..DeviceSpec::new(line, role, Dimming::Supported) };
            specs.insert(name.to_owned(), spec);
        };

        for (name, output) in &self.outputs {
            let rules = output.rules.clone();
            add(name, if output.is_program { Role::Program(rules) } else { Role::Output(rules) });
        }
        for name in self.inputs.keys() {
            add(name, Role::Input(Bias::AsIs));
        }
        for name in self.sensor_read_times.keys() {
            add(name, sensor_role());
        }
        for (name, spec) in &self.numbers {
            add(name, Role::Number(spec.clone()));
        }
        if let Some(reloads) = &self.reloads {
            add(reloads.names.counter(), counter_role());
        }
        specs
    }
}

fn sensor_role() -> Role {
    Role::Sensor(SensorSpec {
        unit: String::new(),
        interval: SENSOR_INTERVAL,
        time_limit: secs(5),
        min_change: 0.0,
        retries: 0,
        is_program: false,
    })
}

/// Returns the outputs in the module's table. A board has either all outputs of a group, or none.
fn output_groups(board_count: usize, rng: &mut Rng) -> [Vec<(&'static str, SimOutput)>; 10] {
    let plain = OutputRules::default();
    let failsafe = Failsafe { level: Level::OFF, after: Some(secs(4)) };
    let heater = OutputRules { failsafe: Some(failsafe), ..plain.clone() };
    let valve = OutputRules { longest_on: Some(secs(4)), ..plain.clone() };
    // The pause between `up` and `down` is 0 or 500 ms.
    let interlock = Interlock { group: "motor".into(), pause: millis(rng.u64(..2) * 500) };
    let motor = OutputRules { interlock: Some(interlock), ..plain.clone() };
    let pulse = OutputRules { pulse: Some(millis(500)), ..plain.clone() };

    let unwired = |rules: &OutputRules| SimOutput::new(rules.clone());
    let mut wired = |rules: &OutputRules, input, trigger| SimOutput {
        wire: Some(SimWire::random(board_count, input, trigger, rng)),
        ..SimOutput::new(rules.clone())
    };
    [
        vec![("lamp", unwired(&plain))],
        vec![("heater", unwired(&heater))],
        vec![("valve", wired(&valve, "float", Trigger::Follow))],
        vec![("up", wired(&motor, "motion", Trigger::Follow)), ("down", unwired(&motor))],
        vec![("door", unwired(&pulse))],
        vec![("gate", wired(&pulse, "button", Trigger::Toggle))],
        vec![("pump", wired(&plain, "float", Trigger::Follow))],
        vec![("light", wired(&plain, "motion", Trigger::Hold(HOLD_TIME)))],
        vec![("bulb", wired(&plain, "button", Trigger::Toggle))],
        vec![("chime", wired(&plain, "meter", Trigger::Follow))],
    ]
}

impl SimOutput {
    pub(crate) fn new(rules: OutputRules) -> SimOutput {
        SimOutput { rules, ..SimOutput::default() }
    }

    pub(crate) fn is_driver_running(&self) -> bool {
        self.last_driver_call.is_some_and(|call| call.is_running)
    }

    /// Returns the level of the last driver call, if that call has finished.
    pub(crate) fn level_of_finished_call(&self) -> Option<Level> {
        let call = self.last_driver_call?;
        if call.is_running { None } else { Some(call.level) }
    }
}

impl SimWire {
    pub(crate) fn key(&self, board_id: BoardId, output: &str) -> String {
        format!("devices/b{board_id}/{output}/wire/b{}/{}", self.input_board, self.input)
    }

    /// Chooses the input's board. A wire from a float switch also gets random options.
    fn random(board_count: usize, input: &'static str, trigger: Trigger, rng: &mut Rng) -> SimWire {
        let mut config = Wire { trigger, ..Wire::default() };
        let if_unknown = pick(rng, &[None, None, Some(IfUnknown::Off), Some(IfUnknown::On)]);
        if input == "float" {
            config.if_unknown = if_unknown;
            config.inverts = one_in(rng, 4);
            if one_in(rng, 4) {
                config.debounce = millis(300);
            }
        }
        SimWire { input_board: rng.usize(..board_count), input, config }
    }
}
