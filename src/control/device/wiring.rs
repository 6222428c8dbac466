//! Checks that an automation fits the devices that it connects.
//!
//! An *automation* switches an output by an input (a *wire*), a sensor's threshold or a schedule. A
//! *free line* is a GPIO line that is not a device yet.

use super::{
    Automation, AutomationError, DeviceKind, DeviceName, DeviceRegistry, DeviceState, Feature,
    Gesture, KeyPart, Overview, Rule, Window,
};

/// Why an automation cannot be created.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum WiringError {
    #[error(
        "{input} is an output and {output} is an input. Put the input first: `solder gpio wire \
         {output} {input}`"
    )]
    Reversed { input: DeviceName, output: DeviceName },
    #[error("{0} is an output, so it cannot switch anything")]
    NotAnInput(DeviceName),
    #[error("{0} is not an output, so it cannot be switched")]
    NotAnOutput(DeviceName),
    #[error("{0} is a sensor, so it needs a threshold: add for example --below 20 --until 21")]
    SensorWithoutThreshold(DeviceName),
    #[error("{0} is an on/off input, so it cannot have a threshold")]
    ThresholdWithoutSensor(DeviceName),
    #[error("{0} is a free line. Make it an input with `solder gpio set {0} input`")]
    InputIsFreeLine(DeviceName),
    #[error("{0} is a free line. Make it an output with `solder gpio set {0} off`")]
    OutputIsFreeLine(DeviceName),
    #[error("--while needs an input or another output, and {0} is neither")]
    InvalidGate(DeviceName),
    #[error(
        "{board} or this server runs an older version of Solder, which has no {feature}. Upgrade \
         it first"
    )]
    Unsupported { board: String, feature: Feature },
    #[error(
        "{board} needs its location for sunrise and sunset. Add for example location = \
         \"52.52, 13.40\" to its config file, and restart it"
    )]
    NoLocation { board: String },
}

/// Why a stored automation cannot work.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub enum BrokenAutomation {
    #[error("an automation is ignored: {0}")]
    Invalid(AutomationError),
    #[error("an automation needs {0}, which does not exist")]
    MissingInput(DeviceName),
}

impl Overview {
    /// Checks that the devices of an automation exist and fit it, and that their boards can run it.
    pub fn check_automation(
        &self,
        output: &DeviceName,
        part: &KeyPart,
        automation: &Automation,
    ) -> Result<(), WiringError> {
        if let Some(input) = part.input() {
            self.check_input(input, output, &automation.rule)?;
        }

        match self.kind(output) {
            Some(DeviceKind::Output) => {}
            Some(_) => return Err(WiringError::NotAnOutput(output.clone())),
            None => return Err(WiringError::OutputIsFreeLine(output.clone())),
        }

        if let Some(gate) = &automation.gate {
            let has_level = self.kind(&gate.device).is_some_and(|kind| kind != DeviceKind::Sensor);
            if gate.device == *output || !has_level {
                return Err(WiringError::InvalidGate(gate.device.clone()));
            }
        }

        self.check_boards(output, part, automation)
    }

    fn check_input(
        &self,
        input: &DeviceName,
        output: &DeviceName,
        rule: &Rule,
    ) -> Result<(), WiringError> {
        let is_threshold = matches!(rule, Rule::Threshold(_));
        match (self.kind(input), self.kind(output)) {
            (Some(DeviceKind::Output), Some(DeviceKind::Input | DeviceKind::Sensor)) => {
                Err(WiringError::Reversed { input: input.clone(), output: output.clone() })
            }
            (Some(DeviceKind::Output), _) => Err(WiringError::NotAnInput(input.clone())),
            (Some(DeviceKind::Sensor), _) if !is_threshold => {
                Err(WiringError::SensorWithoutThreshold(input.clone()))
            }
            (Some(DeviceKind::Input), _) if is_threshold => {
                Err(WiringError::ThresholdWithoutSensor(input.clone()))
            }
            (None, _) => Err(WiringError::InputIsFreeLine(input.clone())),
            _ => Ok(()),
        }
    }

    /// Checks that the boards' versions and settings support the automation.
    fn check_boards(
        &self,
        output: &DeviceName,
        part: &KeyPart,
        automation: &Automation,
    ) -> Result<(), WiringError> {
        match (&automation.rule, part.input()) {
            (Rule::Wire(wire), Some(input)) if wire.gesture != Gesture::Press => {
                self.require(output, Feature::Gestures)?;
                if wire.gesture.counter_index().is_some() {
                    self.require(input, Feature::Gestures)?;
                }
                Ok(())
            }
            (Rule::Wire(_), _) if automation.is_paused => self.require(output, Feature::Pausing),
            (Rule::Wire(wire), _) if wire.if_unknown.is_some() => {
                self.require(output, Feature::IfUnknown)
            }
            (Rule::Wire(_), _) => Ok(()),
            (Rule::Threshold(_), _) => self.require(output, Feature::Thresholds),
            (Rule::Schedule(windows), _) => {
                self.require(output, Feature::Schedules)?;

                let is_located = self.boards.get(&output.board).is_some_and(|board| board.located);
                if !is_located && windows.iter().any(Window::needs_location) {
                    return Err(WiringError::NoLocation { board: output.board.clone() });
                }
                Ok(())
            }
        }
    }

    /// Checks that the board of a device supports a feature.
    fn require(&self, device: &DeviceName, feature: Feature) -> Result<(), WiringError> {
        match self.boards.get(&device.board) {
            Some(board) if board.supports(feature) => Ok(()),
            _ => Err(WiringError::Unsupported { board: device.board.clone(), feature }),
        }
    }

    fn kind(&self, device: &DeviceName) -> Option<DeviceKind> {
        self.devices.get(&device.to_string()).map(|state| state.kind)
    }
}

impl DeviceRegistry {
    /// Returns the first problem among an output's automations.
    pub fn broken_automation(&self, state: &DeviceState) -> Option<BrokenAutomation> {
        let wires =
            state.wires.iter().map(|(input, text)| (KeyPart::from_automation_id(input), text));
        let schedule = state.schedule.iter().map(|text| (KeyPart::Schedule, text));

        for (part, text) in wires.chain(schedule) {
            let automation = match Automation::parse(&part, text) {
                Ok(automation) => automation,
                Err(error) => return Some(BrokenAutomation::Invalid(error)),
            };

            // A plain wire may wait for its device.
            if automation.is_paused || matches!(automation.rule, Rule::Wire(_)) {
                continue;
            }
            if let Some(input) = automation.inputs(&part).find(|input| self.state(input).is_none())
            {
                return Some(BrokenAutomation::MissingInput(input.clone()));
            }
        }
        None
    }
}
