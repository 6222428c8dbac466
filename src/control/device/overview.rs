//! A summary of all boards and devices in one response, for the CLI and other programs. Also
//! validates automations.
//!
//! An *automation* switches an output by an input (a *wire*), a sensor's threshold or a schedule. A
//! *free line* is a GPIO line that is not a device yet.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{
    Automation, BoardList, DeviceKind, DeviceName, DeviceRegistry, DeviceState, Gesture, KeyPart,
    ListedLine, Rule, Window,
};

#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(default)]
pub struct Overview {
    /// By `board/name`.
    pub devices: BTreeMap<String, DeviceState>,
    pub boards: BTreeMap<String, BoardOverview>,
    /// One message for each dangling reference, such as a wire to a removed device.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub notes: Vec<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(default)]
pub struct BoardOverview {
    /// The board's hostname, which users may give instead of the board's name.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub host: String,
    pub lines: Vec<ListedLine>,
    /// See `BoardList::PROTOCOL`.
    pub protocol: u64,
    /// The board has the setting `location`.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub located: bool,
    /// The sensors that the board's kernel provides.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub sensors: Vec<String>,
}

impl Overview {
    /// Checks that the devices of an automation exist and fit it, and that their boards can run it.
    pub fn check_automation(
        &self,
        output: &DeviceName,
        part: &KeyPart,
        automation: &Automation,
    ) -> Result<(), String> {
        let state = |name: &DeviceName| self.devices.get(&name.to_string());
        let kind = |name| state(name).map(|state| state.kind);
        let is_threshold = matches!(automation.rule, Rule::Threshold(_));
        if let Some(input) = part.input() {
            match (kind(input), kind(output)) {
                (Some(DeviceKind::Output), Some(DeviceKind::Input | DeviceKind::Sensor)) => {
                    Err(format!(
                        "{input} is an output and {output} is an input. Put the input first: `solder gpio wire \
                     {output} {input}`"
                    ))
                }
                (Some(DeviceKind::Output), _) => {
                    Err(format!("{input} is an output, so it cannot switch anything"))
                }
                (Some(DeviceKind::Sensor), _) if !is_threshold => Err(format!(
                    "{input} is a sensor, so it needs a threshold: add for example --below 20 --until 21"
                )),
                (Some(DeviceKind::Input), _) if is_threshold => {
                    Err(format!("{input} is an on/off input, so it cannot have a threshold"))
                }
                (None, _) => Err(format!(
                    "{input} is a free line. Make it an input with `solder gpio set {input} input`"
                )),
                _ => Ok(()),
            }?;
        }
        match (kind(output), automation.gate.as_ref().map(|gate| &gate.device)) {
            (None, _) => Err(format!(
                "{output} is a free line. Make it an output with `solder gpio set {output} off`"
            )),
            (Some(DeviceKind::Input | DeviceKind::Sensor), _) => {
                Err(format!("{output} is not an output, so it cannot be switched"))
            }
            (_, Some(gate))
                if gate == output || matches!(kind(gate), None | Some(DeviceKind::Sensor)) =>
            {
                Err(format!("--while needs an input or another output, and {gate} is neither"))
            }
            _ => self.check_boards(output, part, automation),
        }
    }

    /// Checks that the boards' versions support the automation. Protocol 1 has `if-unknown`.
    /// Protocol 2 adds gestures, pausing, thresholds and schedules.
    fn check_boards(
        &self,
        output: &DeviceName,
        part: &KeyPart,
        automation: &Automation,
    ) -> Result<(), String> {
        let board = |device: &DeviceName| self.boards.get(&device.board);
        let require = |device: &DeviceName, protocol, feature| {
            let too_old = format!(
                "{} or this server runs an older version of Solder, which has no {feature}. Upgrade it first",
                device.board
            );
            if board(device).is_some_and(|board| board.protocol >= protocol) {
                Ok(())
            } else {
                Err(too_old)
            }
        };
        match (&automation.rule, part.input()) {
            (Rule::Wire(wire), Some(input)) if wire.gesture != Gesture::Press => {
                require(output, 2, "--on")?;
                wire.gesture.counter_index().map_or(Ok(()), |_| require(input, 2, "--on"))
            }
            (Rule::Wire(_), _) if automation.is_paused => require(output, 2, "--pause"),
            (Rule::Wire(wire), _) => {
                wire.if_unknown.map_or(Ok(()), |_| require(output, 1, "--if-unknown"))
            }
            (Rule::Threshold(_), _) => require(output, 2, "thresholds"),
            (Rule::Schedule(windows), _) => {
                require(output, 2, "schedules")?;
                if windows.iter().any(Window::needs_location)
                    && board(output).is_some_and(|board| !board.located)
                {
                    return Err(format!(
                        "{} needs its location for sunrise and sunset. Add for example location = \"52.52, 13.40\" to its config file, and restart it",
                        output.board
                    ));
                }
                Ok(())
            }
        }
    }
}

impl DeviceRegistry {
    /// Tells why one of an output's automations cannot work, if it is invalid or reads a device
    /// that does not exist.
    pub fn broken_automation(&self, state: &DeviceState) -> Option<String> {
        let wires =
            state.wires.iter().map(|(input, text)| (KeyPart::from_automation_id(input), text));
        wires.chain(state.schedule.iter().map(|text| (KeyPart::Schedule, text))).find_map(
            |(part, text)| {
                match Automation::parse(&part, text) {
                    Err(error) => Some(format!("an automation is ignored: {error}")),
                    // A plain wire may wait for its device.
                    Ok(
                        Automation { is_paused: true, .. } | Automation { rule: Rule::Wire(_), .. },
                    ) => None,
                    Ok(automation) => automation
                        .inputs(&part)
                        .find(|input| self.state(input).is_none())
                        .map(|input| format!("an automation needs {input}, which does not exist")),
                }
            },
        )
    }

    pub fn overview(&self) -> Overview {
        let devices = self.devices().map(|(name, state)| (name.to_string(), state)).collect();
        let board = |(name, list): (&str, Option<&BoardList>)| {
            let BoardList { host, lines, protocol, located, sensors, .. } =
                list.cloned().unwrap_or_default();
            (name.to_owned(), BoardOverview { host, lines, protocol, located, sensors })
        };
        Overview { devices, boards: self.boards().map(board).collect(), notes: Vec::new() }
    }
}
