//! Expands a *short name* such as `pump` to `garden/pump`, before a command runs.
//!
//! The device must be on the server's own board, and no other device may have its name. A command
//! that is typed on the wrong board then fails, instead of switching another device.
//!
//! Reading a device and switching it off must work without the store. So those commands skip the
//! check of the other boards if the server cannot list them.

use solder_base::input;
use solder_cli::Session;
use solder_cli_base::{CliError, CliResult};
use solder_device_logic::{DeviceName, Overview};

use super::automations::{COMBINE_SOURCE, LIMIT_SOURCE, RulesCommand, SCHEDULE_SOURCE};
use super::{GpioCommand, own_board, requests};

pub(super) async fn expand(command: &mut GpioCommand, session: &Session) -> CliResult {
    let is_harmless = is_harmless(command);
    let mut names = device_arguments(command);
    names.retain(|name| !name.contains('/'));
    if names.iter().all(|name| is_keyword(name)) {
        return Ok(());
    }

    let (own_board, own) = read_own_board(session).await?;
    let are_all_own = names.iter().all(|name| !devices_named(name, &own).is_empty());
    let overview = if is_harmless && are_all_own {
        own_board::add_other_boards(own, session).await.overview
    } else {
        requests::overview(session).await?
    };

    for name in names {
        if let Some(full_name) = full_name(name, &own_board, &overview)? {
            *name = full_name;
        }
    }
    Ok(())
}

/// Returns the name and the devices of the server's own board.
pub(super) async fn read_own_board(session: &Session) -> CliResult<(String, Overview)> {
    let own = own_board::read_own(session).await?;
    let name = match own.boards.keys().next() {
        Some(board) => board.clone(),
        // If the server does not report its name, the user gets a suggestion instead.
        None => session.client.request_text("GET", "/self/board").await.unwrap_or_default(),
    };
    Ok((name.trim_end().to_owned(), own))
}

/// Returns `None` if no device has this short name. The command itself then rejects the name, unless
/// it is a keyword or a full name.
pub(super) fn full_name(
    name: &str,
    own_board: &str,
    overview: &Overview,
) -> CliResult<Option<String>> {
    match devices_named(name, overview).as_slice() {
        [] => Ok(None),
        [device] if device.board == own_board && !is_keyword(name) => Ok(Some(device.to_string())),
        devices => {
            let choices = Vec::from_iter(devices.iter().map(ToString::to_string)).join(" or ");
            Err(CliError::usage(format!("{name:?} needs its board: write {choices}")))
        }
    }
}

fn is_harmless(command: &GpioCommand) -> bool {
    match command {
        GpioCommand::Get { .. } | GpioCommand::Why { .. } => true,
        GpioCommand::Set(args) => args.switches_off(),
        _ => false,
    }
}

/// These words can stand in the place of a wire's input, so they are never short names.
fn is_keyword(name: &str) -> bool {
    [SCHEDULE_SOURCE, LIMIT_SOURCE, COMBINE_SOURCE].contains(&name)
}

pub(super) fn devices_named(name: &str, overview: &Overview) -> Vec<DeviceName> {
    let name = input::unquote(name).to_lowercase();
    let devices = overview.devices.keys().filter_map(|device| DeviceName::parse(device));
    devices.filter(|device| device.name.to_lowercase() == name).collect()
}

fn device_arguments(command: &mut GpioCommand) -> Vec<&mut String> {
    match command {
        GpioCommand::List { .. }
        | GpioCommand::Add(_)
        | GpioCommand::Edit(_)
        | GpioCommand::Remove { .. }
        | GpioCommand::Rename(_) => Vec::new(),
        GpioCommand::Get { device }
        | GpioCommand::History { device, .. }
        | GpioCommand::Why { output: device }
        | GpioCommand::Pulse { device }
        | GpioCommand::Cancel { device }
        | GpioCommand::Press { device, .. } => vec![device],
        GpioCommand::Set(args) => args.devices_mut(),
        GpioCommand::Rule(args) => Vec::from_iter(&mut args.output),
        GpioCommand::Wire(args) => vec![&mut args.input, &mut args.output],
        GpioCommand::Limit(args) => Vec::from_iter(&mut args.output),
        GpioCommand::Automations { command, .. } => match command {
            Some(RulesCommand::Remove(args)) => vec![&mut args.input, &mut args.output],
            Some(RulesCommand::List(_)) | None => Vec::new(),
        },
    }
}
