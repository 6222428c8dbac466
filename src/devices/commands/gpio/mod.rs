//! `solder gpio`: reads and switches the devices and GPIO lines of any board.
//!
//! A *device* is a named input, output or sensor, such as `kitchen/lamp`. [`solder_device_logic`]
//! defines free lines and wires. The `Overview` is the server's report on all devices and boards.
//!
//! Most subcommands have a module of their own. They switch outputs through `requests`, and edit
//! rules and limits through `output_key`.

mod automations;
mod conditions;
mod corrections;
mod define;
mod get;
mod history;
mod legacy;
mod limit;
mod list;
mod output_key;
mod own_board;
mod requests;
mod response;
mod rule;
mod rule_edit;
mod set;
mod short_names;
mod since;
mod why;
mod windows;
mod wire;

use std::time::Duration;

use clap::Subcommand;
use solder_cli::{Session, values};
use solder_cli_base::{CliError, CliResult, ErrorCode};
use solder_device_logic::{DeviceKind, DeviceName, DeviceState, Level, Overview, WiringError};
use solder_device_runtime::{parse_device_name, resolve_device};

use self::automations::{ListArgs, RulesCommand};
use self::response::{CancelReport, PressReport};
use crate::definitions::meaning;

#[derive(Subcommand)]
pub(crate) enum GpioCommand {
    /// List the devices and GPIO lines of all boards
    ///
    /// Shows each device's name, state, direction and line, the program that uses the line, and the
    /// time and cause of the last change. The free lines, which no device uses, follow the devices.
    /// On a terminal, the command only counts the free lines unless you pass --all. In a pipe, or
    /// if there are no devices, it lists everything.
    ///
    /// For other boards, the list has the sensors that were present when Solder last started or
    /// reloaded there. It omits a waiting command for a line that is not a device yet.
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
    ///
    /// The reload also applies any other edits of the config files. If the server rejects the
    /// reload, the command undoes its change. If the service is stopped, the command only writes
    /// the file.
    Add(define::add::AddArgs),
    /// Change some settings of a device of this board
    ///
    /// Changes only the settings that you give, in the config file that defines the device. Its
    /// other settings and the file's comments stay. The command then reloads the service, as 'add'
    /// does. Run it with sudo, on the board that has the device.
    ///
    /// An output first goes to its safe level, and its commands and timers end. On a terminal, the
    /// command asks if that would switch the output on. A line changes its direction only with
    /// --input or --output.
    Edit(define::edit::EditArgs),
    /// Remove a device from this board
    ///
    /// Deletes the device's file in /etc/solder/conf.d, and reloads the service. An output first
    /// goes to its safe level. Run this command with sudo, on the board that has the device.
    ///
    /// If the service is running, the command pauses the rules and wires that switch the device, so
    /// that they cannot switch the next device with its name. Its limit stays, and so do the rules
    /// that read it.
    Remove {
        /// The device's name, for example lamp.
        name: String,
    },
    /// Rename a device of this board
    ///
    /// Changes the name in the config file, reloads the service, and waits until the device's keys
    /// have moved. The device keeps its label, history, rules, limit, count and set point, and
    /// conditions on all boards follow it. Run this command with sudo, on the board that has the
    /// device.
    ///
    /// An output first goes to its safe level, and its commands and timers end. 'off --for' and
    /// 'off --keep' stay. Access tokens, programs and MQTT clients are not updated, and Home
    /// Assistant gets a new entity.
    ///
    /// If the service is stopped or has no quorum, the keys move later. In JSON output, `pending`
    /// is then true.
    Rename(define::rename::RenameArgs),
    /// Print a device's state
    ///
    /// The command fails if the current state is unknown. With -w json, `value` is then null, and
    /// the command fails only if the device's board is offline.
    Get {
        /// The device, as BOARD/NAME, for example kitchen/lamp.
        device: String,
    },
    /// Print a device's recent changes or measurements
    ///
    /// A sensor has a value with its minimum and maximum for every 15 minutes of the last week. Any
    /// other device, including a set point, has its changes and the rule, limit or command behind
    /// each. "held off" means that the output stayed off although a rule wanted it on, or could not
    /// tell. Times are in this machine's time zone, or in UTC with `-w json`. The device's board
    /// must be online.
    ///
    /// With --since, the command adds up the time that an output was on. The time between its last
    /// recorded change to on and a power cut counts as unknown, and so do changes that were dropped.
    History {
        /// The device, as BOARD/NAME.
        device: String,
        /// Show only the time since then, such as 24h, 7d, today, 06:00 or 2027-01-31.
        #[arg(long, value_name = "TIME", allow_hyphen_values = true)]
        since: Option<String>,
    },
    /// Switch one or more outputs on any board
    ///
    /// If the command overrides the output's rules, it prints when the override ends. It fails if a
    /// limit keeps the output off. A plain command for the level that the rules already want is not
    /// an override.
    ///
    /// If a board does not respond within 5 seconds, the command is withdrawn. A long election
    /// timeout raises that to at most 10 seconds. The outcome is unknown if the board is lost
    /// during the command, or after 60 seconds of waiting for a program or an interlock. A command
    /// that was stored while the board was offline or cut off does not end
    /// 'off --for' or 'off --keep' early.
    ///
    /// The output's own board runs the timer of --for, so the timer needs no network. A later
    /// command, or a press on a toggle wire, replaces the timer. The setting longest-on still
    /// applies.
    ///
    /// If you list several outputs, nothing is switched if a name is wrong, or if two outputs of one
    /// interlock could come on. If one output fails, the others are still switched, and the exit
    /// status is 1.
    ///
    /// In JSON output, `pending` means that the command waits for an offline board, so there is no
    /// `state`. `until` is the event that ends an override. `until_time` is its latest time, or
    /// null until the board has checked its clock. `then` is what follows 'off --for'.
    #[command(override_usage = "solder gpio set [OPTIONS] <DEVICE>... <VALUE>")]
    Set(set::SetArgs),
    /// Explain why an output has its level
    ///
    /// Shows what the safety settings, the limit, an override, the rules and the last command each
    /// want, which of them decides, and until when. On the output's own board, the command also
    /// works without a quorum.
    Why {
        /// The output, as BOARD/NAME.
        output: String,
    },
    /// Trigger a momentary output once
    ///
    /// The output's settings in the config file determine the length of the pulse. The command
    /// returns when the pulse has ended. If the pulse is longer than five seconds, the command
    /// returns when the pulse starts.
    ///
    /// A pulse happens at most once per command, and never at startup. The command does not wait
    /// for an offline board, and fails if another pulse is still running.
    Pulse {
        /// The output, as BOARD/NAME, for example garage/door.
        device: String,
    },
    /// Cancel a command that is waiting for an offline board.
    Cancel {
        /// The device, as BOARD/NAME.
        device: String,
    },
    /// Switch an output on while conditions are true
    ///
    /// A rule has a name, and wants its output on while all of its conditions are true. The output
    /// is on while any rule wants that, at the highest of their levels. A limit keeps it off, and a
    /// command overrides its rules. Without flags, lists rules.
    ///
    /// A condition is a state such as 'hall/window off', a time window such as 'sunset to 23:00 on
    /// mon-fri', or a comparison such as 'office/temp below 20 until 21'. Each number can also be a
    /// device with an optional offset, such as 'pool/temp + 5'. After a state or a comparison, 'for
    /// 5m' delays its start, and 'within 2m' delays its end. You can also write 'door is open and
    /// temp < 20°C'. A rule that is ambiguous or can never be true is rejected.
    ///
    /// Repeat a name, in any letter case, to edit that rule. --while replaces all of its
    /// conditions. The rule keeps what you do not repeat, and a paused rule stays paused. To keep
    /// the output on or off for a minimum time, set min-on or min-off in its config.
    #[command(alias = "rules")]
    Rule(rule::RuleArgs),
    /// Keep an output off unless conditions are true
    ///
    /// A limit beats all rules and commands. A condition that is unknown counts as false. A new
    /// condition replaces a stored condition of the same kind on the same device, and a new time
    /// window replaces the stored windows. Without flags, lists limits.
    ///
    /// A limit takes the same conditions as 'solder gpio rule'. If a condition reads a virtual
    /// device, whoever can write that device can affect the limit.
    ///
    /// When you add 'below 28 until 30', and after a restart, the limit keeps the output off until
    /// the value is less than 28. Any new condition keeps the output off for a moment, until the
    /// board has read its device. An output whose program has failed satisfies no condition.
    #[command(alias = "limits")]
    Limit(limit::LimitArgs),
    /// Let a button or another device switch an output on any board
    ///
    /// By default, the wire is a follow wire: the output has the level of the input. With several
    /// follow wires or rules, the output is on while any of them wants that. With --toggle or
    /// --set, each press of the button sends a command instead. For a sensor, a time or a delay,
    /// use 'solder gpio rule'.
    ///
    /// Repeating the command replaces the wire, and resumes it if it was paused. It keeps the
    /// wire's conditions, and warns about each safety option that you have not repeated.
    ///
    /// A long press lasts 0.8 seconds. In a double press, the second press starts within 0.4
    /// seconds of the first one's end. A short press is neither, so its wire acts 0.4 seconds after
    /// the release. Use short-press if the button also has a long-press or double-press wire.
    ///
    /// The output of a follow wire goes off when the input is unknown, when you pause or remove the
    /// wire, and when Solder stops. With --if-unknown hold, only a pause or a removal does that.
    ///
    /// The command rejects a cycle of wires, and a cycle of conditions in which an output undoes
    /// its own change. Outputs may exclude each other: give each of them --while 'OTHER off'.
    Wire(wire::WireArgs),
    /// List all rules, limits and wires
    ///
    /// Without a command, lists everything that controls the outputs, with its status and its next
    /// change. Times are in the time zone of the output's board.
    Automations {
        #[command(subcommand)]
        command: Option<RulesCommand>,
        #[command(flatten)]
        list: ListArgs,
    },
    /// Press a simulated button
    ///
    /// A press gives the line the opposite of its idle voltage. So a line with a pull-up goes low,
    /// and its input goes off unless it is active-low. For a free line, first run
    /// `solder gpio set BOARD/GPIO5 input`.
    Press {
        /// The input, as BOARD/NAME.
        device: String,
        /// Hold the button down for this time.
        #[arg(long = "for", value_name = "DURATION", default_value = "200ms", value_parser = values::duration)]
        held: Duration,
    },
}

