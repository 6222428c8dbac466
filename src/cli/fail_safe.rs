//! `fail-safe`: drives outputs to their safe level while the server is not running.

use clap::Args;

use super::{Failure, Output, run_device::service_settings};
use crate::devices::drive_to_safe_levels;

#[derive(Args)]
pub(super) struct Arguments {
    /// Read this config file instead of the service's.
    #[arg(long, value_name = "FILE")]
    config_file: Option<String>,
    /// The server's data directory, if the config file does not name it.
    #[arg(long, value_name = "DIR")]
    data_dir: Option<String>,
}

pub(super) fn run(arguments: &Arguments) -> Result<(), Failure> {
    let settings = service_settings([
        ("config-file", arguments.config_file.clone()),
        ("data-dir", arguments.data_dir.clone()),
    ])?;
    let Some(devices) = &settings.devices else { return Ok(()) };
    let mut failed = Vec::new();
    for (name, result) in drive_to_safe_levels(devices, &settings.data_dir) {
        match result {
            Ok(level) => Output::new().line(format_args!("{name} is {level}")),
            Err(error) => failed.push(format!("cannot drive {name} to its safe level: {error}")),
        }
    }
    if failed.is_empty() { Ok(()) } else { Err(Failure::error(failed.join("\n"))) }
}
