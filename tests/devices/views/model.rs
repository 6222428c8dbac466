//! The model of the random device test: which boards are running, which devices they have, and
//! which states each device may have. The test applies every step to both the real boards and this
//! model.
//!
//! Every few steps, all *views* (what each interface shows) must agree on states that the model
//! allows. A *wire* is a rule by which a button switches a lamp.
//!
//! A device has a set of possible states, because a command that got no response may still be
//! applied late, and a crash may roll back a change that the cluster has not confirmed.
//!
//! Those sets depend on timing. So that a seed repeats its steps, the test never chooses a step by
//! the state of a device.

use std::collections::BTreeMap;
use std::mem;
use std::time::{Duration, Instant};

use super::compare::AllowedStates;
use super::possible_states::PossibleStates;
use super::view::{OFFLINE, States, wire_name};

pub(super) const BOARDS: usize = 3;

/// The lines that can have a lamp. A simulated cable connects each with a loopback input, whose
/// line is `LOOPBACK_OFFSET` higher. That shows the real level of the lamp's line.
pub(super) const LAMP_LINES: [u32; 4] = [2, 3, 4, 5];
pub(super) const LOOPBACK_OFFSET: u32 = 10;
pub(super) const BUTTON_LINES: [u32; 2] = [20, 21];
pub(super) const SENSOR: &str = "temp";
pub(super) const INITIAL_READING: &str = "20";

/// The time that the board of an output may need to load a new wire.
pub(super) const WIRE_LOAD_TIME: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum DeviceKind {
    Lamp { line: u32, is_active_low: bool },
    Loopback { line: u32 },
    Button { line: u32 },
    Dimmer,
    Sensor,
}

impl DeviceKind {
    pub(super) fn line(self) -> Option<u32> {
        match self {
            DeviceKind::Lamp { line, .. }
            | DeviceKind::Loopback { line }
            | DeviceKind::Button { line } => Some(line),
            DeviceKind::Dimmer | DeviceKind::Sensor => None,
        }
    }

    pub(super) fn is_lamp(self) -> bool {
        matches!(self, DeviceKind::Lamp { .. })
    }