pub(crate) async fn run(mut command: GpioCommand, session: &Session) -> CliResult {
    short_names::expand(&mut command, session).await?;

    let reloads = matches!(
        command,
        GpioCommand::Add(_)
            | GpioCommand::Edit(_)
            | GpioCommand::Remove { .. }
            | GpioCommand::Rename(_)
    );
    if reloads {
        meaning::confirm_pending_edits(session).await?;
    }

    match command {
        GpioCommand::List { board, all } => {
            list::print(&own_board::read_all_or_own(session).await?, board.as_deref(), all, session)
        }
        GpioCommand::Get { device } => get::run(&device, session).await,
        GpioCommand::History { device, since } => {
            history::run(&device, since.as_deref(), session).await
        }
        GpioCommand::Add(args) => define::add::run(&args, session).await,
        GpioCommand::Edit(args) => define::edit::run(&args, session).await,
        GpioCommand::Remove { name } => define::remove::run(&name, session).await,
        GpioCommand::Rename(args) => define::rename::run(&args, session).await,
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
        GpioCommand::Rule(args) => rule::run(args, session).await,
        GpioCommand::Wire(args) => wire::run(args, session).await,
        GpioCommand::Limit(args) => limit::run(args, session).await,
        GpioCommand::Automations { command, list } => {
            automations::run(command.unwrap_or(RulesCommand::List(list)), session).await
        }
    }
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
    if is_orphan(name, overview) {
        return parse_device_name(name).map_err(CliError::usage);
    }
    if let Ok(device) = lookup(name, overview) {
        return Ok(device);
    }

    let mut removed_outputs = overview.orphans.iter().map(|orphan| orphan.output.as_str());
    let stored_name = removed_outputs.find(|output| output.to_lowercase() == name.to_lowercase());
    parse_device_name(stored_name.unwrap_or(name)).map_err(CliError::usage)
}

/// Whether `name` is a removed output that still has rules or a limit.
fn is_orphan(name: &str, overview: &Overview) -> bool {
    overview.orphans.iter().any(|orphan| orphan.output == name)
}

/// The error for a rule or limit that does not suit its devices.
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
    state.with_unit(&state.state)
}

/// Like [`with_unit`], for a table that people read.
fn rounded_with_unit(state: &DeviceState) -> String {
    state.with_unit(&state.rounded(&state.state))
}
