//! Checks and changes the definitions of this board's devices, for `gpio add`, `edit`, `remove` and
//! `rename`.
//!
//! A definition can run a program, so it must come from root's files and never from the network.
//! These commands therefore edit a file in `/etc/solder`, and only read from the server:
//!
//! ```text
//!   lock conf.d --> edit and validate in memory --> write --> reload --> report the result
//!                                                     ^         |
//!                                                     +- undo --+ the reload has failed
//! ```

mod cleanup;
pub(crate) mod config_text;
pub(crate) mod device_flags;
pub(crate) mod error;
pub(crate) mod files;
pub(crate) mod hazards;
pub(crate) mod leftovers;
pub(crate) mod line_check;
pub(crate) mod local_server;
pub(crate) mod meaning;
pub(crate) mod new_name;
pub(crate) mod stored_keys;

use solder_cli_base::{CliError, CliResult, ErrorCode};
use solder_config::Settings;

use self::device_flags::DeviceFlags;
use crate::settings::DeviceExtras;

/// Writes a device's name as a key of the config file.
fn toml_key(name: &str) -> String {
    let is_bare = name.chars().all(|c| c.is_ascii_alphanumeric() || c == '-' || c == '_');
    if is_bare { name.to_owned() } else { quoted_key(name) }
}

/// `toml::Value` may choose triple quotes, which a key cannot have.
fn quoted_key(name: &str) -> String {
    format!("\"{}\"", name.replace('\\', "\\\\").replace('"', "\\\""))
}

/// Refuses a mistake that the `flags` repeat or cause in the settings of the device `name`.
pub(crate) fn reject_mistakes(
    name: &str,
    flags: &DeviceFlags,
    old: Option<&Settings>,
    new: &Settings,
) -> CliResult {
    let mut messages = Vec::new();
    for mistake in DeviceExtras::of(new).mistakes.iter().filter(|mistake| mistake.device == name) {
        if flags.contains(mistake.key)
            || old.is_none_or(|old| !DeviceExtras::of(old).mistakes.contains(mistake))
        {
            messages.push(mistake.to_string());
        }
    }

    if messages.is_empty() {
        return Ok(());
    }
    Err(CliError::other(messages.join("\n")).with_code(ErrorCode::InvalidConfig))
}
