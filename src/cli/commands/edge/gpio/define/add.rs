//! `gpio add`: defines a device on this board, and waits for its first state.

use std::time::{Duration, Instant};

use async_io::Timer;
use clap::Args;
use solder_control::device::DeviceState;
use solder_edge::devices::{
    DeviceConfig, DeviceSettings, HardwareError, HardwareKind, HardwareProblem, check_hardware,
};
use solder_server::config::{ConfigError, Settings};

use super::device_flags::DeviceFlags;
use super::error::DefineError;
use super::files::{DeviceFile, ServiceFiles};
use super::local_server::LocalServer;
use super::parse_name;
use crate::commands::edge::gpio::with_unit;
use crate::{CliError, CliResult, Progress, Session, print_line};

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

pub(crate) async fn run(args: &AddArgs, session: &Session) -> CliResult {
    let (board, name) = parse_name(&args.name)?;
    let mut files = ServiceFiles::lock("gpio add")?;
    let file = match files.find(&name)? {
        Some(file) => file,
        None => files.new_file(name)?,
    };

    // The old definition may be invalid, which is a reason to replace it.
    let old = files.settings().ok();
    files.stage(&file, Some(&args.settings.to_toml(&file.name)));
    let new = files.settings().map_err(|error| explain_invalid(error, &file))?;
    let server = LocalServer::find(session, &files.unit, &new, board).await?;
    let devices = new.devices.as_ref().ok_or(DefineError::GpioOff)?;

    let old_device = old.as_ref().and_then(|old| old.devices.as_ref()?.devices.get(&file.name));
    if old_device.is_some() && old_device == devices.devices.get(&file.name) {
        // An earlier command may have been interrupted before its reload.
        files.reload()?;
        print_line(format!("{} is unchanged", file.path.display()))?;
    } else if file.path.exists() && !args.replace {
        return Err(DefineError::AlreadyDefined { name: file.name, path: file.path }.into());
    } else {
        check_line(&file.name, devices)?;
        files.commit(&file)?;
        print_line(format!("Wrote {}", file.path.display()))?;
        print_new_warnings(old.as_ref(), &new);
    }

    if !files.unit.is_running {
        return print_line(
            "The service is stopped. To use the device, run `sudo systemctl start solder`",
        );
    }

    // Other commands need not wait for a slow sensor.
    drop(files);
    print_state(&server, file.name).await
}

/// Omits the file and line from an error in the flags, because that file was not written.
fn explain_invalid(error: ConfigError, file: &DeviceFile) -> CliError {
    match error {
        ConfigError::Table { path, table, source, .. } if path == file.path => {
            CliError::other(format!("{table}: {source}"))
        }
        error => error.into(),
    }
}

/// Rejects a line that does not exist, or that another device has. In a config file these are only
/// warnings, so that the server still starts. The server reports all other hardware problems.
fn check_line(name: &str, settings: &DeviceSettings) -> CliResult {
    let Some(device) = settings.devices.get(name) else { return Ok(()) };
    let taken_by = |other: &str| {
        CliError::from(DefineError::LineTaken { line: device.line.clone(), other: other.into() })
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
                DefineError::NoChips.into()
            }
            HardwareProblem::Device { name: failed, error }
                if failed == name && is_unknown_line(&error) =>
            {
                error.into()
            }
            _ => continue,
        });
    }
    Ok(())
}

fn is_unknown_line(error: &HardwareError) -> bool {
    matches!(error, HardwareError::LineName(_) | HardwareError::NoSuchSimulatedLine { .. })
}

fn have_same_hardware(left: &DeviceConfig, right: &DeviceConfig) -> bool {
    match (&left.kind, &right.kind) {
        // Devices can share a program or a sensor, and a virtual switch has no line.
        (HardwareKind::Program(_) | HardwareKind::Sensor(_) | HardwareKind::Virtual, _) => false,
        (HardwareKind::Pwm(left), HardwareKind::Pwm(right)) if left.target == right.target => true,
        _ => left.line == right.line,
    }
}

fn print_new_warnings(old: Option<&Settings>, new: &Settings) {
    for warning in &new.warnings {
        if old.is_none_or(|old| !old.warnings.contains(warning)) {
            errln!("Warning: {warning}");
        }
    }
}

async fn print_state(server: &LocalServer, name: String) -> CliResult {
    let device = format!("{}/{name}", server.board);
    match first_state(server, &device).await {
        Ok(Some(state)) if state.is_known() => {
            if !state.reason.is_empty() {
                errln!("Warning: {device}: {}", state.reason);
            }
            print_line(format!("{device} is {}", with_unit(&state)))
        }
        Ok(Some(state)) if !state.reason.is_empty() => {
            Err(DefineError::DeviceFailed { name, reason: state.reason }.into())
        }
        Ok(_) => print_line(format!("{device} has no state yet. Check with `solder gpio list`")),
        Err(error) => {
            errln!("Warning: {device} is defined, but its state cannot be read: {error}");
            Ok(())
        }
    }
}

/// Waits until the device's state is known. After a timeout, returns the latest report, if any.
async fn first_state(server: &LocalServer, device: &str) -> CliResult<Option<DeviceState>> {
    let _progress = Progress::start(format_args!("waiting for {device}"));
    let mut deadline = Instant::now() + FIRST_STATE_TIMEOUT;

    loop {
        let state = server.overview().await?.devices.remove(device);
        if state.as_ref().is_some_and(DeviceState::is_known) || Instant::now() >= deadline {
            return Ok(state);
        }

        // A PWM channel gets the whole time, because it fails until udev has set its permissions.
        if state.is_some_and(|state| !state.reason.is_empty() && !state.dims) {
            deadline = deadline.min(Instant::now() + RETRY_TIMEOUT);
        }
        Timer::after(POLL_INTERVAL).await;
    }
}
