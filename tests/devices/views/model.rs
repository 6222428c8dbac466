//! Tracks the states that each device may have, given the commands so far and their outcomes.
//!
//! A device can have several possible states, which `Device` keeps in three sets. Suppose that a
//! lamp is off, and a step sends "on":
//!
//! - The command succeeds (`set`). `states` becomes {on}.
//! - The command gets no response (`allow`). `states` stays {off}, and "on" is a *late state* for
//!   25 s, because the board may still apply the command.
//! - Nothing confirms that the cluster has stored the change, as with MQTT (`set_unconfirmed`).
//!   `states` becomes {on}, and "off" is a *rollback state*. Views may show a rollback state only
//!   after a fault, which turns it into a late state.
//!
//! Once all views agree, `states` is the one state that they show, and the rollback states are
//! dropped. Late states stay until their deadline, because a command may still be in transit.
//!
//! Random steps depend only on the seed and on the names in the model, never on states or times.
//!
//! This file is part of the random test in `tests/devices/views`, which sends commands to three
//! boards (`m0` to `m2`) while it injects faults. The test checks that all *views* agree with each
//! other and with a *model* of the states that each device may have. A view is what one interface
//! shows, such as `gpio list` or MQTT.
//!
//! A *wire* makes a button switch a lamp. The broker is the MQTT broker, to which one board
//! publishes all devices.

use std::collections::{BTreeMap, BTreeSet};
use std::mem;
use std::time::{Duration, Instant};

use super::compare::AllowedStates;
use super::view::{OFFLINE, States, wire_name};

pub(super) const BOARDS: usize = 3;

/// The lines that can have a lamp. A simulated cable connects each with a loopback input, whose
/// line is `LOOPBACK_OFFSET` higher. That shows the real level of the lamp's line.
pub(super) const LAMP_LINES: [u32; 4] = [2, 3, 4, 5];
pub(super) const LOOPBACK_OFFSET: u32 = 10;
pub(super) const BUTTON_LINES: [u32; 2] = [20, 21];
pub(super) const SENSOR: &str = "temp";

/// A board stores a command for another board in a key with a lease of 20 s. If the sender dies,
/// the command can still be applied until that lease expires. The other 5 s are a margin.
const LATE_COMMAND_WINDOW: Duration = Duration::from_secs(25);

/// The time that the board of an output may need to load a new wire.
pub(super) const WIRE_LOAD_TIME: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Lamp { line: u32, is_active_low: bool },
    Loopback { line: u32 },
    Button { line: u32 },
    Dimmer,
    Sensor,
}

impl Kind {
    pub(super) fn line(self) -> Option<u32> {
        match self {
            Kind::Lamp { line, .. } | Kind::Loopback { line } | Kind::Button { line } => Some(line),
            Kind::Dimmer | Kind::Sensor => None,
        }
    }

    pub(super) fn is_lamp(self) -> bool {
        matches!(self, Kind::Lamp { .. })
    }

    pub(super) fn is_output(self) -> bool {
        self.is_lamp() || self == Kind::Dimmer
    }
}

/// Identifies a device. It is displayed as in commands: `m0/lamp1`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct DeviceId {
    pub(super) board: usize,
    pub(super) name: String,
}

impl DeviceId {
    pub(super) fn new(board: usize, name: &str) -> DeviceId {
        DeviceId { board, name: name.to_owned() }
    }
}

impl std::fmt::Display for DeviceId {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "m{}/{}", self.board, self.name)
    }
}

#[derive(Clone, Debug)]
pub(super) struct Device {
    pub(super) kind: Kind,
    /// The states that the device may have if nothing is late or lost.
    pub(super) states: BTreeSet<String>,
    /// The states that a late command may still cause, each with its deadline.
    late_states: BTreeMap<String, Instant>,
    /// The states to which a fault may return the device, because the cluster may not have stored a
    /// later change yet. `record_fault` turns them into late states, and `record_agreement` clears
    /// them.
    rollback_states: BTreeSet<String>,
}

