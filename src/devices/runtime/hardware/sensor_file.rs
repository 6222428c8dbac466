//! Reads the number in a sensor's file, and recognizes the ways in which 1-Wire thermometers fail.
//! Reading blocks. The file has one of these forms:
//!
//! ```text
//!   21562                                      a file of /sys, in thousandths of a degree
//!
//!   58 01 4b 46 7f ff 0c 10 1c : crc=1c YES    `w1_slave`: a 1-Wire thermometer's bytes,
//!   58 01 4b 46 7f ff 0c 10 1c t=21500         their checksum, and the decoded value
//!
//!   21,5 °C                                    a file written by a script
//! ```

use std::fs::File;
use std::io::{self, Read as _};
use std::os::unix::fs::{FileTypeExt as _, OpenOptionsExt as _};
use std::path::Path;
use std::time::{Duration, Instant};

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use solder_base::input;

use super::error::{FileProblem, SensorError};
use super::sandbox::HiddenDir;
use super::sensor_number::parse_number;
use super::sensor_ranges::check_one_wire;
use crate::units::Unit;

/// How long reading a sensor's file may take. A 1-Wire bus needs almost a second for each
/// thermometer.
pub(super) const FILE_TIME_LIMIT: Duration = Duration::from_secs(10);

/// Larger than any sensor value. The limit matters if the file is not a sensor.
const FILE_BYTES_MAX: u64 = 4096;

/// The first two digits of the names of 1-Wire thermometers: DS18S20, DS1822, DS18B20, DS1825,
/// DS28EA00.
const THERMOMETER_FAMILIES: [&str; 5] = ["10", "22", "28", "3b", "42"];

/// The MAX31850, which reads a thermocouple, shares this family with the DS1825.
const THERMOCOUPLE_FAMILY: &str = "3b-";

/// The MAX31850 sets the top bit of this byte of `w1_slave`, its configuration register.
const CONFIGURATION_BYTE: usize = 4;

/// The rest of a thermometer's name is a 48-bit serial number in hexadecimal.
const SERIAL_DIGITS: usize = 12;

/// The value that a 1-Wire thermometer returns between power-on and its first measurement, in
/// thousandths of a degree.
const POWER_ON_VALUE: f64 = 85_000.0;

/// A 1-Wire thermometer's reading of 85 °C is accepted only if the previous reading was this close
/// to it. A boiler can really have 85 °C, but a larger jump within one interval indicates a loose
/// contact.
const POWER_ON_MARGIN: f64 = 10_000.0;

/// Reads the number in a file, and its unit. `previous` is the number of the previous read.
pub(super) fn read_value(
    file: &Path,
    previous: Option<f64>,
) -> Result<(f64, Option<Unit>), SensorError> {
    let result = match read_text(file) {
        Ok(text) => parse(file, &text, previous).map(|number| (number, Unit::of(&text))),
        Err(error) => Err(explain_failed_read(file, error)),
    };
    result.map_err(|problem| SensorError::File { path: file.to_owned(), problem })
}

fn explain_failed_read(file: &Path, error: io::Error) -> FileProblem {
    if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::PermissionDenied)
        && let Some(dir) = HiddenDir::of_installed_service(file)
    {
        FileProblem::Hidden(dir)
    } else if error.kind() == io::ErrorKind::NotFound {
        FileProblem::Missing
    } else if error.raw_os_error() == Some(libc::EIO) && is_thermometer(file) {
        FileProblem::NoResponse
    } else {
        FileProblem::Unreadable(error)
    }
}

/// Parses the content of a sensor's file, and rejects the known failures of 1-Wire thermometers.
fn parse(file: &Path, text: &str, previous: Option<f64>) -> Result<f64, FileProblem> {
    if input::unquote(text).is_empty() {
        // The 1-Wire driver returns an empty file after a wrong checksum.
        return Err(if is_thermometer(file) {
            FileProblem::NoResponse
        } else {
            FileProblem::Empty
        });
    }

    let one_wire = text.split_once("crc=");
    if let Some((bytes, checksum)) = one_wire {
        check_transmission(bytes, checksum)?;
    }

    let number = match text.rsplit_once("t=") {
        Some((_, value)) => parse_number(value)?,
        None => parse_number(text)?,
    };

    let may_be_thermocouple = match (thermometer_id(file), one_wire) {
        (Some(id), _) => id.starts_with(THERMOCOUPLE_FAMILY),
        (None, Some((bytes, _))) => has_thermocouple_bit(bytes),
        (None, None) => return Ok(number),
    };
    check_one_wire(number / 1000.0, may_be_thermocouple)?;

    let has_jumped = previous.is_none_or(|previous| (number - previous).abs() > POWER_ON_MARGIN);
    if number == POWER_ON_VALUE && has_jumped {
        return Err(FileProblem::PowerLoss);
    }
    Ok(number)
}

fn has_thermocouple_bit(bytes: &str) -> bool {
    let configuration = bytes.split_whitespace().nth(CONFIGURATION_BYTE).unwrap_or_default();
    u8::from_str_radix(configuration, 16).is_ok_and(|byte| byte & 0x80 != 0)
}

