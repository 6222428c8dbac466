//! `fail-safe`: drives outputs to their safe level (their `failsafe` level, or else off) while the
//! server is not running.
//!
//! A server that is killed or crashes may leave a pump or a heater on. This command loads that
//! server's settings to find its outputs, and drives each of them.

use std::collections::BTreeSet;

use clap::Args;
use log::LevelFilter;
use serde::Serialize;
use solder_base::logging;
use solder_cli::{Format, Output, Printer, Report, crash, sections};
use solder_cli_base::systemd::config_copy::{self, ConfigCopy};
use solder_cli_base::systemd::next_start;
use solder_cli_base::{CliError, CliResult, ErrorCode};
use solder_config::{Flags, ProgramSettings};
use solder_datadir::board::is_in_use;
use solder_device_logic::Level;
use solder_device_runtime::{
    DeviceSettings, HardwareError, HardwareKind, drive_named_to_safe_levels, drive_to_safe_levels,
};

use super::{crash_handler, guards, running_config, server_settings};
use crate::settings::HasDevices as _;

#[derive(Args)]
pub(crate) struct FailSafeArgs {
    /// Read this config file instead of the systemd service's config file.
    #[arg(long, value_name = "FILE")]
    config_file: Option<String>,
    /// The server's data directory, if the config file does not set it.
    #[arg(long, value_name = "DIR")]
    data_dir: Option<String>,
    /// Continue the server's crash handler.
    #[arg(long, hide = true, value_parser = clap::value_parser!(i32).range(1..32))]
    after_signal: Option<i32>,
    /// Switch nothing, and list the outputs that have a limit or are kept off by a command.
    #[arg(long, hide = true)]
    list_guards: bool,
    /// Drive all outputs that the service's files in conf.d define, and no others.
    #[arg(long, hide = true, exclusive = true)]
    drop_ins: bool,
}

/// Who runs the command, and what for.
enum Mode {
    /// A supervisor such as systemd, or a user, after the server has exited.
    AfterExit,
    /// The server's crash handler, which has replaced the server's process with this command.
    DuringCrash { signal: i32 },
    /// A script. Nothing is switched.
    ListGuards,
    /// A script that is about to take the files in `conf.d` out of use.
    DropIns,
}

impl FailSafeArgs {
    fn mode(&self) -> Mode {
        match self.after_signal {
            Some(signal) => Mode::DuringCrash { signal },
            None if self.list_guards => Mode::ListGuards,
            None if self.drop_ins => Mode::DropIns,
            None => Mode::AfterExit,
        }
    }

    fn flags(&self) -> Flags {
        Flags::from_pairs([
            ("config-file", self.config_file.clone()),
            ("data-dir", self.data_dir.clone()),
        ])
    }
}

/// An output that was driven to its safe level.
#[derive(Serialize)]
struct SafeOutput {
    /// The name in the config file, without the board.
    device: String,
    state: String,
    value: f64,
}

impl Report for SafeOutput {
    fn write_text(&self, output: &mut Output, _: Format) {
        output.line(format_args!("{} is {}", self.device, self.state));
    }
}

pub(crate) fn run(args: &FailSafeArgs, printer: Printer) -> CliResult {
    // A driver warns if its line may not keep the safe level after this process has ended.
    logging::init(logging::Options { level: LevelFilter::Warn, format: logging::Format::Console });

    match args.mode() {
        Mode::AfterExit => drive_after_exit(&args.flags(), printer),
        Mode::DuringCrash { signal } => {
            if let Err(error) = drive_during_crash(printer) {
                errln!("{}", error.line());
            }
            // The parent process must still see the crash.
            crash::die_of(signal)
        }
        Mode::ListGuards => guards::list(&args.flags()),
        Mode::DropIns => drive_drop_ins(printer),
    }
}

