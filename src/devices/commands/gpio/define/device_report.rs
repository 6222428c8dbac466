//! The result of `gpio add` and `gpio edit`: the device's file and its first state.

use std::time::{Duration, Instant};

use async_io::Timer;
use serde::Serialize;
use solder_cli::{Format, Output, Report};
use solder_cli_base::{CliResult, Progress};
use solder_device_logic::DeviceState;

use crate::commands::gpio::{numeric_value, with_unit};
use crate::definitions::files::{DeviceFile, ServiceFiles};
use crate::definitions::local_server::LocalServer;
use crate::suggestions::quote;

/// Longer than the default time limit of a device's program.
const FIRST_STATE_TIMEOUT: Duration = Duration::from_secs(15);
/// The first error is not final: a sensor is read twice more, two seconds apart.
const RETRY_TIMEOUT: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

#[derive(Serialize)]
pub(super) struct DeviceReport {
    device: String,
    pub(super) path: String,
    /// The service is running, and so has loaded the definition.
    pub(super) running: bool,
    value: Option<f64>,
    /// The fields of `gpio get`, if the server lists the device.
    #[serde(flatten)]
    state: Option<DeviceState>,
    /// The server could not be asked for the state.
    #[serde(skip)]
    is_unreadable: bool,
}

impl DeviceReport {
    /// Waits for the device's first state. Releases the files first, because other commands need
    /// not wait for a slow sensor.
    pub(super) async fn collect(
        files: ServiceFiles,
        file: &DeviceFile,
        server: &LocalServer,
    ) -> DeviceReport {
        let mut report = DeviceReport {
            device: format!("{}/{}", server.board, file.name),
            path: file.path.display().to_string(),
            running: files.unit.is_running,
            value: None,
            state: None,
            is_unreadable: false,
        };

        drop(files);
        if report.running {
            report.add_first_state(server).await;
        }
        report
    }

    async fn add_first_state(&mut self, server: &LocalServer) {
        let device = &self.device;
        match first_state(server, device).await {
            Ok(Some(state)) => {
                if state.is_known() && !state.reason.is_empty() {
                    errln!("Warning: {device}: {}", state.reason);
                }
                self.value = numeric_value(&state.state);
                self.state = Some(state);
            }
            Ok(None) => {}
            Err(error) => {
                errln!("Warning: {device} is defined, but its state cannot be read: {error}");
                self.is_unreadable = true;
            }
        }
    }

    /// Returns why the device does not work, if its board has reported that.
    pub(super) fn failure(&self) -> Option<&str> {
        // A virtual number is unknown until it is set, and a topic's device until its next message.
        let state =
            self.state.as_ref().filter(|state| state.number.is_none() && !state.has_topic())?;
        (!state.is_known() && !state.reason.is_empty()).then_some(state.reason.as_str())
    }

    pub(super) fn write_state(&self, output: &mut Output) {
        let device = &self.device;
        if !self.running {
            output.line(
                "The service is stopped. To use the device, run `sudo systemctl start solder`",
            );
        } else if let Some(state) = self.state.as_ref().filter(|state| state.is_known()) {
            output.line(format_args!("{device} is {}", with_unit(state)));
        } else if let Some(state) = self.state.as_ref().filter(|state| state.has_topic()) {
            output.line(format_args!("{device} has no value yet: {}", state.reason));
        } else if self.state.as_ref().is_some_and(|state| state.number.is_some()) {
            output.line(format_args!(
                "{device} has no value yet. Set it with `solder gpio set {} NUMBER`",
                quote(device)
            ));
        } else if !self.is_unreadable && self.failure().is_none() {
            output.line(format_args!("{device} has no state yet. Check with `solder gpio list`"));
        }
    }
}

impl Report for DeviceReport {
    fn write_text(&self, output: &mut Output, _: Format) {
        output.line(format_args!("Wrote {}", self.path));
        self.write_state(output);
    }

    fn write_unchanged(&self, output: &mut Output, _: Format) {
        output.line(format_args!("{} is unchanged", self.path));
        self.write_state(output);
    }
}

/// Waits until the device's state is known. After a timeout, returns the latest report, if any.
async fn first_state(server: &LocalServer, device: &str) -> CliResult<Option<DeviceState>> {
    let _progress = Progress::start(format_args!("waiting for {device}"));
    let mut deadline = Instant::now() + FIRST_STATE_TIMEOUT;

    loop {
        let state = server.overview().await?.devices.remove(device);
        let is_final = |state: &DeviceState| {
            state.is_known() || (state.number.is_some() && !state.has_topic())
        };
        if state.as_ref().is_some_and(is_final) || Instant::now() >= deadline {
            return Ok(state);
        }

        // A PWM channel gets the whole time, because it fails until udev has set its permissions.
        if state.is_some_and(|state| !state.reason.is_empty() && !state.dims) {
            deadline = deadline.min(Instant::now() + RETRY_TIMEOUT);
        }
        Timer::after(POLL_INTERVAL).await;
    }
}
