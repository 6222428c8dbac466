//! Finds the program that a name such as `blinds`, `service/web` or `alert/send` stands for.

use solder_cli::sections;
use solder_cli_base::{CliError, CliResult, ErrorCode};
use solder_config::ProgramSettings;
use solder_device_logic::parse_level;
use solder_device_runtime::{HardwareKind, SensorSource};
use solder_program_runner::{Program, ProgramError, alert};

use crate::settings::HasDevices as _;

/// The prefix that distinguishes a service from a device of the same name.
const SERVICE_PREFIX: &str = "service/";

/// One run of a configured program.
pub(super) struct Job {
    pub(super) program: Program,
    input: Input,
}

enum Input {
    /// A sensor gets no input.
    Nothing,
    /// Neither does a health check, but it explains a failure on its standard output.
    HealthCheck,
    Level(String),
    /// An alert as JSON.
    Alert(String),
    /// The program does not run. Only its file is checked.
    FileCheck,
}

impl Job {
    /// `argument` is an output's level, or an alert as JSON.
    pub(super) fn find(
        settings: &ProgramSettings,
        name: &str,
        argument: Option<&str>,
    ) -> CliResult<Job> {
        if name == alert::NAME {
            alert_job(settings, argument)
        } else if name == alert::CHECK_NAME {
            Ok(Job { input: Input::FileCheck, ..alert_job(settings, None)? })
        } else if let Some(service) = name.strip_prefix(SERVICE_PREFIX) {
            // A request is split at its first space, but an ID may have spaces.
            let id = format!("{service} {}", argument.unwrap_or_default());
            health_check_job(settings, id.trim_end())
        } else {
            device_job(settings, name, argument)
        }
    }

    /// Runs the program as a child of this process, and returns its output.
    pub(super) fn run(&self) -> Result<String, ProgramError> {
        match &self.input {
            Input::Nothing => smol::block_on(solder_program_runner::run(&self.program, None)),
            Input::HealthCheck => smol::block_on(solder_program_runner::run_check(&self.program)),
            Input::Level(level) => {
                smol::block_on(solder_program_runner::run(&self.program, Some(level)))
            }
            Input::Alert(json) => smol::block_on(alert::run(&self.program, json)),
            Input::FileCheck => match self.program.check() {
                Ok(()) => Ok(String::new()),
                Err(error) => Err(ProgramError::UnitCannotStart { message: error.to_string() }),
            },
        }
    }
}

/// Sends the alert in `json`, or else a test alert.
fn alert_job(settings: &ProgramSettings, json: Option<&str>) -> CliResult<Job> {
    let program = settings.on_alert.as_ref().ok_or_else(|| {
        CliError::other("this board's config file has no `on-alert`").with_code(ErrorCode::NotFound)
    })?;

    let test = serde_json::json!({
        "code": "test",
        "severity": "warning",
        "subject": settings.name,
        "board": settings.name,
        "details": "this is a test alert",
    });
    let json = json.map_or_else(|| test.to_string(), str::to_owned);
    Ok(Job { program: program.clone(), input: Input::Alert(json) })
}

fn health_check_job(settings: &ProgramSettings, name: &str) -> CliResult<Job> {
    match sections().health_check(settings, name) {
        Some(program) => Ok(Job { program: program.clone(), input: Input::HealthCheck }),
        None => Err(CliError::other(format!(
            "this board's config file has no service {name:?} with a check-command"
        ))
        .with_code(ErrorCode::NotFound)),
    }
}

/// Sets an output to the level in `argument`, or reads a sensor.
fn device_job(settings: &ProgramSettings, name: &str, argument: Option<&str>) -> CliResult<Job> {
    let devices = settings.devices().map(|settings| &settings.devices);
    let device = devices.and_then(|devices| devices.get(name));
    let device = device.ok_or_else(|| {
        CliError::other(format!("this board's config file has no device {name:?}"))
            .with_code(ErrorCode::NotFound)
    })?;

    let (program, input) = match (&device.kind, argument) {
        (HardwareKind::Program(program), Some(argument)) => {
            (program, Input::Level(parse_level(argument)?.to_string()))
        }
        (HardwareKind::Program(_), None) => {
            return Err(CliError::other(format!(
                "{name} is an output. Add a level, for example `{name} on`"
            )));
        }
        (HardwareKind::Sensor(sensor), argument) => match (&sensor.source, argument) {
            (SensorSource::Program(program), None) => (program, Input::Nothing),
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

    Ok(Job { program: program.clone(), input })
}
