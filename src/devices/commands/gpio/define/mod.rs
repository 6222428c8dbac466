//! `gpio add`, `edit`, `remove` and `rename`: change this board's devices without a restart.
//!
//! [`crate::definitions`] checks the change, and edits the config files.

pub(super) mod add;
mod device_report;
pub(super) mod edit;
pub(super) mod remove;
pub(super) mod rename;

use solder_base::input;
use solder_cli_base::{CliError, CliResult};
use solder_device_runtime::{DeviceConfig, validate_name};

use crate::suggestions::quote;

/// Splits `NAME` or `BOARD/NAME`.
fn parse_name(text: &str) -> CliResult<(Option<&str>, String)> {
    let (board, name) = match input::unquote(text).split_once('/') {
        Some((board, name)) => (Some(board), name),
        None => (None, text),
    };
    Ok((board, validate_name(name).map_err(CliError::usage)?))
}

/// Points out a side effect of a new `longest-on` or `interlock`, which a thermostat's owner would
/// otherwise discover in a cold house.
fn note_if_it_stays_off(name: &str, old: Option<&DeviceConfig>, new: Option<&DeviceConfig>) {
    let stays_off = |device: &&DeviceConfig| {
        let rules = &device.rules;
        let is_guarded = rules.longest_on.is_some() || rules.interlock.is_some();
        // With `restore = "initial"`, the user has asked for this.
        is_guarded && rules.is_restored && rules.pulse.is_none() && !rules.catches_up()
    };
    let (None, Some(device)) = (old.filter(stays_off), new.filter(stays_off)) else { return };

    errln!(
        "Note: with `{}`, a rule does not switch {name} on again after a restart or a failed \
         sensor. To allow that, run `sudo solder gpio edit {} --restore rules`.",
        device.rules.setting_against_catching_up(),
        quote(name)
    );
}
