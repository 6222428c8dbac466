//! `gpio add`: defines a device on this board, and waits for its first state.

use std::time::{Duration, Instant};

use async_io::Timer;
use clap::Args;
use serde::Serialize;
use solder_config::{ConfigError, Settings};
use solder_device_logic::{DeviceName, DeviceState};
use solder_devices::{
    DeviceConfig, DeviceSettings, HardwareError, HardwareKind, HardwareProblem, check_hardware,
    parse_line_name,
};

use super::device_flags::{DeviceFlags, format_flags};
use super::error::DefineError;
use super::files::{DeviceFile, ServiceFiles};
use super::local_server::LocalServer;
use super::{leftovers, parse_name, quote};
use crate::commands::gpio::{numeric_value, with_unit};
use crate::{CliError, CliResult, ErrorCode, Format, Output, Progress, Report, Session};

/// Longer than the default time limit of a device's program.
const FIRST_STATE_TIMEOUT: Duration = Duration::from_secs(15);
/// The first error is not final: a sensor is read twice more, two seconds apart.
const RETRY_TIMEOUT: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

#[derive(Args)]
pub(crate) struct AddArgs {
    /// The device's name, for example lamp.
    name: String,
    /// Replace all settings of an existing device. An output first goes to its safe level.
    #[arg(long)]
    replace: bool,
    #[command(flatten)]
    settings: DeviceFlags,
}

#[derive(Serialize)]
struct AddReport {
    device: String,
    path: String,
    /// The service is running, and so has loaded the definition.
    running: bool,
    value: Option<f64>,
    /// The fields of `gpio get`, if the server lists the device.
    #[serde(flatten)]
    state: Option<DeviceState>,
    /// The server could not be asked for the state.
    #[serde(skip)]
    is_unreadable: bool,
}

impl AddReport {
    /// Returns why the device does not work, if its board has reported that.
    fn failure(&self) -> Option<&str> {
        // A virtual number is unknown until it is set.
        let state = self.state.as_ref().filter(|state| state.number.is_none())?;
        (!state.is_known() && !state.reason.is_empty()).then_some(state.reason.as_str())
    }