/// Checks the texts before and after `crc=` in a `w1_slave` file.
fn check_transmission(bytes: &str, checksum: &str) -> Result<(), FileProblem> {
    let verdict = checksum.split_whitespace().nth(1);
    if verdict != Some("YES") {
        return Err(FileProblem::WrongChecksum);
    }

    // A grounded data line passes the checksum test, because the checksum of zeros is zero.
    if bytes.split_whitespace().all(|byte| matches!(byte, "00" | ":")) {
        return Err(FileProblem::Grounded);
    }
    Ok(())
}

/// Reads a file in any encoding. A degree sign in another encoding is no reason to reject the
/// number.
fn read_text(path: &Path) -> io::Result<String> {
    // A pipe or a serial port that stays silent must not occupy this thread forever.
    let file = File::options().read(true).custom_flags(libc::O_NONBLOCK).open(path)?;
    let is_pipe = file.metadata()?.file_type().is_fifo();
    let deadline = Instant::now() + FILE_TIME_LIMIT;

    // A pipe that has no writer yet would look empty.
    if is_pipe {
        wait_readable(&file, deadline)?;
    }

    let mut reader = file.take(FILE_BYTES_MAX);
    let mut bytes = Vec::new();
    while let Err(error) = reader.read_to_end(&mut bytes) {
        if error.kind() != io::ErrorKind::WouldBlock || Instant::now() > deadline {
            return Err(error);
        }
        wait_readable(reader.get_ref(), deadline)?;
    }

    Ok(input::decode_text(&bytes).unwrap_or_else(|_| String::from_utf8_lossy(&bytes).into_owned()))
}

fn wait_readable(file: &File, deadline: Instant) -> io::Result<()> {
    let remaining = deadline.saturating_duration_since(Instant::now());
    let timeout = Timespec::try_from(remaining).ok();

    let ready_files = poll(&mut [PollFd::new(file, PollFlags::IN)], timeout.as_ref())?;
    if ready_files == 0 {
        return Err(io::ErrorKind::TimedOut.into());
    }
    Ok(())
}

fn is_thermometer(file: &Path) -> bool {
    thermometer_id(file).is_some()
}

/// Returns the ID of the 1-Wire thermometer that a file belongs to, in lower case. Once links are
/// resolved, its files are below a directory such as `28-0316a2790dd1`. This includes its `hwmon`
/// files.
fn thermometer_id(file: &Path) -> Option<String> {
    let path = file.canonicalize().unwrap_or_else(|_| file.to_owned());
    let mut parts = path.iter().map(|part| part.to_string_lossy().to_ascii_lowercase());
    parts.rfind(|part| is_thermometer_id(part))
}

