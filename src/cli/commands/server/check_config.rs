//! `solder check-config`: validates the server's configuration and prints the resulting settings.

use std::io::{self, Write as _};

use solder_server::config::{self, Flags};

use crate::support::systemd;
use crate::{CliError, CliResult};

pub(crate) fn run(flags: &Flags) -> CliResult {
    let context = systemd::settings::config_context(flags)?;
    let text = config::check(flags, &context)?;
    #[cfg(feature = "gpio")]
    let text = text + &crate::commands::edge::gpio::hardware_warnings(flags, &context)?;

    io::stdout()
        .write_all(text.as_bytes())
        .map_err(|error| CliError::other(format!("cannot write the result: {error}")))
}