    fn write_state(&self, output: &mut Output) {
        let device = &self.device;
        if !self.running {
            output.line(
                "The service is stopped. To use the device, run `sudo systemctl start solder`",
            );
        } else if let Some(state) = self.state.as_ref().filter(|state| state.is_known()) {
            output.line(format_args!("{device} is {}", with_unit(state)));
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

impl Report for AddReport {
    fn write_text(&self, output: &mut Output, _: Format) {
        output.line(format_args!("Wrote {}", self.path));
        self.write_state(output);
    }

    fn write_unchanged(&self, output: &mut Output, _: Format) {
        output.line(format_args!("{} is unchanged", self.path));
        self.write_state(output);
    }
}

pub(crate) async fn run(args: &AddArgs, session: &Session) -> CliResult {
    let (board, name) = parse_name(&args.name)?;
    let mut files = ServiceFiles::lock("gpio add")?;
    let file = match files.find(&name)? {
        Some(file) => file,
        None => files.new_file(name).map_err(DefineError::coded)?,
    };

    let old_table = files.table(&file).unwrap_or_default();
    require_hardware(args, &file, &old_table).map_err(DefineError::coded)?;

    // The old definition may be invalid, which is a reason to replace it.
    let old = files.settings().ok();
    let flags = args.settings.with_defaults(&old_table);
    files.stage(&file, Some(&flags.to_toml(&file.name)));
    let new = files.settings().map_err(|error| explain_invalid(error, &file))?;
    let server = LocalServer::find(session, &files.unit, &new, board).await?;
    let devices = new.devices.as_ref().ok_or_else(|| DefineError::GpioOff.coded())?;

    let old_device = old.as_ref().and_then(|old| old.devices.as_ref()?.devices.get(&file.name));
    let changed = old_device.is_none() || old_device != devices.devices.get(&file.name);
    if !changed {
        // An earlier command may have been interrupted before its reload.
        files.reload()?;
    } else if file.path.exists() && !args.replace {
        return Err(DefineError::AlreadyDefined { name: file.name, path: file.path }.coded());
    } else {
        check_line(&file.name, devices)?;
        files.commit(&file)?;
        print_dropped_settings(&old_table, &flags);
        print_new_warnings(old.as_ref(), &new);
    }

    let mut report = AddReport {
        device: format!("{}/{}", server.board, file.name),
        path: file.path.display().to_string(),
        running: files.unit.is_running,
        value: None,
        state: None,
        is_unreadable: false,
    };

    // Other commands need not wait for a slow sensor.
    drop(files);
    if report.running {
        add_first_state(&mut report, &server).await;
    }

    session.printer().print_change(&report, changed)?;
    if report.running && old_table.is_empty() {
        leftovers::print_inherited(&DeviceName::new(&server.board, &file.name), &server).await;
    }
    if let Some(reason) = report.failure() {
        errln!(
            "Warning: {} is defined, but does not work: {reason}\nCorrect the problem, or remove \
             the device with `sudo solder gpio remove {}`",
            file.name,
            quote(&file.name)
        );
    }
    Ok(())
}

fn require_hardware(
    args: &AddArgs,
    file: &DeviceFile,
    old: &toml::Table,
) -> Result<(), DefineError> {
    if args.settings.has_hardware() {
        Ok(())
    } else if old.is_empty() || !args.replace {
        Err(DefineError::NoHardware)
    } else {
        Err(DefineError::PartialReplacement { name: file.name.clone(), flags: format_flags(old) })
    }
}

fn print_dropped_settings(old: &toml::Table, new: &DeviceFlags) {
    for (key, value) in old.iter().filter(|(key, _)| !new.contains(key)) {
        errln!("Warning: --replace has dropped the setting `{key} = {value}`.");
    }
}

/// Omits the file and line from an error in the flags, because that file was not written.
fn explain_invalid(error: ConfigError, file: &DeviceFile) -> CliError {
    match error {
        ConfigError::Table { path, table, source, .. } if path == file.path => {
            CliError::other(format!("{table}: {source}")).with_code(ErrorCode::InvalidConfig)
        }
        error => error.into(),
    }
}

/// Rejects a line that does not exist, or that another device has. In a config file these are only
/// warnings, so that the server still starts. The server reports all other hardware problems.
fn check_line(name: &str, settings: &DeviceSettings) -> CliResult {
    let Some(device) = settings.devices.get(name) else { return Ok(()) };
    let taken_by = |other: &str| {
        DefineError::LineTaken { line: device.line.clone(), other: other.into() }.coded()
    };

    for (other_name, other) in &settings.devices {
        if other_name != name && have_same_hardware(device, other) {
            return Err(taken_by(other_name));
        }
    }

    for problem in check_hardware(settings) {
        return Err(match problem {
            HardwareProblem::SharedLine { first, second, .. } if first == name => taken_by(&second),
            HardwareProblem::SharedLine { first, second, .. } if second == name => taken_by(&first),
            HardwareProblem::LinesUnavailable { error: HardwareError::NoChips, .. }
                if device.has_line() =>
            {
                DefineError::NoChips.coded()
            }
            HardwareProblem::Device { name: failed, error }
                if failed == name && is_unknown_line(&error) =>
            {
                explain_unknown_line(&device.line, error)
            }
            _ => continue,
        });
    }
    Ok(())
}

fn explain_unknown_line(line: &str, error: HardwareError) -> CliError {
    let Ok(number) = line.parse() else { return error.into() };
    let pin_line = parse_line_name(&format!("pin{number}")).ok();
    DefineError::BareLineNumber { number, pin_line }.coded()
}

fn is_unknown_line(error: &HardwareError) -> bool {
    matches!(error, HardwareError::LineName(_) | HardwareError::NoSuchSimulatedLine { .. })
}

fn have_same_hardware(left: &DeviceConfig, right: &DeviceConfig) -> bool {
    match (&left.kind, &right.kind) {
        (HardwareKind::Pwm(left), HardwareKind::Pwm(right)) if left.target == right.target => true,
        _ => left.has_exclusive_hardware() && left.line == right.line,
    }
}

fn print_new_warnings(old: Option<&Settings>, new: &Settings) {
    for warning in &new.warnings {
        if old.is_none_or(|old| !old.warnings.contains(warning)) {
            errln!("Warning: {warning}");
        }
    }
}

async fn add_first_state(report: &mut AddReport, server: &LocalServer) {
    let device = &report.device;
    match first_state(server, device).await {
        Ok(Some(state)) => {
            if state.is_known() && !state.reason.is_empty() {
                errln!("Warning: {device}: {}", state.reason);
            }
            report.value = numeric_value(&state.state);
            report.state = Some(state);
        }
        Ok(None) => {}
        Err(error) => {
            errln!("Warning: {device} is defined, but its state cannot be read: {error}");
            report.is_unreadable = true;
        }
    }
}

/// Waits until the device's state is known. After a timeout, returns the latest report, if any.
async fn first_state(server: &LocalServer, device: &str) -> CliResult<Option<DeviceState>> {
    let _progress = Progress::start(format_args!("waiting for {device}"));
    let mut deadline = Instant::now() + FIRST_STATE_TIMEOUT;

    loop {
        let state = server.overview().await?.devices.remove(device);
        let is_final = |state: &DeviceState| state.is_known() || state.number.is_some();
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
