//! `gpio add` and `gpio remove`: change which devices this board has, without a restart.
//!
//! A definition can run a program, so it must come from root's files and never from the network.
//! These commands therefore edit a file in `/etc/solder/conf.d`, and only read from the server:
//!
//! ```text
//!   lock conf.d --> edit and validate in memory --> write --> reload --> report the result
//!                                                     ^         |
//!                                                     +- undo --+ the reload has failed
//! ```

pub(super) mod add;
mod device_flags;
mod error;
mod files;
mod local_server;
pub(super) mod remove;

use solder_base::input;
use solder_devices::validate_name;

use crate::{CliError, CliResult};

/// Quotes an argument of a suggested command.
fn quote(word: &str) -> String {
    shlex::try_quote(word).unwrap_or_default().into_owned()
}

/// Splits `NAME` or `BOARD/NAME`.
fn parse_name(text: &str) -> CliResult<(Option<&str>, String)> {
    let (board, name) = match input::unquote(text).split_once('/') {
        Some((board, name)) => (Some(board), name),
        None => (None, text),
    };
    Ok((board, validate_name(name).map_err(CliError::usage)?))
}
