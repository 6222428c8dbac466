//! `solder check-config`: validates the server's configuration and prints the resulting settings.

use std::io::{self, IsTerminal as _, Write as _};

use clap::Args;
use solder_base::logging::hide_secrets;
use solder_server::config::{self, Dialect, Flags, Settings};

use crate::support::systemd;
use crate::{CliError, CliResult};

#[derive(Args)]
pub(crate) struct CheckConfigArgs {
    /// The config file to check, like --config-file. A file in conf.d is checked together with
    /// solder.toml and the other files there [default: the systemd service's files].
    #[arg(conflicts_with = "config-file")]
    file: Option<String>,
    #[command(flatten)]
    flags: Flags,
}

pub(crate) fn run(CheckConfigArgs { file, flags }: CheckConfigArgs, dialect: Dialect) -> CliResult {
    let mut flags = flags.with_dialect(dialect);
    if let Some(file) = file {
        flags.set_config_file(file);
    }

    let context = systemd::settings::config_context(&flags)?;
    let (settings, mut text) = config::check_with_settings(&flags, &context)?;

    let warnings = hardware_warnings(&settings);
    if !warnings.is_empty() {
        text += "\n# This machine\n";
    }
    for warning in warnings {
        let warning = hide_secrets(&warning).replace('\n', " ");
        text += &format!("# warning: {warning}\n");

        // Nobody may read the settings if they are redirected.
        if !io::stdout().is_terminal() {
            errln!("Warning: {warning}");
        }
    }

    io::stdout()
        .write_all(text.as_bytes())
        .map_err(|error| CliError::other(format!("cannot write the result: {error}")))
}

/// Warns of hardware and programs that the service's config files name, but that do not exist.
pub(super) fn warn_of_missing_hardware() -> CliResult {
    let flags = Flags::default();
    let context = systemd::settings::config_context(&flags)?;
    let (settings, _) = config::check_with_settings(&flags, &context)?;

    for warning in hardware_warnings(&settings) {
        errln!("Warning: {}", hide_secrets(&warning));
    }
    Ok(())
}

/// Lists the hardware that the devices need but this machine lacks. This is no error: the server
/// starts anyway, and the config may be meant for another machine.
#[cfg(feature = "gpio")]
fn hardware_warnings(settings: &Settings) -> Vec<String> {
    let problems = settings.devices.iter().flat_map(solder_edge::devices::check_hardware);
    problems.map(|problem| problem.to_string()).collect()
}

#[cfg(not(feature = "gpio"))]
fn hardware_warnings(_: &Settings) -> Vec<String> {
    Vec::new()
}
