//! Checks that the hardware and the programs in the config exist.
//!
//! The check does not claim or switch anything, so it is safe while a server is using the devices.

use std::collections::BTreeMap;
use std::path::PathBuf;

use super::hardware::{ChipBindings, Hardware, HardwareError, HiddenDir, SensorSource};
use super::settings::{DeviceConfig, DeviceSettings, HardwareKind};

/// A resource that the devices need and this machine lacks, or a conflict between two devices.
#[derive(Debug, thiserror::Error)]
pub enum HardwareProblem {
    /// `lines` maps the name of each affected device to its line.
    #[error("{error}, so these lines cannot be checked here: {}", list_lines(lines))]
    LinesUnavailable { error: HardwareError, lines: BTreeMap<String, String> },
    #[error("device {name}: {error}")]
    Device { name: String, error: HardwareError },
    #[error(
        "devices {first} and {second} have the same line ({first_line} is {second_line}). Only one \
         of them can work"
    )]
    SharedLine { first: String, first_line: String, second: String, second_line: String },
    #[error("device {name}: cannot use {path}: {dir}")]
    HiddenFile { name: String, path: PathBuf, dir: HiddenDir },
    #[error(
        "device {name}: a counter on an expander misses short pulses, especially without an \
         interrupt wire. Use a line of the board itself"
    )]
    CounterOnExpander { name: String },
}

fn list_lines(lines: &BTreeMap<String, String>) -> String {
    let lines: Vec<String> = lines.iter().map(|(name, line)| format!("{line} ({name})")).collect();
    lines.join(", ")
}

/// Returns all problems that would keep these devices from working on this machine.
pub fn check_hardware(settings: &DeviceSettings) -> Vec<HardwareProblem> {
    // Without bindings, a line that two chips have is reported even if the server knows which is meant.
    let hardware = Hardware::new(&settings.chips, ChipBindings::new());
    let mut problems = Vec::new();

    let lines = configured_lines(settings);
    let listed = hardware.lines();
    let can_check_lines = listed.is_ok();
    if let Err(error) = listed
        && !lines.is_empty()
    {
        problems.push(HardwareProblem::LinesUnavailable { error, lines });
    }

    let mut users_by_address = BTreeMap::new();
    for (name, device) in &settings.devices {
        if device.has_line() && !can_check_lines {
            continue;
        }

        problems.extend(check_suitability(&hardware, name, device));

        let mut addresses = match check_device(&hardware, device) {
            Ok(address) => Vec::from_iter(address),
            Err(error) => {
                problems.push(HardwareProblem::Device { name: name.clone(), error });
                continue;
            }
        };
        // A PWM channel also occupies its line.
        if !device.has_line() {
            addresses.extend(hardware.address(device));
        }

        let mut previous_user = None;
        for address in addresses {
            previous_user =
                users_by_address.insert(address, (name, &device.line)).or(previous_user);
        }

        // If both devices spell the line the same way, the config parser already reports the
        // conflict.
        if let Some((first, first_line)) = previous_user
            && *first_line != device.line
        {
            problems.push(HardwareProblem::SharedLine {
                first: first.clone(),
                first_line: first_line.clone(),
                second: name.clone(),
                second_line: device.line.clone(),
            });
        }
    }
    problems
}

/// Returns the line of each device that uses a GPIO chip.
fn configured_lines(settings: &DeviceSettings) -> BTreeMap<String, String> {
    let devices = settings.devices.iter().filter(|(_, device)| device.has_line());
    devices.map(|(name, device)| (name.clone(), device.line.clone())).collect()
}

/// Looks for a reason why a device would not work well, even if its hardware exists.
fn check_suitability(
    hardware: &Hardware,
    name: &str,
    device: &DeviceConfig,
) -> Option<HardwareProblem> {
    if device.counter.is_some() && hardware.is_on_expander(device) {
        return Some(HardwareProblem::CounterOnExpander { name: name.to_owned() });
    }

    let HardwareKind::Sensor(sensor) = &device.kind else { return None };
    let SensorSource::File(path) = &sensor.source else { return None };
    let dir = HiddenDir::of_installed_service(path)?;
    Some(HardwareProblem::HiddenFile { name: name.to_owned(), path: path.clone(), dir })
}

