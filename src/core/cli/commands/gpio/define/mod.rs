//! `gpio add`, `edit`, `remove` and `rename`: change this board's devices without a restart.
//!
//! A definition can run a program, so it must come from root's files and never from the network.
//! These commands therefore edit a file in `/etc/solder`, and only read from the server:
//!
//! ```text
//!   lock conf.d --> edit and validate in memory --> write --> reload --> report the result
//!                                                     ^         |
//!                                                     +- undo --+ the reload has failed
//! ```

pub(super) mod add;
mod cleanup;
mod device_flags;
mod device_report;
pub(super) mod edit;
mod error;
mod files;
mod hazards;
mod leftovers;
mod line_check;
mod local_server;
pub(crate) mod meaning;
pub(super) mod remove;
pub(super) mod rename;
mod stored_keys;

use solder_base::input;
use solder_config::Settings;
use solder_device_runtime::validate_name;

use self::device_flags::DeviceFlags;
use super::quote;
use crate::commands::server::check_config::print_new_warnings;
use crate::{CliError, CliResult, ErrorCode};

/// Writes a device's name as a key of the config file.
fn toml_key(name: &str) -> String {
    let is_bare = name.chars().all(|c| c.is_ascii_alphanumeric() || c == '-' || c == '_');
    if is_bare { name.to_owned() } else { quoted_key(name) }
}

/// `toml::Value` may choose triple quotes, which a key cannot have.
fn quoted_key(name: &str) -> String {
    format!("\"{}\"", name.replace('\\', "\\\\").replace('"', "\\\""))
}

/// Splits `NAME` or `BOARD/NAME`.
fn parse_name(text: &str) -> CliResult<(Option<&str>, String)> {
    let (board, name) = match input::unquote(text).split_once('/') {
        Some((board, name)) => (Some(board), name),
        None => (None, text),
    };
    Ok((board, validate_name(name).map_err(CliError::usage)?))
}

/// Refuses a mistake that the `flags` repeat or cause in the settings of the device `name`.
fn reject_mistakes(
    name: &str,
    flags: &DeviceFlags,
    old: Option<&Settings>,
    new: &Settings,
) -> CliResult {
    let mut messages = Vec::new();
    for mistake in new.mistakes.iter().filter(|mistake| mistake.device == name) {
        if flags.contains(mistake.key) || old.is_none_or(|old| !old.mistakes.contains(mistake)) {
            messages.push(mistake.to_string());
        }
    }

    if messages.is_empty() {
        return Ok(());
    }
    Err(CliError::other(messages.join("\n")).with_code(ErrorCode::InvalidConfig))
}
