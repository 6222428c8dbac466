//! `solder gpio`: reads and switches the devices and GPIO lines of any board.
//!
//! This folder also has the other commands that need the `gpio` feature: `fail-safe` and
//! `run-device`.
//!
//! A *device* is a named input, output or sensor, such as `kitchen/lamp`. A *free line* is a GPIO
//! line that is not configured as a device. A *wire* lets an input switch an output. A board is
//! *away* while it is offline. The `Overview` is the server's report on all devices and boards.
//!
//! Most subcommands have a module of their own. They switch outputs through `requests`, and edit
//! rules and limits through `output_key`.

mod automations;
mod combine;
mod compat;
mod conditions;
mod define;
pub(crate) mod fail_safe;
mod get;
mod limit;
mod list;
mod output_key;
mod requests;
mod response;
mod rule;
pub(crate) mod run_device;
mod schedule;
mod set;
mod why;
mod wire;

use std::time::Duration;

use clap::Subcommand;
use solder_control::device::{DeviceKind, DeviceName, DeviceState, Level, Overview, WiringError};
use solder_edge::devices::{parse_device_name, resolve_device};

use self::automations::{ListArgs, RulesCommand, WiresCommand};
use self::response::{CancelReport, PressReport};
use crate::{CliError, CliResult, ErrorCode, Session, values};

#[derive(Subcommand)]
pub(crate) enum GpioCommand {
    /// List the devices and GPIO lines of all boards
    ///
    /// Shows each device's name, state, direction and line, the program that uses the line, and the
    /// time and cause of the last change. The free lines, which no device uses, follow the devices.
    /// On a terminal, the command only counts the free lines unless you pass --all. In a pipe, or
    /// if there are no devices, it lists everything.
    List {
        /// List only this board's devices and lines.
        board: Option<String>,
        /// List the free lines instead of only counting them.
        #[arg(long, short)]
        all: bool,
    },
    /// Add a device to this board
    ///
    /// Writes /etc/solder/conf.d/NAME.toml, reloads the service, and prints the device's state.
    /// Other devices keep running. Each device setting of the config file is a flag. Run this
    /// command with sudo, on the board that has the device.
    Add(define::add::AddArgs),
    /// Remove a device from this board
    ///
    /// Deletes the device's file in /etc/solder/conf.d, and reloads the service. An output first
    /// goes to its safe level. Run this command with sudo, on the board that has the device.
    Remove {
        /// The device's name, for example lamp.
        name: String,
    },
    /// Print a device's state
    ///
    /// The command fails if the current state is unknown.
    Get {
        /// The device, as BOARD/NAME, for example kitchen/lamp.
        device: String,
    },
    /// Switch one or more outputs on any board
    ///
    /// If the command overrides the output's rules, it prints when the override ends. It fails if a
    /// limit keeps the output off.
    #[command(override_usage = "solder gpio set [OPTIONS] <DEVICE>... <VALUE>")]
    Set(set::SetArgs),
    /// Explain why an output has its level
    ///
    /// Shows what the safety settings, the limit, an override, the rules and the last command each
    /// want, which of them decides, and until when.
    Why {
        /// The output, as BOARD/NAME.
        output: String,
    },
    /// Trigger a momentary output once
    ///
    /// The output's settings in the config file determine the length of the pulse.
    Pulse {
        /// The output, as BOARD/NAME, for example garage/door.
        device: String,
    },
    /// Cancel a command that is waiting for an offline board.
    Cancel {
        /// The device, as BOARD/NAME.
        device: String,
    },
    /// Let an input, a sensor or another output switch an output on any board.
    Wire(wire::WireArgs),
    /// Switch an output on during a daily time window
    ///
    /// Run the command again to add more windows.
    Schedule(schedule::ScheduleArgs),
    /// Keep an output off unless conditions are true
    ///
    /// A limit beats all rules and commands. A condition that is unknown counts as false. A new
    /// condition replaces a stored condition of the same kind on the same device, and a new time
    /// window replaces the stored windows. Without flags, lists limits.
    #[command(alias = "limits")]
    Limit(limit::LimitArgs),
    /// Choose how an output combines its rules
    ///
    /// Without a mode, prints the current mode.
    Combine(combine::CombineArgs),
    /// List, add or remove wires, thresholds and schedules
    ///
    /// Without a command, lists all automations with their next change, and all limits and combine
    /// modes.
    Automations {
        #[command(subcommand)]
        command: Option<RulesCommand>,
        #[command(flatten)]
        list: ListArgs,
    },
    /// List, add or remove wires and thresholds
    ///
    /// Without a command, lists them.
    Wires {
        #[command(subcommand)]
        command: Option<WiresCommand>,
        #[command(flatten)]
        list: ListArgs,
    },
    /// Press a simulated button.
    Press {
        /// The input, as BOARD/NAME.
        device: String,
        /// Hold the button down for this time.
        #[arg(long = "for", value_name = "DURATION", default_value = "200ms", value_parser = values::duration)]
        held: Duration,
    },
}

