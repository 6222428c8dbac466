//! `run-device`: runs the program configured for a device, a service check or alerts.
//!
//! - A server connects to its *command socket*. `solder-command@.service` then runs
//!   `solder run-device -`, which serves one request (see `unit`).
//! - A user runs `sudo solder run-device blinds on` to test a program. The test goes through the
//!   same socket, so the program gets the same user, groups and directory as it does in service.

mod job;
mod unit;

use clap::Args;
use rustix::process::geteuid;
use serde::Serialize;
use solder_cli::{Format, Output, Printer, Report, sections};
use solder_cli_base::systemd::Unit;
use solder_cli_base::{CliError, CliResult, ErrorCode};
use solder_config::{Flags, HostInfo, ProgramSettings, Sources};
use solder_program_runner::{ProgramError, ProgramRunner, alert};

use self::job::Job;
use super::server_settings;

#[derive(Args)]
pub(crate) struct RunDeviceArgs {
    /// The device's name in the config file, for example blinds. Use service/web to run the health
    /// check of the service web, or alert/send to send a test alert. With '-', read the name and
    /// level from a line on standard input.
    device: String,
    /// The level to set, for an output: on, off, or a percentage.
    level: Option<String>,
    /// Read this config file instead of the systemd service's config file.
    #[arg(long, value_name = "FILE")]
    config_file: Option<String>,
}

impl RunDeviceArgs {
    fn flags(&self) -> Flags {
        Flags::from_pairs([("config-file", self.config_file.clone())])
    }
}

/// The result of a test by hand.
#[derive(Serialize)]
struct ProgramReport<'a> {
    device: &'a str,
    /// What the program has printed.
    output: &'a str,
}

impl Report for ProgramReport<'_> {
    fn write_text(&self, output: &mut Output, _: Format) {
        if self.device == alert::NAME && self.output.is_empty() {
            output.line("The on-alert program has succeeded. Check that the alert has arrived");
        } else {
            output.line(self.output);
        }
    }
}

pub(crate) fn run(args: &RunDeviceArgs, printer: Printer) -> CliResult {
    // The server reads this response, so the output format does not apply.
    if args.device == "-" {
        return unit::serve_request(args);
    }

    // By hand, this command tests the config files as they are now.
    let flags = args.flags();
    let output = match service_settings(&flags)? {
        Some(settings) => run_like_service(args, &settings)?,
        None => run_directly(args, &server_settings::from_flags(&flags, None)?)?,
    };
    printer.print(&ProgramReport { device: &args.device, output: &output })
}

/// Returns the settings in the service's config files. Returns `None` if there is no service, if
/// the caller may not use its socket, or if the caller selects other files.
fn service_settings(flags: &Flags) -> CliResult<Option<ProgramSettings>> {
    if !geteuid().is_root() || Unit::find().is_none() {
        return Ok(None);
    }

    let service = server_settings::edited_sources();
    let host = HostInfo::detect(sections())?;
    if solder_config::has_explicit_settings(flags, &host) {
        let selected = Sources::read(flags, &host, None)?;
        if !service.as_ref().is_ok_and(|service| service.has_same_files(&selected)) {
            return Ok(None);
        }
    }

    Ok(Some(service?.program_settings(sections())?))
}

fn run_like_service(args: &RunDeviceArgs, settings: &ProgramSettings) -> CliResult<String> {
    let Some(socket) = settings.command_socket.clone().filter(|path| path.exists()) else {
        return run_directly(args, settings);
    };
    let job = Job::find(settings, &args.device, args.level.as_deref())?;

    let name = format!("{}{}", unit::TEST_PREFIX, args.device);
    // A request is one line, but an alert's JSON may have several.
    let argument = args.level.as_ref().map(|argument| argument.replace('\n', " "));
    let runner = ProgramRunner(Some(socket));
    smol::block_on(runner.run(name, job.program.clone(), argument)).map_err(program_failed)
}

fn run_directly(args: &RunDeviceArgs, settings: &ProgramSettings) -> CliResult<String> {
    let job = Job::find(settings, &args.device, args.level.as_deref())?;

    let user = if geteuid().is_root() { "root" } else { "your user" };
    errln!("Note: running the program as {user}. The server may have other permissions.");
    job.run().map_err(program_failed)
}

fn program_failed(error: ProgramError) -> CliError {
    CliError::other(error).with_code(ErrorCode::CommandFailed)
}
