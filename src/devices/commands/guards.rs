//! `fail-safe --list-guards`: lists what keeps this board's outputs off, and switches nothing.
//!
//! These guards are read from a file in the data directory. The list has the same form in every
//! output format.
//!
//! ```text
//!   limit burner    the output has a limit: conditions without which it stays off
//!   off vent        a command keeps the output off
//! ```

use solder_base::system::act_as_owner;
use solder_cli::{Output, sections};
use solder_cli_base::systemd::config_copy::ConfigCopy;
use solder_cli_base::systemd::settings::config_context;
use solder_cli_base::{CliError, CliResult};
use solder_config::{Flags, ProgramSettings, Sources};
use solder_device_runtime::GuardFile;

use super::server_settings;

pub(super) fn list(flags: &Flags) -> CliResult {
    let settings = load_settings(flags)?;
    let _owner = act_as_owner(&settings.data_dir)
        .map_err(|error| CliError::file(&settings.data_dir, &error))?;
    let guards =
        GuardFile::read(&settings.data_dir).map_err(|error| CliError::other(error.to_string()))?;

    let mut output = Output::stdout();
    for (name, guard) in guards {
        if guard.limit.is_some() {
            output.line(format_args!("limit {name}"));
        }
        if guard.off.is_some() {
            output.line(format_args!("off {name}"));
        }
    }
    Ok(())
}

fn load_settings(flags: &Flags) -> CliResult<ProgramSettings> {
    let are_settings_saved = ConfigCopy::current().is_some_and(|copy| copy.is_complete);
    if are_settings_saved {
        return server_settings::of_selected_server(flags);
    }

    // The service's environment names the data directory. This runs outside the service, so
    // rebuild that environment from the unit.
    let (flags, host) = config_context(flags.clone(), sections())?;
    Ok(Sources::read(&flags, &host, None)?.program_settings(sections())?)
}
