//! Checks that a rule, a limit or a command fits the devices and boards that it involves.
//!
//! The same checks reject a new rule, and find a stored rule that no longer works. They see the
//! cluster through an [`Inventory`].

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use super::condition::CONDITIONS_MAX;
use super::cycles::Cycles;
use super::rule::{BOARD_RULES_MAX, RULES_MAX};
use super::{
    Automation, Combine, Comparison, DeviceKind, DeviceName, DeviceState, Form, KeyPart, Level,
    Limit, NumberRange, RuleCondition, Test, UnitId, Window,
};

/// Why a rule, a limit or a command does not fit.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum WiringError {
    #[error(
        "{input} is an output and {output} is an input. Put the input first: `solder gpio wire \
         {output} {input}`"
    )]
    Reversed { input: DeviceName, output: DeviceName },
    #[error("{0} is not an output, so it cannot be switched")]
    NotAnOutput(DeviceName),
    #[error(
        "{0} is a sensor, so it cannot be wired: use `solder gpio rule` with a condition such as \
         '{0} below 20 until 21'"
    )]
    SensorWithoutThreshold(DeviceName),
    #[error("{0} is not a sensor, so it cannot have a threshold")]
    ThresholdWithoutSensor(DeviceName),
    #[error("{0} is an output, so it has no short, long or double presses")]
    GestureOfOutput(DeviceName),
    #[error("{0} is momentary, so only presses switch it. Leave out if-unknown")]
    MomentaryWithIfUnknown(DeviceName),
    #[error("{0} is a free line. Make it an input with `solder gpio set {0} input`")]
    InputIsFreeLine(DeviceName),
    #[error("{0} is a free line. Make it an output with `solder gpio set {0} off`")]
    OutputIsFreeLine(DeviceName),
    /// Each device switches the next. The first device is also the last.
    #[error(
        "the wire would form a cycle (loop): {}. To switch outputs together, let each follow a \
         virtual switch: `sudo solder gpio add NAME --virtual`",
        format_path(.0)
    )]
    Cycle(Vec<DeviceName>),
    /// Like `Cycle`, but through a condition of a rule or a limit.
    #[error(
        "this would form a cycle (loop) in which an output undoes its own change: {}. Remove one \
         of its wires or conditions",
        format_path(.0)
    )]
    UnstableCycle(Vec<DeviceName>),
    #[error(
        "this would form a cycle (loop) in which outputs keep each other on forever: {}. To switch \
         outputs together, let each follow a virtual switch: `sudo solder gpio add NAME --virtual`",
        format_path(.0)
    )]
    Latch(Vec<DeviceName>),

    // Conditions.
    #[error("a condition needs {0}, which is not a device. `solder gpio list` shows all devices")]
    ConditionWithoutDevice(DeviceName),
    #[error("{0} cannot be its own condition: --while needs an input or another output")]
    ConditionOnItself(DeviceName),
    #[error(
        "an on/off condition needs an input or another output, and {0} is a sensor: write for \
         example '{0} below 28 until 30'"
    )]
    LevelOfSensor(DeviceName),
    #[error("{0} is not a sensor, so it has no value to compare: write for example '{0} off'")]
    ValueWithoutSensor(DeviceName),
    #[error("a rule or a limit has at most {CONDITIONS_MAX} conditions")]
    TooManyConditions,
    #[error("{0} is compared with itself: compare it with a number or another device")]
    ComparedWithItself(DeviceName),
    #[error(
        "a condition on {device} is in {unit}, but that device now has {}. Convert the condition's \
         numbers, and write it again",
        describe_unit(.device_unit)
    )]
    OtherUnit { device: DeviceName, unit: String, device_unit: String },
    /// The limit reads this switch, either directly or through virtual switches.
    #[error(
        "a limit cannot rely on {0}, which keeps its last state if its MQTT sender dies. Set \
         `availability` or `max-age` in its config on {board}",
        board = .0.board
    )]
    OutlivesSender(DeviceName),

    // Named rules.
    #[error("{output} has the rule {stored}, and names must differ in more than their letter case")]
    SimilarRuleName { output: DeviceName, stored: String },
    #[error("{output} can only be on or off, so a rule cannot want {level}")]
    NotDimmable { output: DeviceName, level: Level },
    #[error("{0} would have more than {RULES_MAX} rules, the limit for one output. Remove a rule")]
    TooManyRules(DeviceName),
    #[error(
        "{output} combines its automations with `{mode}`, but with a new rule or wire it would be \
         on while any of them wants that. Replace its automations with rules first"
    )]
    DependsOnMode { output: DeviceName, mode: Combine },
    #[error(
        "{0} has named rules, so it is on while any rule wants that. To require several \
         conditions, repeat --while in one rule"
    )]
    ModeWithNamedRules(DeviceName),

    // Boards.
    #[error(
        "too many rules: {board} would have {count} rules and wires, but the limit for one board \
         is {BOARD_RULES_MAX}. Remove some first"
    )]
    TooManyBoardRules { board: String, count: usize },
    #[error(
        "{board} needs its location for sunrise and sunset. Add for example location = \
         \"52.52, 13.40\" to its config file, and run `sudo solder reload` there"
    )]
    NoLocation { board: String },
}

