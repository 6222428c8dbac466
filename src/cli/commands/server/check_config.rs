//! `solder check-config`: validates the server's configuration and prints the resulting settings.

use std::io::{self, Write as _};

use solder_server::config::{self, Flags};

use crate::support::unit;

pub(crate) fn run(flags: &Flags) -> Result<(), String> {
    let surroundings = unit::settings::surroundings(flags)?;
    let text = config::check(flags, &surroundings)?;
    #[cfg(feature = "gpio")]
    let text = text + &hardware(flags, &surroundings)?;
    io::stdout().write_all(text.as_bytes()).map_err(|error| format!("cannot write the result: {error}"))
}

/// Lists the hardware that the configured devices need but this machine lacks, as comments to print after the settings.
/// Missing hardware is only a warning: the server starts anyway, and the config may be meant for another machine.
#[cfg(feature = "gpio")]
fn hardware(flags: &Flags, surroundings: &config::Surroundings) -> Result<String, String> {
    let settings = config::resolve(flags, surroundings)?;
    let faults = settings.devices.iter().flat_map(solder_edge::devices::check_hardware);
    let faults: String = faults.map(|fault| format!("# warning: {}\n", fault.replace('\n', " "))).collect();
    Ok(if faults.is_empty() { faults } else { format!("\n# This machine\n{faults}") })
}
