//! `solder gpio`: reads and switches the devices and GPIO lines of any board.
//!
//! This folder also has the other commands that need the `gpio` feature: `fail-safe` and
//! `run-device`.
//!
//! A *device* is a named input, output or sensor, such as `kitchen/lamp`. A *free line* is a GPIO
//! line that is not configured as a device. A *wire* lets an input switch an output. A board is
//! *away* while it is offline.

mod automation_key;
mod automations;
mod compat;
pub(crate) mod fail_safe;
mod list;
mod requests;
pub(crate) mod run_device;

use std::time::Duration;

use clap::Subcommand;
use solder_control::device::{DeviceName, DeviceState, Health, Overview};
use solder_edge::devices::{check_hardware, parse_device_name, resolve_device};
use solder_server::config::{self, ConfigError, Flags, HostInfo};

use self::automations::{ListArgs, NewRule, RulesCommand, WiresCommand, remove, schedule, wire};
use self::requests::UserCommand;
use crate::{CliError, CliResult, Format, Session, print_line, values};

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
    /// Print a device's state
    ///
    /// The command fails if the current state is unknown.
    Get {
        /// The device, as BOARD/NAME, for example kitchen/lamp.
        device: String,
    },
    /// Switch an output on any board.
    Set {
        /// The device or line, as BOARD/NAME, for example kitchen/lamp, kitchen/GPIO17 or
        /// kitchen/pin11.
        device: String,
        /// on, off, toggle, or a percentage such as 40%. 'input' or 'input pull-up' turns an unused
        /// line into an input.
        value: String,
        /// If the board is offline, apply the command when the board is back online.
        #[arg(long)]
        when_back: bool,
        /// Keep the level for this time, for example 10min. The output then switches off, or its
        /// automation takes over.
        #[arg(long = "for", value_name = "DURATION", value_parser = values::nonzero_duration)]
        duration: Option<Duration>,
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
    /// Let an input or a sensor switch an output on any board.
    Wire(automations::WireArgs),
    /// Switch an output on during a daily time window
    ///
    /// Run the command again to add more windows.
    Schedule(automations::ScheduleArgs),
    /// List, add or remove wires, thresholds and schedules
    ///
    /// Without a command, lists all automations with their next change.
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
    let is_list = matches!(
        command,
        GpioCommand::List { .. }
            | GpioCommand::Wires { command: None | Some(WiresCommand::List(_)), .. }
            | GpioCommand::Automations { command: None | Some(RulesCommand::List(_)), .. }
    );
    match session.style.format {
        Format::Simple => {}
        Format::Json | Format::Table if is_list => {}
        Format::Json if matches!(command, GpioCommand::Get { .. }) => {}
        format => return Err(format.unsupported()),
    }

    let overview = async || requests::overview(session).await;
    match command {
        GpioCommand::List { board, all } => {
            list::print(&overview().await?, board.as_deref(), all, session)
        }
        GpioCommand::Wires { command, list } => match command.unwrap_or(WiresCommand::List(list)) {
            WiresCommand::List(args) => {
                automations::print(&overview().await?, &args, false, session)
            }
            WiresCommand::Add(args) => wire(*args, &overview().await?, session).await,
            WiresCommand::Remove(args) => remove(args, &overview().await?, session).await,
        },
        GpioCommand::Automations { command, list } => {
            match command.unwrap_or(RulesCommand::List(list)) {
                RulesCommand::List(args) => {
                    automations::print(&overview().await?, &args, true, session)
                }
                RulesCommand::Add(NewRule::Wire(args)) => {
                    wire(*args, &overview().await?, session).await
                }
                RulesCommand::Add(NewRule::Schedule(args)) => {
                    schedule(args, &overview().await?, session).await
                }
                RulesCommand::Remove(args) => remove(args, &overview().await?, session).await,
            }
        }
        GpioCommand::Get { device } => get(&device, &overview().await?, session),
        GpioCommand::Set { device, value, when_back, duration } => {
            let command = UserCommand::parse(&value, duration)?;
            print_line(requests::send_command(session, &device, &command, when_back).await?)
        }
        GpioCommand::Pulse { device } => print_line(
            requests::send_command(session, &device, &UserCommand::pulse(), false).await?,
        ),
        GpioCommand::Press { device, held } => {
            let device = requests::press(session, &device, held).await?;
            print_line(format!("{device} was pressed"))
        }
        GpioCommand::Cancel { device } => {
            let device = requests::cancel(session, &device).await?;
            print_line(format!("{device} no longer has a pending command"))
        }
        GpioCommand::Wire(args) => wire(args, &overview().await?, session).await,
        GpioCommand::Schedule(args) => schedule(args, &overview().await?, session).await,
    }
}

/// Prints notes, such as references to missing devices, to standard error. They are easy to
/// overlook in a list.
fn print_notes<'a>(notes: impl IntoIterator<Item = &'a str>) {
    for note in notes {
        errln!("Note: {note}");
    }
}

/// Resolves a device name. A malformed name is a usage error. An unknown name is an ordinary error,
/// because its board may not have joined yet.
fn lookup(name: &str, overview: &Overview) -> CliResult<DeviceName> {
    parse_device_name(name).map_err(CliError::usage)?;
    resolve_device(name, overview).map_err(CliError::other)
}

fn get(name: &str, overview: &Overview, session: &Session) -> CliResult {
    print_notes(overview.notes.iter().map(String::as_str));

    let device = lookup(name, overview)?;
    let Some(state) = overview.devices.get(&device.to_string()) else {
        return Err(CliError::other(format!("{device} is a free line, not a device")));
    };

    if session.style.format == Format::Json {
        return print_line(serde_json::to_string(state).expect("texts and numbers"));
    }
    match state.health {
        Health::Healthy => print_line(with_unit(state)),
        Health::Away if state.is_known() => Err(CliError::other(format!(
            "{device} was last seen as {}: {}",
            with_unit(state),
            state.reason
        ))),
        Health::Failed | Health::Away => {
            Err(CliError::other(format!("{device} has no state: {}", state.reason)))
        }
    }
}

fn with_unit(state: &DeviceState) -> String {
    if state.unit.is_empty() || !state.is_known() {
        state.state.clone()
    } else {
        format!("{} {}", state.state, state.unit)
    }
}

/// Lists the hardware that the configured devices need but this machine lacks, as comments to print
/// after the settings. Missing hardware is only a warning: the server starts anyway, and the config
/// may be meant for another machine.
pub(crate) fn hardware_warnings(flags: &Flags, host: &HostInfo) -> Result<String, ConfigError> {
    let settings = config::resolve(flags, host)?;

    let mut warnings = String::new();
    for problem in settings.devices.iter().flat_map(check_hardware) {
        warnings += &format!("# warning: {}\n", problem.to_string().replace('\n', " "));
    }
    Ok(if warnings.is_empty() { warnings } else { format!("\n# This machine\n{warnings}") })
}
