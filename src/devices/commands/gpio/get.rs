//! `gpio get`: prints the state of one device.

use serde::Serialize;
use solder_cli::{Format, Output, Report, Session};
use solder_cli_base::{CliError, CliResult};
use solder_device_logic::{DeviceName, DeviceState, Health};

use super::{numeric_value, requests, with_unit};

/// A device's entry in `gpio list`, with its name and its state as a number.
#[derive(Serialize)]
pub(super) struct DeviceReport<'a> {
    device: String,
    /// `None` unless the state is current, so that a script cannot act on an old reading.
    value: Option<f64>,
    #[serde(flatten)]
    state: &'a DeviceState,
}

impl<'a> DeviceReport<'a> {
    pub(super) fn new(device: &DeviceName, state: &'a DeviceState) -> Self {
        let value = numeric_value(&state.state).filter(|_| state.health == Health::Healthy);
        DeviceReport { device: device.to_string(), value, state }
    }
}

impl Report for DeviceReport<'_> {
    fn write_text(&self, output: &mut Output, _: Format) {
        output.line(with_unit(self.state));
    }
}

pub(super) async fn run(name: &str, session: &Session) -> CliResult {
    let (device, ref state) = requests::find_device(session, name).await?;

    // Text is only the bare state, which must not be printed unless it is current.
    if session.style.format != Format::Json {
        require_current_state(&device, state)?;
    }
    session.printer().print(&DeviceReport::new(&device, state))?;
    require_online(&device, state)
}

/// Fails if `state` is only the last known state, so that a script does not take it for current.
pub(super) fn require_online(device: &DeviceName, state: &DeviceState) -> CliResult {
    if state.health == Health::Offline { require_current_state(device, state) } else { Ok(()) }
}

fn require_current_state(device: &DeviceName, state: &DeviceState) -> CliResult {
    let reason = &state.reason;
    let message = match state.health {
        Health::Healthy => return Ok(()),
        Health::Offline if state.is_known() => {
            format!("{device} was last seen as {}: {reason}", with_unit(state))
        }
        Health::Failed | Health::Offline => format!("{device} has no state: {reason}"),
    };
    Err(CliError::other(message))
}