impl Device {
    fn new(kind: Kind, state: &str) -> Device {
        Device {
            kind,
            states: BTreeSet::from([state.to_owned()]),
            late_states: BTreeMap::new(),
            rollback_states: BTreeSet::new(),
        }
    }

    /// Records a confirmed change.
    pub(super) fn set(&mut self, state: &str) {
        self.states = BTreeSet::from([state.to_owned()]);
    }

    /// Records a change to one of these states. It is certain unless a fault follows soon.
    pub(super) fn set_unconfirmed(&mut self, states: BTreeSet<String>) {
        let previous = mem::replace(&mut self.states, states);
        self.allow_rollback_to(previous);
    }

    /// Records a change that may happen now, later or never.
    pub(super) fn allow(&mut self, state: &str) {
        self.late_states.insert(state.to_owned(), Instant::now() + LATE_COMMAND_WINDOW);
    }

    pub(super) fn allow_on_and_off(&mut self) {
        self.allow("on");
        self.allow("off");
    }

    pub(super) fn allow_rollback_to(&mut self, states: impl IntoIterator<Item = String>) {
        self.rollback_states.extend(states);
    }

    /// Whether a change may still be undone. The step that toggles a lamp then accepts either
    /// level.
    pub(super) fn has_unconfirmed_change(&self) -> bool {
        !self.rollback_states.is_empty()
    }

