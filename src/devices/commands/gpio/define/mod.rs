//! `gpio add`, `edit`, `remove` and `rename`: change this board's devices without a restart.
//!
//! [`crate::definitions`] checks the change, and edits the config files.

pub(super) mod add;
mod device_report;
pub(super) mod edit;
pub(super) mod remove;
pub(super) mod rename;

use solder_base::input;
use solder_device_runtime::validate_name;
use solder_process::{CliError, CliResult};

/// Splits `NAME` or `BOARD/NAME`.
fn parse_name(text: &str) -> CliResult<(Option<&str>, String)> {
    let (board, name) = match input::unquote(text).split_once('/') {
        Some((board, name)) => (Some(board), name),
        None => (None, text),
    };
    Ok((board, validate_name(name).map_err(CliError::usage)?))
}
