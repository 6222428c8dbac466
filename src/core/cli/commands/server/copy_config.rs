//! `solder copy-config`: makes root's copy of the configuration before the service starts.
//!
//! Device programs and `solder fail-safe`, which drives outputs to their safe level, run outside
//! the server. They read this copy, because someone may be editing the config file. Root writes it,
//! so that the server's user cannot choose which programs run.
//!
//! `activate` writes the copy that is in use, under `/run`, and labels it with systemd's ID for
//! this start (the *invocation*). `persist` writes the copy that survives a power cut. If the disk
//! is full, that copy may be outdated.

use clap::Args;
use serde::Serialize;
use solder_config::ProgramSettings;

use super::start_config;
use crate::support::systemd::config_copy::{self, ConfigCopy, RUNTIME_FILE};
use crate::support::systemd::service_user::ServiceUser;
use crate::support::systemd::{Unit, next_start};
use crate::{CliError, CliResult, ErrorCode, Format, Output, Printer, Program, Report, sections};

#[derive(Args)]
pub(crate) struct CopyConfigArgs {
    /// Copy nothing, and fail if a config file has changed since the last start or reload.
    #[arg(long)]
    check: bool,
    /// Copy nothing, and list what the files in conf.d define.
    #[arg(long, hide = true, conflicts_with = "check")]
    list_drop_ins: bool,
}

#[derive(Serialize)]
struct CheckReport {
    /// Always true, because an outdated copy is an error.
    up_to_date: bool,
}

impl Report for CheckReport {
    fn write_text(&self, _: &mut Output, _: Format) {}
}

pub(crate) fn run(args: &CopyConfigArgs, printer: Printer) -> CliResult {
    if args.check {
        check()?;
        return printer.print(&CheckReport { up_to_date: true });
    }
    if args.list_drop_ins {
        return list_drop_ins(printer);
    }

    let invocation = config_copy::own_invocation().ok_or_else(|| {
        CliError::other(
            "only solder.service can copy its configuration. Run `sudo systemctl restart solder`",
        )
        .with_code(ErrorCode::Unsupported)
    })?;
    let unit = Unit::find();
    let gid = unit.as_ref().and_then(Unit::group);
    let activate = |copy: &ConfigCopy| {
        copy.activate(&invocation, gid)
            .map_err(|error| CliError::other(format!("cannot write {RUNTIME_FILE}: {error}")))
    };

    let previous = ConfigCopy::previous();
    let selected = start_config::select(&ServiceUser::of(unit.as_ref()), previous.as_ref());
    let settings =
        selected.as_ref().and_then(|copy| copy.sources.program_settings(sections()).ok());

    // Outputs may still be on after a power cut. Only the previous copy is known to describe them.
    if let Some(previous) = &previous {
        retire_previous(previous, settings.as_ref(), activate)?;
    }

    // Without settings, the server reports the error and exits. `fail-safe` then uses the previous
    // copy.
    if settings.is_some()
        && let Some(copy) = selected
    {
        activate(&copy)?;
        if let Err(error) = copy.persist() {
            errln!("Warning: {error}");
        }
    }
    Ok(())
}

/// Makes the outputs safe that this start leaves behind, and leaves `previous` active. `new` is
/// `None` if the server cannot start. A copy must be active for its programs to run.
fn retire_previous(
    previous: &ConfigCopy,
    new: Option<&ProgramSettings>,
    activate: impl Fn(&ConfigCopy) -> CliResult,
) -> CliResult {
    let Ok(old) = previous.sources.program_settings(sections()) else { return activate(previous) };

    // A reload was interrupted, so the outputs of its configuration may be on, too.
    if let Some(next) = &previous.next
        && let Ok(reloaded) = next.program_settings(sections())
    {
        activate(&ConfigCopy::new(next.clone(), previous.is_complete))?;
        // The programs of outputs that both configurations share must not run twice.
        retire_outputs(&reloaded, new.unwrap_or(&old), Some(&old));
    }

    activate(previous)?;
    if let Some(new) = new {
        retire_outputs(&old, new, None);
    }
    Ok(())
}

fn check() -> CliResult {
    match ConfigCopy::current() {
        Some(ConfigCopy { fallback_reason: Some(reason), .. }) => Err(CliError::other(format!(
            "the service has started with its last valid configuration: {reason}\n\
             Correct the error, then run `sudo solder reload`"
        ))
        .with_code(ErrorCode::Unhealthy)),
        Some(copy) if !copy.sources.is_up_to_date(sections()) => Err(CliError::other(
            "the config file has changed. To apply it, run `sudo solder reload`",
        )
        .with_code(ErrorCode::Unhealthy)),
        Some(_) => Ok(()),
        None => Err(CliError::other(format!(
            "{RUNTIME_FILE} is missing, outdated or unreadable. Restart the service, and use sudo"
        ))
        .with_code(ErrorCode::NotFound)),
    }
}

/// What a file in `conf.d` defines.
#[derive(Serialize)]
struct DropInReport {
    file: String,
    devices: Vec<String>,
    /// The keys that need a restart, such as `data-dir`.
    settings: Vec<String>,
}

impl Report for DropInReport {
    fn write_text(&self, output: &mut Output, _: Format) {
        let file = &self.file;
        output.line(format_args!("file {file}"));
        for device in &self.devices {
            output.line(format_args!("device {device}"));
        }
        for key in &self.settings {
            output.line(format_args!("setting {key} in {file}"));
        }
    }
}

fn list_drop_ins(printer: Printer) -> CliResult {
    for drop_in in next_start::sources(sections())?.drop_ins(sections())? {
        printer.print(&DropInReport {
            file: drop_in.path.display().to_string(),
            devices: drop_in.devices.iter().map(ToString::to_string).collect(),
            settings: drop_in.restart_keys.iter().map(ToString::to_string).collect(),
        })?;
    }
    Ok(())
}

fn retire_outputs(old: &ProgramSettings, new: &ProgramSettings, skipped: Option<&ProgramSettings>) {
    for extension in Program::running().commands {
        extension.retire_outputs(old, new, skipped);
    }
}
