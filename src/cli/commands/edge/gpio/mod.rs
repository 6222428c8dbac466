//! `solder gpio`: reads and switches the devices and GPIO lines of any board.
//!
//! This folder also has the other commands that need the `gpio` feature: `fail-safe` and `run-device`.

mod automations;
mod compat;
pub(crate) mod fail_safe;
mod list;
pub(crate) mod run_device;
mod server;

use std::time::Duration;

use clap::Subcommand;
use solder_base::input;
use solder_control::device::{Action, Health, Overview, State};
use solder_edge::devices::{check_hardware, find};
use solder_server::config::{self, Flags, Surroundings};

use self::server::Devices;
use crate::{Failure, Format, Session, say, values};

#[derive(Subcommand)]
pub(crate) enum Command {
    /// List the devices and lines of every board: name, state, direction, line, user, and since when and by what it has its state.
    List {
        /// Only those of this board.
        board: Option<String>,
    },
    /// Print the state of a device. Fails if that is not known now.
    Get {
        /// BOARD/NAME, for example kitchen/lamp.
        device: String,
    },
    /// Switch an output of any board: on, off, toggle, or a percentage; 'input' or 'input pull-up' makes an input of a free line.
    Set {
        /// BOARD/NAME, for example kitchen/lamp, kitchen/GPIO17 or kitchen/pin11.
        device: String,
        value: String,
        /// If the board is away, let it carry out the command when it is back.
        #[arg(long)]
        when_back: bool,
        /// Keep the level for this time, for example 10min. Then the output goes off, or its automation takes over.
        #[arg(long = "for", value_name = "DURATION", value_parser = values::nonzero_duration)]
        duration: Option<Duration>,
    },
    /// Trigger a momentary output once. Its config sets the length of the pulse.
    Pulse {
        /// BOARD/NAME, for example garage/door.
        device: String,
    },
    /// Withdraw a command that waits for a board that is away.
    Cancel {
        /// BOARD/NAME.
        device: String,
    },
    /// Let an input or a sensor switch an output on any board.
    Wire(automations::WireArguments),
    /// Switch an output on during a daily window. Run it again to add more windows.
    Schedule(automations::ScheduleArguments),
    /// List all wires, thresholds and schedules, with their next change.
    Automations {
        /// Only those for outputs of this board.
        board: Option<String>,
    },
    /// List what inputs switch.
    Wires {
        /// Only those to outputs of this board.
        board: Option<String>,
    },
    /// Press a simulated button.
    Press {
        /// BOARD/NAME of an input.
        device: String,
        /// How long it is held.
        #[arg(long = "for", value_name = "DURATION", default_value = "200ms", value_parser = values::duration)]
        held: Duration,
    },
}

pub(crate) async fn run(command: Command, session: &Session) -> Result<(), Failure> {
    let is_list = matches!(
        command,
        Command::List { .. } | Command::Get { .. } | Command::Wires { .. } | Command::Automations { .. }
    );
    match session.style.format {
        Format::Simple => {}
        Format::Json if is_list => {}
        format => return Err(format.unsupported()),
    }
    let devices = Devices { session };
    match command {
        Command::List { board } => list::print(&devices.overview().await?, board.as_deref(), session),
        Command::Wires { ref board } | Command::Automations { ref board } => {
            let is_all = matches!(command, Command::Automations { .. });
            automations::print(&devices.overview().await?, board.as_deref(), is_all, session)
        }
        Command::Get { device } => get(&device, &devices.overview().await?, session),
        Command::Set { device, value, when_back, duration } => {
            let mut text = input::bare(&value).to_ascii_lowercase();
            if let Some(duration) = duration {
                text = format!("{text} for {}", input::write_duration(duration));
                Action::parse(&text)
                    .map_err(|_| Failure::bad_arguments("--for needs on, off or a level such as 40%"))?;
            }
            say(devices.order(&device, &text, when_back).await?)
        }
        Command::Pulse { device } => say(devices.order(&device, "pulse", false).await?),
        Command::Press { device, held } => {
            say(format!("{} was pressed", devices.press(&device, held).await?))
        }
        Command::Cancel { device } => {
            say(format!("no command waits for {} any more", devices.cancel(&device).await?))
        }
        Command::Wire(arguments) => automations::wire(arguments, &devices.overview().await?, session).await,
        Command::Schedule(arguments) => {
            automations::schedule(arguments, &devices.overview().await?, session).await
        }
    }
}

/// Prints notes, such as references to missing devices, to standard error. They are easy to overlook in a list.
fn tell<'a>(notes: impl IntoIterator<Item = &'a str>) {
    notes.into_iter().for_each(|note| errln!("Note: {note}"));
}

/// Converts a failed device lookup. A malformed name is a usage error. An unknown name is an ordinary error, because
/// its board may not have joined yet.
fn unknown(error: String) -> Failure {
    if error.contains("write BOARD/NAME") { Failure::bad_arguments(error) } else { Failure::error(error) }
}

fn get(given: &str, overview: &Overview, session: &Session) -> Result<(), Failure> {
    tell(overview.notes.iter().map(String::as_str));
    let device = find(given, overview).map_err(unknown)?;
    let Some(state) = overview.devices.get(&device.to_string()) else {
        return Err(Failure::error(format!("{device} is a free line")));
    };
    if session.style.format == Format::Json {
        return say(serde_json::to_string(state).expect("texts and numbers"));
    }
    match state.health {
        Health::Healthy => say(with_unit(state)),
        Health::Away if state.is_known() => {
            Err(Failure::error(format!("{device} was {} last: {}", with_unit(state), state.reason)))
        }
        Health::Failed | Health::Away => {
            Err(Failure::error(format!("{device} has no state: {}", state.reason)))
        }
    }
}

fn with_unit(state: &State) -> String {
    if state.unit.is_empty() || !state.is_known() {
        state.state.clone()
    } else {
        format!("{} {}", state.state, state.unit)
    }
}

/// Lists the hardware that the configured devices need but this machine lacks, as comments to print after the settings.
/// Missing hardware is only a warning: the server starts anyway, and the config may be meant for another machine.
pub(crate) fn hardware_warnings(flags: &Flags, surroundings: &Surroundings) -> Result<String, String> {
    let settings = config::resolve(flags, surroundings)?;
    let faults = settings.devices.iter().flat_map(check_hardware);
    let faults: String = faults.map(|fault| format!("# warning: {}\n", fault.replace('\n', " "))).collect();
    Ok(if faults.is_empty() { faults } else { format!("\n# This machine\n{faults}") })
}
