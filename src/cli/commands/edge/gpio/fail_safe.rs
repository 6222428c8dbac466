//! `fail-safe`: drives outputs to their safe level (their `failsafe` level, or else off) while the
//! server is not running.

use clap::Args;
use solder_edge::devices::{GuardFile, drive_to_safe_levels};
use solder_node::board::is_in_use;
use solder_server::config::{self, Flags, HostInfo, ProgramSettings, Sources};

use super::run_device::service_settings;
use crate::commands::server::crash;
use crate::support::systemd::config_copy::{self, ConfigCopy};
use crate::support::systemd::settings::config_context;
use crate::{CliError, CliResult};

#[derive(Args)]
pub(crate) struct FailSafeArgs {
    /// Read this config file instead of the systemd service's config file.
    #[arg(long, value_name = "FILE")]
    config_file: Option<String>,
    /// The server's data directory, if the config file does not set it.
    #[arg(long, value_name = "DIR")]
    data_dir: Option<String>,
    /// Continue the server's crash handler.
    #[arg(long, hide = true, value_parser = clap::value_parser!(i32).range(1..32))]
    after_signal: Option<i32>,
    /// Switch nothing, and list the outputs that have a limit or are kept off by a command.
    #[arg(long, hide = true)]
    list_guards: bool,
}

impl FailSafeArgs {
    fn flags(&self) -> Flags {
        Flags::from_pairs([
            ("config-file", self.config_file.clone()),
            ("data-dir", self.data_dir.clone()),
        ])
    }
}

pub(crate) fn run(args: &FailSafeArgs) -> CliResult {
    // A crashing server replaces itself with this command, and passes its settings on standard
    // input. The process then dies of the original signal, so that its parent sees the crash.
    if let Some(signal) = args.after_signal {
        if let Err(error) = finish_crash() {
            errln!("{}", error.line());
        }
        crash::die_of(signal);
    }

    if args.list_guards {
        return list_guards(args);
    }

    let settings = load_settings(args).inspect_err(|_| {
        errln!(
            "Warning: no output was switched, so some may still be on. Correct the config file, \
             and run this again."
        )
    })?;
    if settings.devices.is_none() {
        return Ok(());
    }

    let data_dir = settings.data_dir.display();
    if is_in_use(&settings.data_dir) {
        return Err(CliError::other(format!(
            "a server is running in {data_dir}. Use `solder gpio set`, or stop the server"
        )));
    }
    if !settings.data_dir.is_dir() {
        errln!(
            "Warning: {data_dir} does not exist, so running timers are not known. Pass the \
             server's --data-dir."
        );
    }
    drive_outputs(&settings)
}

fn finish_crash() -> CliResult {
    let sources = crash::fail_safe::resume()
        .map_err(|error| CliError::other(format!("cannot read the server's settings: {error}")))?;
    drive_outputs(&sources.program_settings()?)
}

/// Prefers the saved settings with which `solder.service` was started (`ConfigCopy`) if this
/// process is part of that unit, or if no flag or environment variable selects other settings.
fn load_settings(args: &FailSafeArgs) -> CliResult<ProgramSettings> {
    let flags = args.flags();
    let acts_for_service = config_copy::own_invocation().is_some()
        || !config::has_explicit_settings(&flags, &HostInfo::detect()?);
    service_settings(&flags, ConfigCopy::current().as_ref(), acts_for_service)
}

/// Prints `limit NAME` and `off NAME` lines, which the package reads before a downgrade.
fn list_guards(args: &FailSafeArgs) -> CliResult {
    let settings = if ConfigCopy::current().is_some_and(|copy| copy.is_complete) {
        load_settings(args)?
    } else {
        // The package runs outside the service, whose environment names the data directory.
        let flags = args.flags();
        Sources::read(&flags, &config_context(&flags)?, None)?.program_settings()?
    };

    let Some(devices) = &settings.devices else { return Ok(()) };
    let file = GuardFile::new(&settings.data_dir, devices);
    let guards = file.read().map_err(|error| CliError::other(error.to_string()))?;

    for (name, guard) in guards {
        if guard.limit.is_some() {
            outln!("limit {name}");
        }
        if guard.off.is_some() {
            outln!("off {name}");
        }
    }
    Ok(())
}

fn drive_outputs(settings: &ProgramSettings) -> CliResult {
    let Some(devices) = &settings.devices else { return Ok(()) };

    let mut failed = Vec::new();
    for (name, result) in drive_to_safe_levels(devices, &settings.data_dir) {
        match result {
            Ok(level) => outln!("{name} is {level}"),
            Err(error) if !devices.devices.contains_key(&name) => {
                failed.push(format!(
                    "{name} may still be on: it is not in the config file, and cannot be driven as \
                     a line ({error})"
                ));
            }
            Err(error) => failed.push(format!("cannot drive {name} to its safe level: {error}")),
        }
    }

    if failed.is_empty() { Ok(()) } else { Err(CliError::other(failed.join("\n"))) }
}
