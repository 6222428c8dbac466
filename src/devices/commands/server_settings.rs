//! Finds a server's settings for `run-device` and `fail-safe`, which run outside that server.
//!
//! The config file may have been edited since the server started. So root saves a `ConfigCopy` at
//! each start and reload of `solder.service`, with the flags, the environment and the content of
//! the file. The copy is *incomplete* if a wrapper starts the server, because the server's flags
//! and environment are then unknown.

use solder_cli::sections;
use solder_cli_base::systemd::config_copy::{self, ConfigCopy};
use solder_cli_base::systemd::next_start;
use solder_cli_base::{CliError, CliResult};
use solder_config::{Flags, HostInfo, ProgramSettings, Sources};

/// The settings of `solder.service`, unless a caller outside that unit selects another server with
/// flags or environment variables.
pub(super) fn of_selected_server(flags: &Flags) -> CliResult<ProgramSettings> {
    let is_outside_service = config_copy::own_invocation().is_none();
    let selects_other_server = is_outside_service
        && solder_config::has_explicit_settings(flags, &HostInfo::detect(sections())?);

    let copy = ConfigCopy::current();
    if selects_other_server {
        from_flags(flags, copy.as_ref())
    } else {
        of_service(flags, copy.as_ref())
    }
}

/// The settings with which `solder.service` is running. Without a complete copy, falls back to
/// `from_flags`.
pub(super) fn of_service(flags: &Flags, copy: Option<&ConfigCopy>) -> CliResult<ProgramSettings> {
    match copy {
        Some(copy) if copy.is_complete => {
            copy.sources.program_settings(sections()).map_err(CliError::daemon)
        }
        _ => from_flags(flags, copy),
    }
}

/// The configuration of `solder.service` with the config files as they are now.
pub(super) fn edited_sources() -> CliResult<Sources> {
    match ConfigCopy::current() {
        Some(copy) => Ok(copy.sources.reread(sections())?),
        None => next_start::sources(sections()),
    }
}

/// The settings that this process's flags and environment select. If they select the config file
/// that is saved in `copy`, the saved content is used.
pub(super) fn from_flags(flags: &Flags, copy: Option<&ConfigCopy>) -> CliResult<ProgramSettings> {
    let mut context = HostInfo::detect(sections()).map_err(CliError::daemon)?;
    let directory = context.environment.entry("CONFIGURATION_DIRECTORY".to_owned());
    directory.or_insert_with(|| "/etc/solder".to_owned());

    Sources::read(flags, &context, copy.map(|copy| &copy.sources))
        .and_then(|sources| sources.program_settings(sections()))
        .map_err(CliError::daemon)
}
