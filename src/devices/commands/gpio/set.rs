//! `gpio set` and `gpio pulse`: send one command to one or more outputs or virtual numbers.

use std::collections::BTreeMap;
use std::time::Duration;

use clap::Args;
use solder_cli::{Session, values};
use solder_cli_base::{CliError, CliResult, ErrorCode};
use solder_device_logic::{Action, Command, DeviceName, Level, Number, Overview};

use super::requests::{self, UserCommand};
use super::response::CommandReport;
use super::{lookup, own_board};

#[derive(Args)]
pub(crate) struct SetArgs {
    /// The device or line, as BOARD/NAME, for example kitchen/lamp, kitchen/GPIO17 or
    /// kitchen/pin11.
    device: String,
    /// on, off, toggle, a percentage such as 40%, or auto to let the output's rules decide again.
    /// A virtual number takes a number such as 21.5. 'input' or 'input pull-up' turns an unused
    /// line into an input. To set several devices, list them all before the value.
    // With a list of devices and a single value, clap would reject flags between the two.
    #[arg(value_name = "VALUE", required = true)]
    more_devices_and_value: Vec<String>,
    /// If the board is offline, apply the command when the board is back online.
    #[arg(long)]
    when_back: bool,
    /// Keep the level for this time, for example 10min. The output's rules then decide. Without
    /// rules, 'on' ends in off, and 'off' returns to the level that it interrupted.
    #[arg(long = "for", value_name = "DURATION", value_parser = values::nonzero_duration)]
    duration: Option<Duration>,
    /// Keep the level until the next command, whatever the output's rules want.
    #[arg(long, conflicts_with = "duration")]
    keep: bool,
}

impl SetArgs {
    pub(super) fn switches_off(&self) -> bool {
        let action = self.more_devices_and_value.last().map(|value| Action::parse(value));
        matches!(
            action,
            Some(Ok(Action::Level(Level::OFF)
                | Action::Keep(Level::OFF)
                | Action::Timed(Level::OFF, _)))
        )
    }

    pub(super) fn devices_mut(&mut self) -> Vec<&mut String> {
        let mut names = vec![&mut self.device];
        names.extend(&mut self.more_devices_and_value);
        names.pop(); // The value.
        names
    }
}

pub(super) async fn run(args: SetArgs, session: &Session) -> CliResult {
    let mut names = vec![args.device];
    names.extend(args.more_devices_and_value);
    let value = take_value(&mut names);
    let command = UserCommand::parse(&value, args.duration, args.keep)?;

    match names.as_slice() {
        [name] => set_one(name, &command, args.when_back, session).await,
        names => set_several(names, &command, args.when_back, session).await,
    }
}

/// Removes the value from the end of the arguments. A number's unit may be a separate argument.
fn take_value(arguments: &mut Vec<String>) -> String {
    let mut value = arguments.pop().expect("clap requires a value");

    let may_be_unit = Command::parse(&value).is_err() && Number::parse(&value).is_err();
    if may_be_unit
        && arguments.len() > 1
        && let Some(number) = arguments.pop_if(|argument| Number::parse(argument).is_ok())
    {
        value = format!("{number} {value}");
    }
    value.replace(values::MINUS_SIGN, "-")
}

pub(super) async fn pulse(name: &str, session: &Session) -> CliResult {
    let when_back = false;
    set_one(name, &UserCommand::pulse(), when_back, session).await
}

/// The server resolves a single name, which saves a request.
async fn set_one(
    name: &str,
    command: &UserCommand,
    when_back: bool,
    session: &Session,
) -> CliResult {
    let response = requests::send_command(session, name, command, when_back).await?;
    session.printer().print(&CommandReport::new(command, &response))
}

/// A wrong name or an interlock switches nothing. After that, one output's failure does not stop
/// the others.
async fn set_several(
    names: &[String],
    command: &UserCommand,
    when_back: bool,
    session: &Session,
) -> CliResult {
    let overview = own_board::read_for(names, session).await?.overview;
    let mut outputs = Vec::new();
    for name in names {
        // Two names for one output must not toggle it twice.
        let output = lookup(name, &overview)?;
        if !outputs.contains(&output) {
            outputs.push(output);
        }
    }
    check_interlocks(&outputs, command, &overview)?;
    let outputs: Vec<String> = outputs.iter().map(DeviceName::to_string).collect();

    // Print afterwards, because a closed pipe would end the process halfway through the list.
    let mut results = Vec::new();
    for output in &outputs {
        results.push(requests::send_command(session, output, command, when_back).await);
    }

    let mut failed = Vec::new();
    let mut codes = Vec::new();
    for (output, result) in outputs.into_iter().zip(results) {
        match result {
            Ok(response) => session.printer().print(&CommandReport::new(command, &response))?,
            Err(error) => {
                codes.push(error.of_write().print().code());
                failed.push(output);
            }
        }
    }

    codes.dedup();
    let code = match codes[..] {
        [] => return Ok(()),
        [common] => common,
        _ => ErrorCode::Failed,
    };
    let message = format!("the command did not succeed for {}", failed.join(", "));
    Err(CliError::other(message).with_code(code))
}

/// Rejects a command that may switch on two outputs of one interlock.
fn check_interlocks(
    outputs: &[DeviceName],
    command: &UserCommand,
    overview: &Overview,
) -> CliResult {
    let may_switch_on = match command.parsed {
        Some(Command::Action(action)) => action.level().is_on(),
        command => command == Some(Command::Toggle),
    };
    if !may_switch_on {
        return Ok(());
    }

    let mut members = BTreeMap::new();
    for output in outputs {
        let Some(state) = overview.devices.get(&output.to_string()) else { continue };
        let group = &state.interlock;
        if !group.is_empty()
            && let Some(other) = members.insert((&output.board, group), output)
        {
            let message = format!(
                "{other} and {output} share the interlock {group:?}, so they cannot both be on. \
                 Name only one of them"
            );
            return Err(CliError::other(message).with_code(ErrorCode::Rejected));
        }
    }
    Ok(())
}