pub(crate) async fn run(command: GpioCommand, session: &Session) -> CliResult {
    match command {
        GpioCommand::List { board, all } => {
            list::print(&requests::overview(session).await?, board.as_deref(), all, session)
        }
        GpioCommand::Get { device } => get::run(&device, session).await,
        GpioCommand::Add(args) => define::add::run(&args, session).await,
        GpioCommand::Remove { name } => define::remove::run(&name, session).await,
        GpioCommand::Set(args) => set::run(args, session).await,
        GpioCommand::Why { output } => why::run(&output, session).await,
        GpioCommand::Pulse { device } => set::pulse(&device, session).await,
        GpioCommand::Press { device, held } => {
            let device = requests::press(session, &device, held).await?;
            session.printer().print(&PressReport { device, duration_ms: held.as_millis() })
        }
        GpioCommand::Cancel { device } => {
            let device = requests::cancel(session, &device).await?;
            session.printer().print(&CancelReport::new(device))
        }
        GpioCommand::Wire(args) => wire::run(args, session).await,
        GpioCommand::Schedule(args) => schedule::run(args, session).await,
        GpioCommand::Limit(args) => limit::run(args, session).await,
        GpioCommand::Combine(args) => combine::run(args, session).await,
        GpioCommand::Wires { command, list } => {
            automations::run_wires(command.unwrap_or(WiresCommand::List(list)), session).await
        }
        GpioCommand::Automations { command, list } => {
            automations::run(command.unwrap_or(RulesCommand::List(list)), session).await
        }
    }
}

/// Servers before version 0.3 report no protocol. They also omit limits and overrides.
fn is_current_server(overview: &Overview) -> bool {
    overview.protocol != 0
}

fn require_current_server(overview: &Overview, feature: &str) -> CliResult {
    if is_current_server(overview) {
        return Ok(());
    }
    Err(CliError::other(format!(
        "the server runs an older version of Solder, which has no {feature}. Upgrade that server, \
         or use another board"
    ))
    .with_code(ErrorCode::Unsupported))
}

/// Resolves a device name. A malformed name is a usage error. An unknown name is an ordinary error,
/// because its board may not have joined yet.
fn lookup(name: &str, overview: &Overview) -> CliResult<DeviceName> {
    parse_device_name(name).map_err(CliError::usage)?;
    resolve_device(name, overview)
        .map_err(|error| CliError::other(error).with_code(ErrorCode::NotFound))
}

/// Resolves a device name in a stored rule or limit. Unlike `lookup`, accepts a removed device.
fn lookup_stored(name: &str, overview: &Overview) -> CliResult<DeviceName> {
    // `lookup` ignores case, so it could mistake a removed output for an existing one.
    match lookup(name, overview) {
        Ok(device) if !is_orphan(name, overview) => Ok(device),
        _ => parse_device_name(name).map_err(CliError::usage),
    }
}

/// Whether `name` is a removed output that still has rules or a limit.
fn is_orphan(name: &str, overview: &Overview) -> bool {
    overview.orphans.iter().any(|orphan| orphan.output == name)
}

/// The error for a rule, limit or mode that does not suit its devices.
fn rejected(error: WiringError) -> CliError {
    CliError::other(error).with_code(ErrorCode::Rejected)
}

fn output_state<'a>(device: &DeviceName, overview: &'a Overview) -> CliResult<&'a DeviceState> {
    match overview.devices.get(&device.to_string()) {
        Some(state) if state.kind == DeviceKind::Output => Ok(state),
        _ => {
            Err(CliError::other(format!("{device} is not an output"))
                .with_code(ErrorCode::Rejected))
        }
    }
}

/// A state as a number: a sensor's reading, or a level from 0 (off) to 1 (on).
fn numeric_value(state: &str) -> Option<f64> {
    Level::parse(state).map(Level::fraction).or_else(|| state.parse().ok())
}

fn with_unit(state: &DeviceState) -> String {
    if state.unit.is_empty() || !state.is_known() {
        state.state.clone()
    } else {
        format!("{} {}", state.state, state.unit)
    }
}
