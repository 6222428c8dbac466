//! Decides whether a command for another board may be sent, and in which form.
//!
//! These checks reject only what the board could not reject itself, and numbers that are out of
//! range. Limits and safety settings are checked by the output's board.

use solder_base::types::ReservePurpose;
use solder_device_logic::{
    Action, Command, DeviceKind, DeviceName, DeviceRegistry, Failure, Health, Level, StoredCommand,
    reserves,
};

use super::{CommandRequest, IfOffline};
use crate::{CommandError, Rejection};

/// `is_member` says whether a member of the cluster has the name of the device's board.
pub(super) fn check(
    registry: &DeviceRegistry,
    request: &CommandRequest,
    is_member: bool,
) -> Result<(), CommandError> {
    let device = &request.device;
    let board = &device.board;
    if !is_member && !registry.boards().any(|(name, _)| name == board) {
        return Err(Rejection::NoSuchBoard { board: board.clone() }.into());
    }

    if request.if_offline == IfOffline::Wait && is_pulse(registry, device, request.command) {
        return Err(Rejection::PulseCannotWait.into());
    }
    if request.if_offline == IfOffline::Wait && is_reading(registry, device) {
        return Err(Rejection::ReadingCannotWait.into());
    }

    // An invalid number must not replace a valid number that waits for the board.
    if let Command::Number(value) = request.command
        && let Some(range) = registry.state(device).and_then(|state| state.number)
    {
        range.check(value).map_err(|error| Rejection::Device(Failure::Invalid(error)))?;
    }
    Ok(())
}

/// Tells whether the device is a virtual number whose values expire.
pub(super) fn is_reading(registry: &DeviceRegistry, device: &DeviceName) -> bool {
    let range = registry.state(device).and_then(|state| state.number);
    range.is_some_and(|range| !range.is_set_point())
}

pub(super) fn is_offline(registry: &DeviceRegistry, device: &DeviceName) -> bool {
    if let Some(state) = registry.state(device) {
        return state.health == Health::Offline;
    }

    // A free line has no state, so judge by the board's devices, if it has any.
    let has_devices = registry.devices().any(|(name, _)| name.board == device.board);
    has_devices && !registry.is_online(&device.board)
}

pub(super) fn is_pulse(registry: &DeviceRegistry, device: &DeviceName, command: Command) -> bool {
    let is_momentary = registry.state(device).is_some_and(|state| state.momentary);
    match command {
        Command::Action(Action::Pulse) => true,
        Command::Action(action) => is_momentary && action.level().is_on(),
        Command::Toggle => is_momentary,
        Command::Input(_) | Command::Press(_) | Command::Number(_) => false,
    }
}

/// Returns what to write to `set` for a toggle. Fails with `Busy` while the board is about to take
/// an earlier command.
pub(super) fn stored_toggle(
    registry: &DeviceRegistry,
    request: &CommandRequest,
) -> Result<StoredCommand, Rejection> {
    let device = &request.device;
    let follows_command = registry.waiting_command(device).is_some();
    if follows_command && request.if_offline == IfOffline::Fail {
        return Err(Rejection::Busy);
    }

    if !follows_command {
        return Ok(StoredCommand::Toggle);
    }
    toggle_action(registry, device).map(StoredCommand::Action)
}

/// Resolves a toggle from the state that this server sees, if the output's board cannot do that.
pub(super) fn toggle_action(
    registry: &DeviceRegistry,
    device: &DeviceName,
) -> Result<Action, Rejection> {
    let is_on = registry.state(device).and_then(|state| state.is_wanted_on());
    let is_on = is_on.ok_or(Rejection::ToggleOfUnknownState)?;
    Ok(Action::Level(Level::from(!is_on)))
}

/// Returns the action of a command that puts an output at its safe level, and the reserve to use.
pub(super) fn safe_action(
    registry: &DeviceRegistry,
    device: &DeviceName,
    command: Command,
) -> Option<(Action, ReservePurpose)> {
    let state = registry.state(device).filter(|state| state.kind == DeviceKind::Output)?;
    let action = match command {
        Command::Action(action) => action,
        Command::Toggle => toggle_action(registry, device).ok()?,
        Command::Input(_) | Command::Press(_) | Command::Number(_) => return None,
    };
    if !action.is_safe(registry.safe_level(device)) {
        return None;
    }

    // Commands that change nothing have their own reserve, so that a cron job cannot use up the
    // space for commands that matter.
    let is_repeated = state.health == Health::Healthy && state.level() == Some(action.level());
    let purpose = if is_repeated { reserves::REPEATED_COMMAND } else { reserves::SAFE_COMMAND };
    Some((action, purpose))
}