    /// Returns what a view may show now. Rollback states count only after `record_fault`.
    pub(super) fn possible_states(&self) -> BTreeSet<String> {
        let mut states = self.states.clone();
        for (state, deadline) in &self.late_states {
            if *deadline > Instant::now() {
                states.insert(state.clone());
            }
        }
        states
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Status {
    Running,
    Killed,
    Paused,
}

#[derive(Clone, Debug)]
pub(super) struct BoardModel {
    pub(super) status: Status,
    pub(super) devices: BTreeMap<String, Device>,
    /// The lamps that were removed from the config, with their lines, oldest first. `restore_lamp`
    /// uses them to bring an old name back.
    removed_lamps: Vec<(String, u32)>,
}

/// A rule by which a button switches a lamp.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct WireId {
    pub(super) output: DeviceId,
    pub(super) input: DeviceId,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum WireAction {
    /// Each press toggles the lamp.
    Toggle,
    /// The lamp is on while the button is pressed.
    Follow,
}

#[derive(Clone, Debug)]
pub(super) struct Wire {
    action: WireAction,
    /// By this time, the lamp's board has certainly loaded the wire.
    loaded_by: Instant,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Model {
    pub(super) boards: Vec<BoardModel>,
    pub(super) wires: BTreeMap<WireId, Wire>,
    /// True if all boards are running, and there was no fault since all views last agreed. Every
    /// command must succeed then.
    pub(super) is_stable: bool,
    /// How many lamp names were used so far.
    lamp_count: usize,
}

pub(super) fn opposite(state: &str) -> &'static str {
    if state == "off" { "on" } else { "off" }
}

/// Changing the config.
impl Model {
    /// Each board starts with a dimmer, a sensor, its buttons and loopback inputs, and two lamps.
    pub(super) fn new() -> Model {
        let mut model = Model::default();
        for board in 0..BOARDS {
            let mut devices = BTreeMap::new();
            devices.insert("dimmer".to_owned(), Device::new(Kind::Dimmer, "off"));
            devices.insert(SENSOR.to_owned(), Device::new(Kind::Sensor, "20"));
            for line in BUTTON_LINES {
                devices.insert(format!("button{line}"), Device::new(Kind::Button { line }, "off"));
            }
            for line in LAMP_LINES {
                let kind = Kind::Loopback { line: line + LOOPBACK_OFFSET };
                devices.insert(format!("loopback{line}"), Device::new(kind, "off"));
            }

            let status = Status::Running;
            model.boards.push(BoardModel { status, devices, removed_lamps: Vec::new() });
            model.add_lamp(board, Kind::Lamp { line: LAMP_LINES[0], is_active_low: false });
            model.add_lamp(board, Kind::Lamp { line: LAMP_LINES[1], is_active_low: true });
        }
        model
    }

    /// Adds a lamp with a name that was never used, and returns the name.
    pub(super) fn add_lamp(&mut self, board: usize, kind: Kind) -> String {
        let name = self.next_lamp_name();
        self.boards[board].devices.insert(name.clone(), Device::new(kind, "off"));
        name
    }

    /// Removes a lamp, but not its wires.
    pub(super) fn remove_lamp(&mut self, lamp: &DeviceId) {
        let board = &mut self.boards[lamp.board];
        let device = board.devices.remove(&lamp.name).unwrap();
        board.removed_lamps.push((lamp.name.clone(), device.kind.line().unwrap()));
    }

    /// Adds the lamp that was last removed from this line, if any, and returns its name.
    pub(super) fn restore_lamp(&mut self, board: usize, line: u32) -> Option<String> {
        let board = &mut self.boards[board];
        let index = board.removed_lamps.iter().rposition(|(_, old_line)| *old_line == line)?;
        let (name, _) = board.removed_lamps.remove(index);

        // A board deletes a removed lamp's keys, including its last command, only when it reaches
        // the cluster. If they still exist, the lamp can return with its old level.
        let mut device = Device::new(Kind::Lamp { line, is_active_low: false }, "off");
        device.allow("on");
        board.devices.insert(name.clone(), device);
        Some(name)
    }

    /// Gives a lamp a new name, and returns the name. Solder recognizes a renamed device by its
    /// line. After a restart, the lamp therefore keeps its state and its wires.
    pub(super) fn rename_lamp(&mut self, lamp: &DeviceId) -> String {
        let new_name = self.next_lamp_name();
        let devices = &mut self.boards[lamp.board].devices;
        let device = devices.remove(&lamp.name).unwrap();
        devices.insert(new_name.clone(), device);

        for (mut id, wire) in mem::take(&mut self.wires) {
            if id.output == *lamp {
                id.output.name = new_name.clone();
            }
            self.wires.insert(id, wire);
        }
        new_name
    }

    fn next_lamp_name(&mut self) -> String {
        self.lamp_count += 1;
        format!("lamp{}", self.lamp_count)
    }
}

/// Recording events.
impl Model {
    pub(super) fn add_wire(&mut self, id: WireId, action: WireAction) {
        self.wires.insert(id, Wire { action, loaded_by: Instant::now() + WIRE_LOAD_TIME });
    }

    /// Records that a button was pressed and released, or may have been.
    pub(super) fn record_press(&mut self, button: &DeviceId, is_confirmed: bool) {
        for (id, wire) in self.wires.clone() {
            if id.input != *button {
                continue;
            }
            // The lamp's board may miss a press if there was a fault, or if it has not loaded the
            // wire yet. It may also act on a press whose command seemed to fail.
            let is_certain = self.is_stable && is_confirmed && wire.loaded_by < Instant::now();
            let Some(lamp) = self.find_device(&id.output) else { continue };

            match wire.action {
                _ if !is_certain => lamp.allow_on_and_off(),
                WireAction::Toggle => {
                    let toggled = lamp.states.iter().map(|state| opposite(state).to_owned());
                    lamp.set_unconfirmed(toggled.collect());
                }
                WireAction::Follow => {
                    // A follow wire acts when the level that it sees changes. If the button's board
                    // reports the press and the release together, the wire sees no change, and the
                    // lamp keeps its state. Otherwise the lamp turns on and off again.
                    let mut states = lamp.states.clone();
                    states.insert("off".to_owned());
                    lamp.set_unconfirmed(states);
                    // After a fault, the lamp's board may have seen the press but not the release.
                    lamp.allow_rollback_to(["on".to_owned()]);
                }
            }
        }
    }

    /// Records that a board or the broker was stopped, so unconfirmed changes may be lost. Commands
    /// may fail from now on, until all views agree with all boards running.
    pub(super) fn record_fault(&mut self) {
        self.is_stable = false;
        for device in self.boards.iter_mut().flat_map(|board| board.devices.values_mut()) {
            for state in mem::take(&mut device.rollback_states) {
                device.allow(&state);
            }
        }
    }

    /// Records that all views have agreed on these states.
    pub(super) fn record_agreement(&mut self, agreed: &States) {
        for board in self.running_boards() {
            for (name, device) in &mut self.boards[board].devices {
                if let Some(state) = agreed.get(&DeviceId::new(board, name).to_string()) {
                    device.set(state);
                    device.rollback_states.clear();
                }
            }
        }
        self.is_stable = self.running_boards().len() == BOARDS;
    }
}

/// Queries.
impl Model {
    pub(super) fn device(&mut self, id: &DeviceId) -> &mut Device {
        self.find_device(id).unwrap()
    }

    pub(super) fn find_device(&mut self, id: &DeviceId) -> Option<&mut Device> {
        self.boards[id.board].devices.get_mut(&id.name)
    }

    /// Returns the matching devices of a board, ordered by name.
    pub(super) fn devices(&self, board: usize, matches: fn(Kind) -> bool) -> Vec<DeviceId> {
        let devices = self.boards[board].devices.iter().filter(|(_, device)| matches(device.kind));
        devices.map(|(name, _)| DeviceId::new(board, name)).collect()
    }

    pub(super) fn device_on_line(&self, board: usize, line: u32) -> Option<&Device> {
        self.boards[board].devices.values().find(|device| device.kind.line() == Some(line))
    }

    pub(super) fn is_running(&self, board: usize) -> bool {
        self.boards[board].status == Status::Running
    }

    pub(super) fn running_boards(&self) -> Vec<usize> {
        (0..BOARDS).filter(|&board| self.is_running(board)).collect()
    }

    pub(super) fn has_quorum(&self) -> bool {
        self.running_boards().len() > BOARDS / 2
    }

    /// Returns what the views may show now. `compare` checks the views against this.
    pub(super) fn allowed_states(&self) -> AllowedStates {
        let mut allowed = AllowedStates::new();
        for board in 0..BOARDS {
            for (name, device) in &self.boards[board].devices {
                let states = match device.kind {
                    _ if !self.is_running(board) => vec![OFFLINE.to_owned()],
                    Kind::Loopback { line } => self.line_levels(board, line - LOOPBACK_OFFSET),
                    _ => device.possible_states().into_iter().collect(),
                };
                allowed.insert(DeviceId::new(board, name).to_string(), states);
            }
        }

        // The wires of a removed lamp are not shown.
        for (WireId { output, input }, wire) in &self.wires {
            if self.boards[output.board].devices.contains_key(&output.name) {
                let action = if wire.action == WireAction::Toggle { "toggle" } else { "follow" };
                let name = wire_name(&output.to_string(), &input.to_string());
                allowed.insert(name, vec![action.to_owned()]);
            }
        }
        allowed
    }

    /// Returns the electrical levels that a lamp's line may have, where "on" is high. These are the
    /// states of its loopback input. An active-low lamp is on while its line is low.
    fn line_levels(&self, board: usize, line: u32) -> Vec<String> {
        // Nothing drives a line without a lamp, so it is low.
        let Some(lamp) = self.device_on_line(board, line) else { return vec!["off".to_owned()] };
        let states = lamp.possible_states().into_iter();
        match lamp.kind {
            Kind::Lamp { is_active_low: true, .. } => {
                states.map(|state| opposite(&state).to_owned()).collect()
            }
            _ => states.collect(),
        }
    }
}