pub(super) fn is_thermometer_id(name: &str) -> bool {
    let Some((family, serial)) = name.split_once('-') else { return false };

    let is_serial =
        serial.len() == SERIAL_DIGITS && serial.bytes().all(|byte| byte.is_ascii_hexdigit());
    is_serial && THERMOMETER_FAMILIES.contains(&family.to_ascii_lowercase().as_str())
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::symlink;
    use std::path::PathBuf;

    use tempfile::TempDir;

    use super::*;

    fn read_number(file: &Path, previous: Option<f64>) -> Result<f64, SensorError> {
        read_value(file, previous).map(|(number, _)| number)
    }

    fn write_file(dir: &TempDir, name: &str, text: impl AsRef<[u8]>) -> PathBuf {
        let path = dir.path().join(name);
        fs::create_dir_all(path.parent().expect("a parent directory")).expect("free space");
        fs::write(&path, text).expect("free space");
        path
    }

    #[track_caller]
    fn assert_rejected(file: &Path, previous: Option<f64>, expected: &str) {
        let error = read_number(file, previous).expect_err(expected).to_string();
        assert!(error.starts_with(&format!("{} ", file.display())), "{error}");
        assert!(error.contains(expected), "{error}");
    }

    #[test]
    fn rejects_the_power_on_value_of_a_thermometer() {
        let dir = TempDir::new().expect("a temporary directory");
        let response =
            "50 05 4b 46 7f ff 0c 10 1c : crc=1c YES\n50 05 4b 46 7f ff 0c 10 1c t=85000\n";
        let device = "devices/w1_bus_master1/28-0316a2790dd1";

        for (name, text) in [
            ("copy", response),
            (&*format!("{device}/temperature"), "85000\n"),
            ("devices/w1_bus_master1/3B-0316a2790dd1/w1_slave", response),
            (&format!("{device}/hwmon/hwmon2/temp1_input"), "85000\n"),
        ] {
            let file = write_file(&dir, name, text);
            for previous in [None, Some(21_500.0), Some(74_999.0)] {
                assert_rejected(&file, previous, "losing power");
            }

            // After a similar reading, as on a boiler, 85 °C is a real temperature.
            for previous in [75_000.0, 85_000.0, 95_000.0] {
                assert_eq!(read_number(&file, Some(previous)).unwrap(), 85_000.0, "{name}");
            }
        }

        symlink(dir.path().join(device), dir.path().join("boiler")).expect("free space");
        assert_rejected(&dir.path().join("boiler/temperature"), None, "losing power");
    }

    #[test]
    fn rejects_a_temperature_that_a_thermometer_cannot_measure() {
        let dir = TempDir::new().expect("a temporary directory");
        let response = "ff 07 4b 46 7f ff 01 10 2f : crc=2f YES\nff 07 4b 46 7f ff 01 10 2f t=";

        for (name, start) in [
            ("copy", response),
            ("28-0316a2790dd1/w1_slave", response),
            ("10-0316a2790dd1/temperature", ""),
            ("42-0316a2790dd1/hwmon/hwmon2/temp1_input", ""),
        ] {
            let file = |number: i32| write_file(&dir, name, format!("{start}{number}\n"));

            assert_rejected(&file(127_937), Some(124_000.0), "127.9 °C");
            assert_rejected(&file(127_500), None, "127.5 °C, but the chip measures only");
            assert_rejected(&file(-127_000), None, "-127.0 °C");
            for number in [-55_000, 125_000] {
                assert_eq!(read_number(&file(number), None).unwrap(), f64::from(number));
            }
        }
    }

    #[test]
    fn a_thermocouple_has_a_wider_range() {
        let dir = TempDir::new().expect("a temporary directory");
        let response = "80 25 50 18 f0 ff ff ff 5a : crc=5a YES\n80 25 50 18 f0 ff ff ff 5a t=";

        for (name, start) in [("copy", response), ("3B-0316a2790dd1/temperature", "")] {
            let file = |number: i32| write_file(&dir, name, format!("{start}{number}\n"));

            for number in [-196_000, 127_750, 1_300_000] {
                assert_eq!(read_number(&file(number), None).unwrap(), f64::from(number));
            }
            // An open thermocouple, and the failed measurement of a DS1825.
            assert_rejected(&file(2_047_750), None, "Check its wiring");
            assert_rejected(&file(127_937), None, "Check its power supply");
        }
    }

    #[test]
    fn accepts_85_degrees_from_other_sensors() {
        let dir = TempDir::new().expect("a temporary directory");

        // A processor may have 85 °C at any time, and so may a thermocouple on a 1-Wire bus.
        for name in
            ["class/thermal/thermal_zone0/temp", "26-0316a2790dd1/x", "28-12/x", "2026-12-28/x"]
        {
            let file = write_file(&dir, name, "85000\n");
            assert_eq!(read_number(&file, None).unwrap(), 85_000.0, "{name}");
        }
    }

    #[test]
    fn rejects_a_response_that_the_bus_has_damaged() {
        let dir = TempDir::new().expect("a temporary directory");
        let bad = "58 01 4b 46 7f ff 0c 10 1c : crc=3a NO\n58 01 4b 46 7f ff 0c 10 1c t=21500\n";

        let damaged = write_file(&dir, "w1_slave", bad);
        assert_rejected(&damaged, Some(21_500.0), "wrong checksum");

        let good = write_file(&dir, "w1_slave", bad.replace("3a NO", "1c YES"));
        assert_eq!(read_number(&good, None).unwrap(), 21_500.0);

        let zeros = "00 00 00 00 00 00 00 00 00";
        let shorted = write_file(&dir, "w1_slave", format!("{zeros} : crc=00 YES\n{zeros} t=0\n"));
        assert_rejected(&shorted, None, "shorted to ground");
    }

    #[test]
    fn an_empty_file_of_a_thermometer_points_to_the_cable() {
        let dir = TempDir::new().expect("a temporary directory");

        for name in ["28-0316a2790dd1/w1_slave", "28-0316a2790dd1/temperature"] {
            assert_rejected(&write_file(&dir, name, ""), None, "Check the cable");
        }
    }

    #[test]
    fn explains_why_a_file_has_no_number() {
        let dir = TempDir::new().expect("a temporary directory");

        assert_rejected(&dir.path().join("none"), None, "does not exist");
        assert_rejected(dir.path(), None, "cannot be read: ");

        for text in ["", "\n", "\u{feff}"] {
            let file = write_file(&dir, "level", text);
            assert_rejected(&file, None, "is empty");
        }

        let file = write_file(&dir, "level", "sensor timeout\n");
        assert_rejected(&file, None, "contains \"sensor timeout\", which is not a number");
    }

    #[test]
    fn reads_any_encoding() {
        let dir = TempDir::new().expect("a temporary directory");
        let utf16: Vec<u8> =
            "\u{feff}21,5 °C\r\n".encode_utf16().flat_map(u16::to_le_bytes).collect();

        for bytes in [utf16, b"\xef\xbb\xbf21.5\r\n".to_vec(), b"21.5 \xb0C\n".to_vec()] {
            let file = write_file(&dir, "level", &bytes);
            assert_eq!(read_number(&file, None).unwrap(), 21.5, "{bytes:?}");
        }
    }
}
