//! Reads the configuration that `solder.service` would have if it started now.

use solder_config::{Flags, Sections, Sources};

use super::settings::config_context;
use crate::CliResult;

/// Reads the config files with the unit's flags and environment, but does not parse them.
pub fn sources(sections: Sections) -> CliResult<Sources> {
    let (flags, mut host) = config_context(Flags::default(), sections)?;

    // In a chroot, no systemd describes the unit.
    let directory = host.environment.entry("CONFIGURATION_DIRECTORY".to_owned());
    directory.or_insert_with(|| "/etc/solder".to_owned());

    Ok(Sources::read(&flags, &host, None)?)
}