    pub(super) fn is_output(self) -> bool {
        self.is_lamp() || self == DeviceKind::Dimmer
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
    pub(super) kind: DeviceKind,
    pub(super) states: PossibleStates,
}

impl Device {
    fn new(kind: DeviceKind, state: &str) -> Device {
        Device { kind, states: PossibleStates::new(state) }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum BoardStatus {
    Running,
    Killed,
    Paused,
}

#[derive(Clone, Debug)]
pub(super) struct BoardModel {
    pub(super) status: BoardStatus,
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

impl WireAction {
    fn text(self) -> &'static str {
        match self {
            WireAction::Toggle => "toggle",
            WireAction::Follow => "follow if-unknown off",
        }
    }

    /// Updates a lamp whose board has received a press and a release of the button.
    fn apply_press(self, lamp: &mut PossibleStates) {
        match self {
            WireAction::Toggle => {
                let toggled = lamp.expected.iter().map(|state| opposite(state).to_owned());
                lamp.set_unconfirmed(toggled.collect());
            }
            WireAction::Follow => {
                // If the button's board reports the press and the release together, the wire sees
                // no change, and the lamp keeps its state. Otherwise it turns on and off again.
                let mut states = lamp.expected.clone();
                states.insert("off".to_owned());
                lamp.set_unconfirmed(states);
                // After a fault, the lamp's board may have seen the press but not the release.
                lamp.allow_rollback_to(["on".to_owned()]);
            }
        }
    }
}

#[derive(Clone, Debug)]
pub(super) struct Wire {
    action: WireAction,
    /// By this time, the lamp's board has certainly loaded the wire.
    loaded_by: Instant,
    /// Its lamp was removed. The board pauses the wire if it reaches the cluster without the lamp.
    may_be_paused: bool,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Model {
    pub(super) boards: Vec<BoardModel>,
    pub(super) wires: BTreeMap<WireId, Wire>,
    /// True if all boards are running, and there was no fault since all views last agreed.
    pub(super) commands_must_succeed: bool,
    lamp_names_used: usize,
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
            devices.insert("dimmer".to_owned(), Device::new(DeviceKind::Dimmer, "off"));
            devices.insert(SENSOR.to_owned(), Device::new(DeviceKind::Sensor, INITIAL_READING));
            for line in BUTTON_LINES {
                devices.insert(
                    format!("button{line}"),
                    Device::new(DeviceKind::Button { line }, "off"),
                );
            }
            for line in LAMP_LINES {
                let kind = DeviceKind::Loopback { line: line + LOOPBACK_OFFSET };
                devices.insert(format!("loopback{line}"), Device::new(kind, "off"));
            }

            let status = BoardStatus::Running;
            model.boards.push(BoardModel { status, devices, removed_lamps: Vec::new() });
            model.add_lamp(board, DeviceKind::Lamp { line: LAMP_LINES[0], is_active_low: false });
            model.add_lamp(board, DeviceKind::Lamp { line: LAMP_LINES[1], is_active_low: true });
        }
        model
    }

    /// Adds a lamp with a name that was never used, and returns the name.
    pub(super) fn add_lamp(&mut self, board: usize, kind: DeviceKind) -> String {
        let name = self.next_lamp_name();
        self.boards[board].devices.insert(name.clone(), Device::new(kind, "off"));
        name
    }

    /// Removes a lamp, but not its wires.
    pub(super) fn remove_lamp(&mut self, lamp: &DeviceId) {
        let board = &mut self.boards[lamp.board];
        let device = board.devices.remove(&lamp.name).unwrap();
        board.removed_lamps.push((lamp.name.clone(), device.kind.line().unwrap()));

        for (id, wire) in &mut self.wires {
            wire.may_be_paused |= id.output == *lamp;
        }
    }

    /// Adds the lamp that was last removed from this line, if any, and returns its name.
    pub(super) fn restore_lamp(&mut self, board: usize, line: u32) -> Option<String> {
        let board = &mut self.boards[board];
        let index = board.removed_lamps.iter().rposition(|(_, old_line)| *old_line == line)?;
        let (name, _) = board.removed_lamps.remove(index);

        // A board deletes a removed lamp's keys, including its last command, only when it reaches
        // the cluster. If they still exist, the lamp can return with its old level.
        let mut device = Device::new(DeviceKind::Lamp { line, is_active_low: false }, "off");
        device.states.allow_late("on");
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
        self.lamp_names_used += 1;
        format!("lamp{}", self.lamp_names_used)
    }
}

/// Recording events.
impl Model {
    pub(super) fn add_wire(&mut self, id: WireId, action: WireAction) {
        self.remove_wire(&id);
        let loaded_by = Instant::now() + WIRE_LOAD_TIME;
        self.wires.insert(id, Wire { action, loaded_by, may_be_paused: false });
    }

    /// A follow wire may have switched its lamp off since the views last agreed.
    pub(super) fn remove_wire(&mut self, id: &WireId) {
        if self.wires.remove(id).is_some_and(|wire| wire.action == WireAction::Follow)
            && let Some(lamp) = self.find_device(&id.output)
        {
            lamp.states.allow_late("off");
        }
    }

    /// Records that a button was pressed and released, or may have been.
    pub(super) fn record_press(&mut self, button: &DeviceId, is_confirmed: bool) {
        for (id, wire) in self.wires.clone() {
            if id.input != *button {
                continue;
            }
            // The lamp's board may miss a press if there was a fault, or if it has not loaded the
            // wire yet. It may also act on a press whose command seemed to fail.
            let is_active = wire.loaded_by < Instant::now() && !wire.may_be_paused;
            let is_certain = self.commands_must_succeed && is_confirmed && is_active;
            let Some(lamp) = self.find_device(&id.output) else { continue };

            if is_certain {
                wire.action.apply_press(&mut lamp.states);
            } else {
                lamp.states.allow_late_on_or_off();
            }
        }
    }

