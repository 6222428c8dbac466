//! `fail-safe`: drives outputs to their safe level while the server is not running.

use clap::Args;
use solder_edge::devices::drive_to_safe_levels;
use solder_node::member::is_in_use;

use super::run_device::service_settings;
use crate::{CliError, CliResult};

#[derive(Args)]
pub(crate) struct FailSafeArgs {
    /// Read this config file instead of the systemd service's config file.
    #[arg(long, value_name = "FILE")]
    config_file: Option<String>,
    /// The server's data directory, if the config file does not set it.
    #[arg(long, value_name = "DIR")]
    data_dir: Option<String>,
}

pub(crate) fn run(args: &FailSafeArgs) -> CliResult {
    let settings = service_settings([
        ("config-file", args.config_file.clone()),
        ("data-dir", args.data_dir.clone()),
    ])
    .inspect_err(|_| errln!("Warning: no output was switched, so some may still be on. Correct the config file, and run this again."))?;
    let Some(devices) = &settings.devices else { return Ok(()) };
    let data_dir = settings.data_dir.display();
    if is_in_use(&settings.data_dir) {
        return Err(CliError::other(format!(
            "a server is running in {data_dir}. Use `solder gpio set`, or stop the server"
        )));
    }
    if !settings.data_dir.is_dir() {
        errln!(
            "Warning: {data_dir} does not exist, so running timers are not known. Pass the server's --data-dir."
        );
    }
    let mut failed = Vec::new();
    for (name, result) in drive_to_safe_levels(devices, &settings.data_dir) {
        match result {
            Ok(level) => outln!("{name} is {level}"),
            Err(error) if !devices.devices.contains_key(&name) => {
                failed.push(format!("{name} may still be on: it is not in the config file, and cannot be driven as a line ({error})"));
            }
            Err(error) => failed.push(format!("cannot drive {name} to its safe level: {error}")),
        }
    }
    if failed.is_empty() { Ok(()) } else { Err(CliError::other(failed.join("\n"))) }
}