fn drive_after_exit(flags: &Flags, printer: Printer) -> CliResult {
    let settings = settings_after_exit(flags)?;
    if settings.devices().is_none() {
        return Ok(());
    }

    check_server_is_stopped(&settings)?;
    if !settings.data_dir.is_dir() {
        let data_dir = settings.data_dir.display();
        errln!(
            "Warning: {data_dir} does not exist, so running timers are not known. Pass the \
             server's --data-dir."
        );
    }

    drive_outputs(&settings, printer)
}

/// Prefers the configuration that the server last ran with, because the file may have been edited.
fn settings_after_exit(flags: &Flags) -> CliResult<ProgramSettings> {
    if let Some(sources) = running_config::load()
        && let Ok(settings) = sources.program_settings(sections())
    {
        return Ok(settings);
    }

    server_settings::of_selected_server(flags).inspect_err(|_| {
        errln!(
            "Warning: no output was switched, so some may still be on. Correct the config file, \
             and run this again."
        );
    })
}

/// The crash handler passes the server's settings on standard input.
fn drive_during_crash(printer: Printer) -> CliResult {
    let sources = crash_handler::resume()
        .map_err(|error| CliError::other(format!("cannot read the server's settings: {error}")))?;

    // A reload replaces root's copy before it updates the crash handler.
    let copy = config_copy::own_invocation().and_then(|_| ConfigCopy::current());
    let sources = match copy {
        Some(copy) if copy.is_complete => copy.sources,
        _ => sources,
    };
    drive_outputs(&sources.program_settings(sections())?, printer)
}

/// Drives even a plain lamp, because nothing can switch it once its file is out of use.
fn drive_drop_ins(printer: Printer) -> CliResult {
    let sources = match ConfigCopy::current() {
        Some(copy) => copy.sources,
        None => next_start::sources(sections())?,
    };
    let drop_ins = sources.drop_ins(sections())?;
    let names: BTreeSet<String> = drop_ins.into_iter().flat_map(|file| file.devices).collect();
    if names.is_empty() {
        return Ok(());
    }

    let settings = sources.program_settings(sections())?;
    let Some(devices) = settings.devices() else { return Ok(()) };
    check_server_is_stopped(&settings)?;

    let mut selected = names.iter().filter_map(|name| devices.devices.get(name));
    let has_program = selected.any(|device| matches!(device.kind, HardwareKind::Program(_)));
    if has_program && devices.command_socket.is_none() {
        return Err(CliError::other(
            "the service has no command socket, so the outputs' programs would run as root",
        ));
    }

    report(devices, drive_named_to_safe_levels(devices, &settings.data_dir, &names), printer)
}

fn check_server_is_stopped(settings: &ProgramSettings) -> CliResult {
    if is_in_use(&settings.data_dir) {
        return Err(CliError::other(format!(
            "a server is running in {}. Use `solder gpio set`, or stop the server",
            settings.data_dir.display()
        ))
        .with_code(ErrorCode::Rejected));
    }
    Ok(())
}

fn drive_outputs(settings: &ProgramSettings, printer: Printer) -> CliResult {
    let Some(devices) = settings.devices() else { return Ok(()) };
    report(devices, drive_to_safe_levels(devices, &settings.data_dir), printer)
}

/// Prints each output's new level, and returns all failures together.
fn report(
    devices: &DeviceSettings,
    results: Vec<(String, Result<Level, HardwareError>)>,
    printer: Printer,
) -> CliResult {
    let mut failed = Vec::new();
    for (name, result) in results {
        match result {
            Ok(level) => printer.print(&SafeOutput {
                device: name,
                state: level.to_string(),
                value: level.fraction(),
            })?,
            Err(error) if !devices.devices.contains_key(&name) => {
                failed.push(format!(
                    "{name} may still be on: it is not in the config file, and cannot be driven as \
                     a line ({error})"
                ));
            }
            Err(error) => failed.push(format!("cannot drive {name} to its safe level: {error}")),
        }
    }

    if failed.is_empty() { Ok(()) } else { Err(CliError::other(failed.join("\n"))) }
}
