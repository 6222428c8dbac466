//! `run-device`: runs the program configured for a device, a service check or alerts. It is called
//! by `solder-command@.service`, or by hand for debugging.
//!
//! A `ConfigCopy` is the configuration with which `solder.service` was started. Root saves it, so
//! that programs do not depend on a config file that someone is editing. It is incomplete if a
//! wrapper starts the server, because the server's flags and environment are then unknown.

use std::io::{self, BufRead as _, Read as _};
use std::os::fd::AsFd as _;
use std::os::unix::net::UnixStream;
use std::path::PathBuf;

use clap::Args;
use rustix::event::{PollFd, PollFlags, poll};
use rustix::fs::{FileType, fstat};
use rustix::io::retry_on_intr;
use solder_control::device::parse_level;
use solder_edge::devices::{HardwareKind, SensorSource};
use solder_edge::programs::{self, Program, alert, encode_response};
use solder_edge::services::HealthCheck;
use solder_server::config::{Flags, HostInfo, ProgramSettings, Sources};

use crate::support::systemd::config_copy::ConfigCopy;
use crate::{CliError, CliResult, print_line};

/// The longest request on standard input: a name and a level, or an alert.
const REQUEST_BYTES_MAX: u64 = 64 << 10;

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

/// Returns the settings in `copy` if it is complete and the caller `acts_for_service`, that is,
/// works on behalf of `solder.service`. Otherwise reads the settings as the service would, but
/// still prefers the config file's content in `copy`.
pub(crate) fn service_settings(
    flags: &Flags,
    copy: Option<&ConfigCopy>,
    acts_for_service: bool,
) -> CliResult<ProgramSettings> {
    if let Some(copy) = copy.filter(|copy| acts_for_service && copy.is_complete) {
        return copy.sources.program_settings().map_err(CliError::daemon);
    }

    let mut context = HostInfo::detect().map_err(CliError::daemon)?;
    let directory = context.environment.entry("CONFIGURATION_DIRECTORY".to_owned());
    directory.or_insert_with(|| "/etc/solder".to_owned());
    Sources::read(flags, &context, copy.map(|copy| &copy.sources))
        .and_then(|sources| sources.program_settings())
        .map_err(CliError::daemon)
}

pub(crate) fn run(args: &RunDeviceArgs) -> CliResult {
    let flags = Flags::from_pairs([("config-file", args.config_file.clone())]);
    if args.device != "-" {
        // By hand, this command tests the config file as it is now.
        let settings = service_settings(&flags, None, false)?;
        return print_line(run_program(&settings, &args.device, args.level.as_deref())?);
    }

    let copy = ConfigCopy::current();
    let acts_for_service =
        args.config_file.is_none() && copy.as_ref().is_some_and(is_called_by_service);
    let settings = service_settings(&flags, copy.as_ref(), acts_for_service)?;

    let mut request = String::new();
    let read = io::stdin().lock().take(REQUEST_BYTES_MAX).read_line(&mut request);
    read.map_err(|error| CliError::other(format!("cannot read standard input: {error}")))?;
    exit_with_server();

    let (device, level) = request.trim().split_once(' ').unwrap_or((request.trim(), ""));
    let result = run_program(&settings, device, Some(level).filter(|level| !level.is_empty()));
    if let Err(error) = &result {
        errln!("{device}: {error}");
    }
    print_line(encode_response(&result).trim_end())
}

/// Returns true if standard input is the service's command socket. A second server has its own
/// socket.
fn is_called_by_service(copy: &ConfigCopy) -> bool {
    let socket =
        copy.sources.program_settings().ok().and_then(|settings| settings.services.command_socket);
    let socket = socket.and_then(|path| path.canonicalize().ok());
    socket.is_some() && socket == stdin_socket_path()
}

fn stdin_socket_path() -> Option<PathBuf> {
    let socket = UnixStream::from(io::stdin().as_fd().try_clone_to_owned().ok()?);
    socket.local_addr().ok()?.as_pathname()?.canonicalize().ok()
}

/// Exits if the server closes the socket on standard input, for example because it has crashed.
/// That kills an output's program, whose process group `programs::run` ties to this process.
fn exit_with_server() {
    let file_type = fstat(io::stdin()).map(|stat| FileType::from_raw_mode(stat.st_mode));
    if file_type != Ok(FileType::Socket) {
        return;
    }

    std::thread::spawn(|| {
        // Without requested events, only a hangup or an error ends the wait.
        let stdin = io::stdin();
        let mut fds = [PollFd::new(&stdin, PollFlags::empty())];
        if retry_on_intr(|| poll(&mut fds, None)).is_ok() {
            std::process::exit(1);
        }
    });
}

/// The prefix that distinguishes a service from a device of the same name.
const SERVICE_PREFIX: &str = "service/";

/// Runs the program for `name`, and returns its output. `argument` is an output's level, or an
/// alert as JSON.
fn run_program(
    settings: &ProgramSettings,
    name: &str,
    argument: Option<&str>,
) -> CliResult<String> {
    if name == alert::NAME {
        let program = settings
            .on_alert
            .as_ref()
            .ok_or_else(|| CliError::other("this board's config file has no `on-alert`"))?;
        let test = serde_json::json!({
            "code": "test",
            "severity": "warning",
            "subject": settings.name,
            "board": settings.name,
            "details": "this is a test alert",
        });
        return Ok(smol::block_on(alert::run(program, argument.unwrap_or(&test.to_string())))?);
    }

    if let Some(name) = name.strip_prefix(SERVICE_PREFIX) {
        let service = settings.services.services.get(name);
        return match service.map(|service| &service.check) {
            Some(HealthCheck::Program(program)) => {
                Ok(smol::block_on(programs::run(program, None))?)
            }
            _ => Err(CliError::other(format!(
                "this board's config file has no service {name:?} with a check-command"
            ))),
        };
    }

    let devices = settings.devices.as_ref().map(|settings| &settings.devices);
    let device = devices.and_then(|devices| devices.get(name));
    let device = device.ok_or_else(|| {
        CliError::other(format!("this board's config file has no device {name:?}"))
    })?;
    let (program, level): (&Program, Option<String>) = match (&device.kind, argument) {
        (HardwareKind::Program(program), Some(argument)) => {
            (program, Some(parse_level(argument)?.to_string()))
        }
        (HardwareKind::Program(_), None) => {
            return Err(CliError::other(format!(
                "{name} is an output. Add a level, for example `{name} on`"
            )));
        }
        (HardwareKind::Sensor(sensor), argument) => match (&sensor.source, argument) {
            (SensorSource::Program(program), None) => (program, None),
            (SensorSource::Program(_), Some(_)) => {
                return Err(CliError::other(format!("{name} is a sensor, which cannot be set")));
            }
            (SensorSource::File(file), _) => {
                return Err(CliError::other(format!(
                    "{name} is the file {}, not a program",
                    file.display()
                )));
            }
        },
        _ => return Err(CliError::other(format!("{name} is {}, not a program", device.line))),
    };

    Ok(smol::block_on(programs::run(program, level.as_deref()))?)
}
