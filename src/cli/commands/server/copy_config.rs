//! `solder copy-config`: makes root's copy of the configuration before the service starts.
//!
//! Device programs and `solder fail-safe`, which drives outputs to their safe level, run outside
//! the server. They read this copy, because someone may be editing the config file. Root writes it,
//! so that the server's user cannot choose which programs run.
//!
//! `activate` writes the copy that is in use, under `/run`, and labels it with systemd's ID for
//! this start (the *invocation*). `persist` writes the copy that survives a power cut.

use clap::Args;
use solder_server::config::{HostInfo, ProgramSettings, Sources};

use crate::support::systemd::config_copy::{self, ConfigCopy, DURABLE_FILE, RUNTIME_FILE};
use crate::support::systemd::{Unit, exec_start};
use crate::{CliError, CliResult};

#[derive(Args)]
pub(crate) struct CopyConfigArgs {
    /// Copy nothing, and fail if the config file has changed since the service started.
    #[arg(long)]
    check: bool,
}

pub(crate) fn run(args: &CopyConfigArgs) -> CliResult {
    if args.check {
        return check();
    }

    let invocation = config_copy::own_invocation().ok_or_else(|| {
        CliError::other(
            "only solder.service can copy its configuration. Run `sudo systemctl restart solder`",
        )
    })?;
    let gid = Unit::find().and_then(|unit| unit.group());
    let activate = |copy: &ConfigCopy| {
        copy.activate(&invocation, gid)
            .map_err(|error| CliError::other(format!("cannot write {RUNTIME_FILE}: {error}")))
    };

    // Outputs may still be on after a power cut. Only the previous copy is known to describe them.
    let previous = ConfigCopy::previous();
    if let Some(previous) = &previous {
        activate(previous)?;
    }

    // The server reports an invalid configuration and exits. `fail-safe` then uses the previous
    // copy.
    let Ok((copy, settings)) = read_configuration() else { return Ok(()) };
    if let Some(previous) = previous.and_then(|previous| previous.sources.program_settings().ok()) {
        retire_outputs(previous, &settings);
    }

    activate(&copy)?;
    if let Err(error) = copy.persist() {
        errln!(
            "Warning: cannot write {DURABLE_FILE}: {error}. If the config file is invalid after a \
             power cut, outputs may stay on."
        );
    }
    Ok(())
}

fn check() -> CliResult {
    match ConfigCopy::current() {
        Some(copy) if !copy.sources.is_up_to_date() => Err(CliError::other(
            "the config file has changed. To apply it, run `sudo systemctl restart solder`",
        )),
        Some(_) => Ok(()),
        None => Err(CliError::other(format!(
            "{RUNTIME_FILE} is missing, outdated or unreadable. Restart the service, and use sudo"
        ))),
    }
}

fn read_configuration() -> CliResult<(ConfigCopy, ProgramSettings)> {
    // The server's flags come from the unit's `ExecStart`. They are unknown if a script starts it.
    let flags = exec_start::flags();
    let is_complete = flags.is_some();
    let sources = Sources::read(&flags.unwrap_or_default(), &HostInfo::detect()?, None)?;
    let settings = sources.program_settings()?;
    Ok((ConfigCopy::new(sources, is_complete), settings))
}

/// Drives the outputs that `new` removes or redefines to their safe level, if they may still be on.
#[cfg(feature = "gpio")]
fn retire_outputs(old: ProgramSettings, new: &ProgramSettings) {
    use solder_server::run::abandoned_outputs;

    // The socket leads to the systemd unit that runs device programs. Without it, they would be
    // children of this process, and run as root.
    let Some(devices) = old.devices.filter(|devices| devices.command_socket.is_some()) else {
        return;
    };

    let results =
        solder_edge::devices::retire_programs(&devices, new.devices.as_ref(), &old.data_dir);
    for (name, result) in results {
        // The server takes over a redefined output, and reports its failures.
        let successor = new.devices.as_ref().and_then(|new| new.devices.get(&name));
        if result.is_err()
            && successor.is_none()
            && let Err(error) = abandoned_outputs::record(&name)
        {
            errln!("Warning: cannot write {}: {error}", abandoned_outputs::FILE);
        }

        match result {
            Ok(level) => outln!("{name} is {level}"),
            Err(error) => {
                errln!("Warning: {name} was removed or redefined, and may still be on: {error}")
            }
        }
    }
}

#[cfg(not(feature = "gpio"))]
fn retire_outputs(_: ProgramSettings, _: &ProgramSettings) {}
