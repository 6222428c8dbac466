//! `run-device`: runs the program configured for a device, a service check or alerts. It is called by
//! `solder-command@.service`, or by hand for debugging.

use std::io::{self, BufRead as _, Read as _};

use clap::Args;
use rustix::event::{PollFd, PollFlags, poll};
use rustix::fs::{FileType, fstat};
use rustix::io::retry_on_intr;
use solder_edge::devices::{HardwareKind, SensorSource, level};
use solder_edge::programs::{self, Program, alert, encode_response};
use solder_edge::services::HealthCheck;
use solder_server::config::{self, Flags, HostInfo, Settings};

use crate::{CliError, CliResult, print_line};

/// The longest request on standard input: a name and a level, or an alert.
const REQUEST_BYTES_MAX: u64 = 64 << 10;

#[derive(Args)]
pub(crate) struct RunDeviceArgs {
    /// The device's name in the config file, for example blinds. Use service/web to run the health check of the
    /// service web, or alert/send to send a test alert. With '-', read the name and level from a line on standard
    /// input.
    device: String,
    /// The level to set, for an output: on, off, or a percentage.
    level: Option<String>,
    /// Read this config file instead of the systemd service's config file.
    #[arg(long, value_name = "FILE")]
    config_file: Option<String>,
}

/// Reads the settings as the systemd service does, also when the command is run by hand.
pub(crate) fn service_settings<const N: usize>(
    flags: [(&'static str, Option<String>); N],
) -> CliResult<Settings> {
    let mut context = HostInfo::detect().map_err(CliError::daemon)?;
    let directory = context.environment.entry("CONFIGURATION_DIRECTORY".to_owned());
    directory.or_insert_with(|| "/etc/solder".to_owned());
    config::resolve(&Flags::from_pairs(flags), &context).map_err(CliError::daemon)
}

pub(crate) fn run(args: &RunDeviceArgs) -> CliResult {
    let settings = service_settings([("config-file", args.config_file.clone())])?;
    if args.device != "-" {
        return print_line(run_program(&settings, &args.device, args.level.as_deref())?);
    }
    let mut request = String::new();
    let read = io::stdin().lock().take(REQUEST_BYTES_MAX).read_line(&mut request);
    read.map_err(|error| format!("cannot read standard input: {error}"))?;
    exit_with_server();
    let (device, level) = request.trim().split_once(' ').unwrap_or((request.trim(), ""));
    let result = run_program(&settings, device, Some(level).filter(|level| !level.is_empty()));
    if let Err(error) = &result {
        errln!("{device}: {error}");
    }
    print_line(encode_response(&result).trim_end())
}

/// Exits if the server closes the socket on standard input, for example because it has crashed. That kills the program.
fn exit_with_server() {
    if fstat(io::stdin()).is_ok_and(|stat| FileType::from_raw_mode(stat.st_mode) == FileType::Socket) {
        std::thread::spawn(|| {
            // Without requested events, only a hangup or an error ends the wait.
            if retry_on_intr(|| poll(&mut [PollFd::new(&io::stdin(), PollFlags::empty())], None)).is_ok() {
                std::process::exit(1);
            }
        });
    }
}

/// The prefix that distinguishes a service from a device of the same name.
const SERVICE_PREFIX: &str = "service/";

fn run_program(settings: &Settings, name: &str, argument: Option<&str>) -> Result<String, String> {
    if name == alert::NAME {
        let program = settings.on_alert.as_ref().ok_or("this board's config file has no `on-alert`")?;
        let test = serde_json::json!({
            "code": "test", "severity": "warning", "subject": settings.name, "board": settings.name, "details": "this is a test alert",
        });
        return smol::block_on(alert::run(program, argument.unwrap_or(&test.to_string())));
    }
    if let Some(name) = name.strip_prefix(SERVICE_PREFIX) {
        let service = settings.services.services.get(name);
        return match service.map(|service| &service.check) {
            Some(HealthCheck::Program(program)) => smol::block_on(programs::run(program, None)),
            _ => Err(format!("this board's config file has no service {name:?} with a check-command")),
        };
    }
    let devices = settings.devices.as_ref().map(|settings| &settings.devices);
    let device = devices.and_then(|devices| devices.get(name));
    let device = device.ok_or_else(|| format!("this board's config file has no device {name:?}"))?;
    let (program, level): (&Program, Option<String>) = match (&device.kind, argument) {
        (HardwareKind::Program(program), Some(argument)) => (program, Some(level(argument)?.to_string())),
        (HardwareKind::Program(_), None) => {
            return Err(format!("{name} is an output. Add a level, for example `{name} on`"));
        }
        (HardwareKind::Sensor(sensor), argument) => match (&sensor.source, argument) {
            (SensorSource::Program(program), None) => (program, None),
            (SensorSource::Program(_), Some(_)) => {
                return Err(format!("{name} is a sensor, which cannot be set"));
            }
            (SensorSource::File(file), _) => {
                return Err(format!("{name} is the file {}, not a program", file.display()));
            }
        },
        _ => return Err(format!("{name} is {}, not a program", device.line)),
    };
    smol::block_on(programs::run(program, level.as_deref()))
}
