//! `run-device`: runs the program configured for a device, a service check or alerts.
//!
//! - A user runs `solder run-device blinds on` to debug a program.
//! - A server connects to its *command socket*. `solder-command@.service` then runs
//!   `solder run-device -`, which reads one request such as `blinds on` from standard input, and
//!   prints the response.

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
use solder_server::config::{Flags, ProgramSettings};

use crate::commands::edge::server_settings;
use crate::support::systemd::config_copy::ConfigCopy;
use crate::{CliError, CliResult, print_line};

/// The longest request on standard input: a name and a level, or an alert.
const REQUEST_BYTES_MAX: u64 = 64 << 10;

/// The prefix that distinguishes a service from a device of the same name.
const SERVICE_PREFIX: &str = "service/";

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

pub(crate) fn run(args: &RunDeviceArgs) -> CliResult {
    let flags = Flags::from_pairs([("config-file", args.config_file.clone())]);
    if args.device == "-" {
        return serve_request(&callers_settings(args, &flags)?);
    }

    // By hand, this command tests the config file as it is now.
    let settings = server_settings::from_flags(&flags, None)?;
    print_line(run_program(&settings, &args.device, args.level.as_deref())?)
}

/// The settings of the server that is connected to standard input.
fn callers_settings(args: &RunDeviceArgs, flags: &Flags) -> CliResult<ProgramSettings> {
    let copy = ConfigCopy::current();
    if args.config_file.is_none() && copy.as_ref().is_some_and(is_called_by_service) {
        server_settings::of_service(flags, copy.as_ref())
    } else {
        server_settings::from_flags(flags, copy.as_ref())
    }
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

fn serve_request(settings: &ProgramSettings) -> CliResult {
    let mut request = String::new();
    let read = io::stdin().lock().take(REQUEST_BYTES_MAX).read_line(&mut request);
    read.map_err(|error| CliError::other(format!("cannot read standard input: {error}")))?;
    exit_with_server();

    let (device, level) = request.trim().split_once(' ').unwrap_or((request.trim(), ""));
    let result = run_program(settings, device, Some(level).filter(|level| !level.is_empty()));
    if let Err(error) = &result {
        errln!("{device}: {error}");
    }
    print_line(encode_response(&result).trim_end())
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

/// Runs the program for `name`, and returns its output. `argument` is an output's level, or an
/// alert as JSON.
fn run_program(
    settings: &ProgramSettings,
    name: &str,
    argument: Option<&str>,
) -> CliResult<String> {
    if name == alert::NAME {
        send_alert(settings, argument)
    } else if let Some(service) = name.strip_prefix(SERVICE_PREFIX) {
        check_service(settings, service)
    } else {
        run_device(settings, name, argument)
    }
}

/// Sends the alert in `json`, or else a test alert.
fn send_alert(settings: &ProgramSettings, json: Option<&str>) -> CliResult<String> {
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
    Ok(smol::block_on(alert::run(program, json.unwrap_or(&test.to_string())))?)
}

fn check_service(settings: &ProgramSettings, name: &str) -> CliResult<String> {
    let service = settings.services.services.get(name);
    match service.map(|service| &service.check) {
        Some(HealthCheck::Program(program)) => Ok(smol::block_on(programs::run(program, None))?),
        _ => Err(CliError::other(format!(
            "this board's config file has no service {name:?} with a check-command"
        ))),
    }
}

/// Sets an output to the level in `argument`, or reads a sensor.
fn run_device(settings: &ProgramSettings, name: &str, argument: Option<&str>) -> CliResult<String> {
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