/// Checks one device. Returns the address of its line or PWM channel, if it has one.
fn check_device(
    hardware: &Hardware,
    device: &DeviceConfig,
) -> Result<Option<String>, HardwareError> {
    if let HardwareKind::Program(program) = &device.kind {
        program.check()?;
        return Ok(None);
    }
    hardware.locate(device)
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::time::Duration;

    use solder_program_runner::Program;

    use super::*;
    use crate::{GpioBackend, Pwm, PwmTarget, SensorConfig};

    fn program(words: &str) -> Program {
        Program::parse(words, Duration::from_secs(10)).expect("a program")
    }

    fn sensor(source: SensorSource) -> DeviceConfig {
        let sensor = SensorConfig {
            source,
            scale: 1.0,
            unit: String::new(),
            interval: Duration::from_secs(60),
            min_change: 0.0,
            offset: 0.0,
            plausible: 0.0..=1.0,
            retries: 0,
            max_age: None,
        };
        DeviceConfig::new("x", HardwareKind::Sensor(sensor))
    }

    fn input(line: &str) -> DeviceConfig {
        DeviceConfig::new(line, HardwareKind::Input(Duration::ZERO))
    }

    fn problems_of(devices: &[(&str, DeviceConfig)]) -> Vec<String> {
        let mut problems = check_hardware(&DeviceSettings {
            chips: GpioBackend::Simulated(Vec::new()),
            allows_free_lines: false,
            report_bytes_per_day: 0,
            capacity: crate::DeviceCounts::default(),
            devices: devices
                .iter()
                .map(|(name, device)| ((*name).to_owned(), device.clone()))
                .collect(),
            command_socket: None,
            location: None,
            trusts_clock: false,
        });

        // Whether temporary files are hidden depends on the machine that runs the tests.
        problems.retain(|problem| !matches!(problem, HardwareProblem::HiddenFile { .. }));
        problems.iter().map(ToString::to_string).collect()
    }

    #[test]
    fn accepts_existing_hardware() {
        let file = tempfile::NamedTempFile::new().expect("a temporary file");
        let blinds = HardwareKind::Program(program("/bin/sh left"));

        let problems = problems_of(&[
            ("blinds", DeviceConfig::new("/bin/sh", blinds)),
            ("button", input("GPIO5")),
            ("door", input("simulated:6")),
            ("level", sensor(SensorSource::Program(program("/bin/sh")))),
            ("warm", sensor(SensorSource::File(file.path().to_owned()))),
        ]);

        assert!(problems.is_empty(), "{problems:?}");
    }

    #[test]
    fn reports_a_line_that_is_shared_under_two_names() {
        let problems = problems_of(&[("button", input("GPIO5")), ("door", input("simulated:5"))]);

        let expected = "devices button and door have the same line (GPIO5 is simulated:5). Only \
                        one of them can work";
        assert_eq!(problems, [expected]);
    }

    #[test]
    fn reports_a_line_that_a_pwm_channel_has_under_another_name() {
        let period = Duration::from_millis(1);
        let pwm = Pwm { target: PwmTarget::Gpio(18), period, servo_range: None };
        let fan = DeviceConfig::new("GPIO18", HardwareKind::Pwm(pwm));

        let problems = problems_of(&[("door", input("simulated:18")), ("fan", fan)]);

        let expected = "devices door and fan have the same line (simulated:18 is GPIO18). Only one \
                        of them can work";
        assert_eq!(problems, [expected]);
    }

    #[test]
    fn reports_missing_hardware_with_its_device() {
        let dir = tempfile::TempDir::new().expect("a temporary directory");
        let script = dir.path().join("level");
        fs::write(&script, "#!/bin/sh\n").expect("free space");
        let script = script.display();

        let problems = problems_of(&[
            ("a", input("GPIO28")),
            ("b", sensor(SensorSource::File(dir.path().join("none")))),
            ("c", sensor(SensorSource::File(dir.path().to_owned()))),
            ("d", sensor(SensorSource::Program(program(&script.to_string())))),
            ("e", sensor(SensorSource::Program(program("/none/level")))),
        ]);

        let dir = dir.path().display();
        let expected = [
            "device a: there is no line \"GPIO28\"".to_owned(),
            format!("device b: cannot read {dir}/none: "),
            format!("device c: {dir} is a directory"),
            format!("device d: {script} is not executable. Run `sudo chmod +x {script}`"),
            "device e: cannot run /none/level: ".to_owned(),
        ];
        assert_eq!(problems.len(), expected.len(), "{problems:?}");
        for (problem, expected) in problems.iter().zip(&expected) {
            assert!(problem.starts_with(expected), "{problem}");
        }
    }
}