    /// Records that a board or the broker was stopped, so unconfirmed changes may be lost. Commands
    /// may fail from now on, until all views agree with all boards running.
    pub(super) fn record_fault(&mut self) {
        self.commands_must_succeed = false;
        for device in self.boards.iter_mut().flat_map(|board| board.devices.values_mut()) {
            device.states.record_fault();
        }
    }

    /// During a fault, a follow wire switches its lamp off once it misses its button or its board.
    pub(super) fn record_unknown_inputs(&mut self) {
        for (id, wire) in self.wires.clone() {
            if !self.commands_must_succeed
                && wire.action == WireAction::Follow
                && let Some(lamp) = self.find_device(&id.output)
            {
                lamp.states.allow_late("off");
            }
        }
    }

    /// Records that all views have agreed on these states.
    pub(super) fn record_agreement(&mut self, agreed: &States) {
        for board in self.running_boards() {
            for (name, device) in &mut self.boards[board].devices {
                if let Some(state) = agreed.get(&DeviceId::new(board, name).to_string()) {
                    device.states.record_agreement(state);
                }
            }
        }
        self.commands_must_succeed = self.running_boards().len() == BOARDS;
    }
}

/// Queries.
impl Model {
    pub(super) fn kind_of(&self, id: &DeviceId) -> DeviceKind {
        self.boards[id.board].devices[&id.name].kind
    }

    pub(super) fn possible_states(&mut self, id: &DeviceId) -> &mut PossibleStates {
        &mut self.find_device(id).unwrap().states
    }

    fn find_device(&mut self, id: &DeviceId) -> Option<&mut Device> {
        self.boards[id.board].devices.get_mut(&id.name)
    }

    /// Returns the matching devices of a board, ordered by name.
    pub(super) fn devices(&self, board: usize, matches: fn(DeviceKind) -> bool) -> Vec<DeviceId> {
        let devices = self.boards[board].devices.iter().filter(|(_, device)| matches(device.kind));
        devices.map(|(name, _)| DeviceId::new(board, name)).collect()
    }

    pub(super) fn device_on_line(&self, board: usize, line: u32) -> Option<&Device> {
        self.boards[board].devices.values().find(|device| device.kind.line() == Some(line))
    }

    pub(super) fn is_running(&self, board: usize) -> bool {
        self.boards[board].status == BoardStatus::Running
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
                    DeviceKind::Loopback { line } => {
                        self.line_levels(board, line - LOOPBACK_OFFSET)
                    }
                    _ => device.states.allowed_now().into_iter().collect(),
                };
                allowed.insert(DeviceId::new(board, name).to_string(), states);
            }
        }

        // The wires of a removed lamp are not shown.
        for (WireId { output, input }, wire) in &self.wires {
            if self.boards[output.board].devices.contains_key(&output.name) {
                let mut texts = vec![wire.action.text().to_owned()];
                if wire.may_be_paused {
                    texts.push(format!("paused {}", wire.action.text()));
                }
                let name = wire_name(&output.to_string(), &input.to_string());
                allowed.insert(name, texts);
            }
        }
        allowed
    }

    /// Returns the electrical levels that a lamp's line may have, where "on" is high. These are the
    /// states of its loopback input. An active-low lamp is on while its line is low.
    fn line_levels(&self, board: usize, line: u32) -> Vec<String> {
        // Nothing drives a line without a lamp, so it is low.
        let Some(lamp) = self.device_on_line(board, line) else { return vec!["off".to_owned()] };
        let states = lamp.states.allowed_now().into_iter();
        match lamp.kind {
            DeviceKind::Lamp { is_active_low: true, .. } => {
                states.map(|state| opposite(&state).to_owned()).collect()
            }
            _ => states.collect(),
        }
    }
}