/// What the checks need to know about the cluster.
pub(super) trait Inventory {
    /// Returns `None` if the device is not known.
    fn kind(&self, device: &DeviceName) -> Option<DeviceKind>;

    /// Returns `None` unless the device is a virtual number.
    fn range(&self, device: &DeviceName) -> Option<NumberRange>;

    /// Returns `None` if the device is not known.
    fn unit(&self, device: &DeviceName) -> Option<String>;

    /// Returns the state of a device that has `DeviceState::outlives_sender`.
    fn outliving_sender(&self, device: &DeviceName) -> Option<DeviceState>;

    /// Returns the devices that switch this output through a wire.
    fn wire_inputs(&self, output: &DeviceName) -> Vec<DeviceName>;

    fn has_location(&self, board: &str) -> bool;
}

/// The checks for one output.
pub(super) struct WiringCheck<'a> {
    pub inventory: &'a dyn Inventory,
    pub output: &'a DeviceName,
}

impl WiringCheck<'_> {
    /// `wire_cycles` covers all wires, including this automation.
    pub(super) fn automation(
        &self,
        part: &KeyPart,
        automation: &Automation,
        wire_cycles: &Cycles,
    ) -> Result<(), WiringError> {
        if let Some(input) = part.input() {
            self.input_kind(input, &automation.form)?;
            if let Form::Threshold(threshold) = &automation.form {
                self.unit(&threshold.comparison(input))?;
            }
        }
        self.output_kind()?;

        if let Some(input) = part.input()
            && wire_cycles.connect(input, self.output)
            && let Some(cycle) = self.find_cycle(input)
        {
            return Err(WiringError::Cycle(cycle));
        }

        if let Form::Schedule(windows) = &automation.form {
            for window in windows {
                self.location(window)?;
            }
        }
        self.conditions(&automation.conditions)
    }

    pub(super) fn limit(&self, limit: &Limit) -> Result<(), WiringError> {
        self.output_kind()?;
        self.conditions(&limit.conditions)?;
        self.senders(limit)
    }

    /// Checks that the limit would notice the death of each MQTT sender that it depends on.
    pub(super) fn senders(&self, limit: &Limit) -> Result<(), WiringError> {
        let mut unvisited: Vec<DeviceName> = limit.inputs().cloned().collect();
        let mut visited = BTreeSet::new();
        while let Some(device) = unvisited.pop() {
            let Some(state) = self.inventory.outliving_sender(&device) else { continue };
            if state.has_topic() {
                return Err(WiringError::OutlivesSender(device));
            }

            if visited.insert(device) {
                let conditions = state.active_rules().flat_map(|(_, rule)| rule.conditions);
                unvisited.extend(conditions.filter_map(|condition| condition.subject().cloned()));
            }
        }
        Ok(())
    }

    /// Checks that the output, whose state this is, can have the level of a named rule.
    pub(super) fn level(&self, state: &DeviceState, level: Level) -> Result<(), WiringError> {
        if level != Level::ON && !state.may_dim() {
            return Err(WiringError::NotDimmable { output: self.output.clone(), level });
        }
        Ok(())
    }

    pub(super) fn output_kind(&self) -> Result<(), WiringError> {
        match self.inventory.kind(self.output) {
            Some(DeviceKind::Output) => Ok(()),
            Some(_) => Err(WiringError::NotAnOutput(self.output.clone())),
            None => Err(WiringError::OutputIsFreeLine(self.output.clone())),
        }
    }

    fn input_kind(&self, input: &DeviceName, rule: &Form) -> Result<(), WiringError> {
        use DeviceKind::{Input, Output, Sensor};

        let input = input.clone();
        let Some(kind) = self.inventory.kind(&input) else {
            return Err(WiringError::InputIsFreeLine(input));
        };
        if kind == Output && matches!(self.inventory.kind(self.output), Some(Input | Sensor)) {
            return Err(WiringError::Reversed { input, output: self.output.clone() });
        }

        match (kind, rule) {
            (Sensor, Form::Wire(_)) => Err(WiringError::SensorWithoutThreshold(input)),
            (Input | Output, Form::Threshold(_)) => Err(WiringError::ThresholdWithoutSensor(input)),
            (Output, Form::Wire(wire)) if wire.gesture.counter_index().is_some() => {
                Err(WiringError::GestureOfOutput(input))
            }
            _ => Ok(()),
        }
    }

    /// Returns the shortest cycle that a wire from `input` closes. `feedback` finds the cycles
    /// through conditions.
    fn find_cycle(&self, input: &DeviceName) -> Option<Vec<DeviceName>> {
        // Search backwards along the wires, and record the device that each device switches.
        let mut targets = BTreeMap::from([(input.clone(), self.output.clone())]);
        let mut unvisited = VecDeque::from([input.clone()]);
        while !targets.contains_key(self.output) {
            let device = unvisited.pop_front()?;
            if self.inventory.kind(&device) != Some(DeviceKind::Output) {
                continue;
            }

            for source in self.inventory.wire_inputs(&device) {
                targets.entry(source).or_insert_with_key(|source| {
                    unvisited.push_back(source.clone());
                    device.clone()
                });
            }
        }

        let mut cycle = vec![self.output.clone()];
        while let Some(target) = targets.remove(cycle.last()?) {
            cycle.push(target);
        }
        Some(cycle)
    }

    fn conditions(&self, conditions: &[RuleCondition]) -> Result<(), WiringError> {
        if conditions.len() > CONDITIONS_MAX {
            return Err(WiringError::TooManyConditions);
        }
        conditions.iter().try_for_each(|condition| self.condition(condition))
    }

    fn condition(&self, condition: &RuleCondition) -> Result<(), WiringError> {
        for window in condition.windows().unwrap_or_default() {
            self.location(window)?;
        }
        if let Some(comparison) = condition.comparison()
            && comparison.references().any(|device| *device == comparison.device)
        {
            return Err(WiringError::ComparedWithItself(comparison.device.clone()));
        }
        condition
            .devices()
            .try_for_each(|device| self.condition_device(&condition.test, device.clone()))?;
        condition.comparison().map_or(Ok(()), |comparison| self.unit(comparison))
    }

    pub(super) fn unit(&self, comparison: &Comparison) -> Result<(), WiringError> {
        let Some(unit) = &comparison.unit else { return Ok(()) };
        for device in comparison.devices() {
            if let Some(device_unit) = self.inventory.unit(device)
                && UnitId::of(&device_unit) != UnitId::of(unit)
            {
                let (device, unit) = (device.clone(), unit.clone());
                return Err(WiringError::OtherUnit { device, unit, device_unit });
            }
        }
        Ok(())
    }

    fn condition_device(&self, test: &Test, device: DeviceName) -> Result<(), WiringError> {
        if device == *self.output {
            return Err(WiringError::ConditionOnItself(device));
        }

        match (test, self.inventory.kind(&device)) {
            (_, None) => Err(WiringError::ConditionWithoutDevice(device)),
            (Test::Level { .. }, Some(DeviceKind::Sensor)) => {
                Err(WiringError::LevelOfSensor(device))
            }
            (Test::Value(_), Some(DeviceKind::Input | DeviceKind::Output)) => {
                Err(WiringError::ValueWithoutSensor(device))
            }
            _ => Ok(()),
        }
    }

    fn location(&self, window: &Window) -> Result<(), WiringError> {
        if window.needs_location() && !self.inventory.has_location(&self.output.board) {
            return Err(WiringError::NoLocation { board: self.output.board.clone() });
        }
        Ok(())
    }
}

fn describe_unit(unit: &str) -> String {
    if unit.is_empty() { "no unit".to_owned() } else { format!("the unit {unit}") }
}

pub(super) fn format_path(devices: &[DeviceName]) -> String {
    let names: Vec<String> = devices.iter().map(DeviceName::to_string).collect();
    names.join(" -> ")
}
