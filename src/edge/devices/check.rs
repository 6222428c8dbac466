//! Checks that the hardware and the programs in the config exist.
//!
//! The check does not claim or switch anything, so it is safe while a server is using the devices.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use super::hardware::Hardware;
use super::settings::{DeviceSettings, HardwareKind};
use crate::programs::Program;

/// Returns one message for each resource that the devices need and this machine lacks, and for each
/// line conflict.
pub fn check_hardware(settings: &DeviceSettings) -> Vec<String> {
    let hardware = Hardware::new(&settings.chips);
    let mut faults = Vec::new();
    let mut lines = settings.devices.iter().filter(|(_, device)| device.has_line()).peekable();
    let list_error = hardware.lines().err().filter(|_| lines.peek().is_some());
    if let Some(error) = &list_error {
        let lines: Vec<String> =
            lines.map(|(name, device)| format!("{} ({name})", device.line)).collect();
        faults
            .push(format!("{error}, so these lines cannot be checked here: {}", lines.join(", ")));
    }
    let mut users: BTreeMap<String, (&str, &str)> = BTreeMap::new();
    for (name, device) in &settings.devices {
        let found = match &device.kind {
            _ if device.has_line() && list_error.is_some() => continue,
            HardwareKind::Program(program) => check_program(program).map(|()| None),
            _ => hardware.locate(device),
        };
        let address =
            found.map_err(|fault| faults.push(format!("device {name}: {fault}"))).ok().flatten();
        // `insert` returns the earlier device that has the same line, if any.
        let (own_line, other) =
            (&device.line, address.and_then(|address| users.insert(address, (name, &device.line))));
        // If both devices spell the line the same way, the config parser already reports the
        // conflict.
        if let Some((other, line)) = other.filter(|(_, line)| line != own_line) {
            faults.push(format!(
                "devices {other} and {name} have the same line ({line} is {own_line}). Only one of them can \
                 work"
            ));
        }
    }
    faults
}

pub(super) fn check_program(program: &Program) -> Result<(), String> {
    check_file(Path::new(program.argv.first().map_or("", String::as_str)), true)
}

/// Checks that the file of a sensor or a program exists, and that a program is executable.
pub(super) fn check_file(path: &Path, is_program: bool) -> Result<(), String> {
    let (file, verb) = (path.display(), if is_program { "run" } else { "read" });
    let metadata = fs::metadata(path).map_err(|error| format!("cannot {verb} {file}: {error}"))?;
    let is_executable = metadata.permissions().mode() & 0o111 != 0;
    Err(match is_program {
        true if !metadata.is_file() => format!("{file} is not a program"),
        true if !is_executable => format!("{file} is not executable. Run `sudo chmod +x {file}`"),
        false if metadata.is_dir() => {
            format!("{file} is a directory, not a file that contains a number")
        }
        _ => return Ok(()),
    })
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::devices::{DeviceConfig, GpioBackend, SensorConfig, SensorSource};

    fn program(words: &str) -> Program {
        Program::parse(words, Duration::from_secs(10)).expect("a program")
    }

    fn sensor(source: SensorSource) -> DeviceConfig {
        let interval = Duration::from_secs(60);
        DeviceConfig::new(
            "x",
            HardwareKind::Sensor(SensorConfig {
                source,
                scale: 1.0,
                unit: String::new(),
                interval,
                min_change: 0.0,
                offset: 0.0,
                plausible: 0.0..=1.0,
                retries: 0,
            }),
        )
    }

    fn faults(devices: &[(&str, DeviceConfig)]) -> Vec<String> {
        check_hardware(&DeviceSettings {
            chips: GpioBackend::Simulated(Vec::new()),
            allows_free_lines: false,
            report_bytes_per_day: 0,
            devices: devices
                .iter()
                .map(|(name, device)| ((*name).to_owned(), device.clone()))
                .collect(),
            command_socket: None,
            location: None,
            trusts_clock: false,
        })
    }

    #[test]
    fn what_is_there_is_no_fault() {
        let file = tempfile::NamedTempFile::new().expect("a temporary file");
        let input = |line| DeviceConfig::new(line, HardwareKind::Input(Duration::ZERO));
        let blinds = HardwareKind::Program(program("/bin/sh left"));
        assert_eq!(
            faults(&[
                ("blinds", DeviceConfig::new("/bin/sh", blinds)),
                ("button", input("GPIO5")),
                ("door", input("simulated:6")),
                ("level", sensor(SensorSource::Program(program("/bin/sh")))),
                ("warm", sensor(SensorSource::File(file.path().to_owned()))),
            ]),
            [""; 0]
        );
        assert_eq!(
            faults(&[("button", input("GPIO5")), ("door", input("simulated:5"))]),
            [
                "devices button and door have the same line (GPIO5 is simulated:5). Only one of them can work"
            ]
        );
    }

    #[test]
    fn what_is_missing_is_named_with_its_device() {
        let dir = tempfile::TempDir::new().expect("a temporary directory");
        let plain = dir.path().join("level");
        fs::write(&plain, "#!/bin/sh\n").expect("room");
        let plain = plain.display();
        let found = faults(&[
            ("a", DeviceConfig::new("GPIO28", HardwareKind::Input(Duration::ZERO))),
            ("b", sensor(SensorSource::File(dir.path().join("none")))),
            ("c", sensor(SensorSource::File(dir.path().to_owned()))),
            ("d", sensor(SensorSource::Program(program(&plain.to_string())))),
            ("e", sensor(SensorSource::Program(program("/none/level")))),
        ]);
        let folder = dir.path().display();
        let expected = [
            "device a: there is no line \"GPIO28\"".to_owned(),
            format!("device b: cannot read {folder}/none: "),
            format!("device c: {folder} is a directory"),
            format!("device d: {plain} is not executable. Run `sudo chmod +x {plain}`"),
            "device e: cannot run /none/level: ".to_owned(),
        ];
        assert_eq!(found.len(), expected.len(), "{found:?}");
        for (fault, expected) in found.iter().zip(&expected) {
            assert!(fault.starts_with(expected), "{fault}");
        }
    }
}
