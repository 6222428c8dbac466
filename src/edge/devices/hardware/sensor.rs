//! The kinds of sensor, and how to read them: from the kernel's files, from files that programs
//! write, and from the output of programs.
//!
//! A new kind is a variant of [`SensorSource`] and a row in the config parser's table of kinds. The
//! controller, MQTT and the web UI see only a number and a unit.
//!
//! ```text
//!   21562                                      a file of /sys, in thousandths of a degree
//!
//!   58 01 4b 46 7f ff 0c 10 1c : crc=1c YES    `w1_slave`: a 1-Wire thermometer's bytes, and the decoded value
//!   58 01 4b 46 7f ff 0c 10 1c t=21500
//!
//!   21,5 °C                                    a file written by a script
//! ```

use std::fs::File;
use std::io::{self, Read as _};
use std::ops::RangeInclusive;
use std::os::unix::fs::{FileTypeExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use solder_base::input;
use solder_control::device::controller::SensorSpec;

use super::SYSFS_ROOT;
use super::error::{FileProblem, HardwareError, InvalidNumber, SensorError};
use super::sensor_channels::{self, SensorChannel, SensorNameError};
use crate::devices::check::{check_program, check_sensor_file};
use crate::programs::{Program, ProgramRunner};

/// How long reading a sensor's file may take. A 1-Wire bus needs almost a second for each
/// thermometer.
const FILE_TIME_LIMIT: Duration = Duration::from_secs(10);

/// Larger than any sensor value. The limit matters if the file is not a sensor.
const FILE_BYTES_MAX: u64 = 4096;

/// The first two digits of the names of 1-Wire thermometers: DS18S20, DS1822, DS18B20, DS1825,
/// DS28EA00.
const THERMOMETER_FAMILIES: [&str; 5] = ["10", "22", "28", "3b", "42"];

/// The value that a 1-Wire thermometer returns between power-on and its first measurement, in
/// thousandths of a degree.
const POWER_ON_VALUE: f64 = 85_000.0;

/// A 1-Wire thermometer's reading of 85 °C is accepted only if the previous reading was this close
/// to it. A boiler can really have 85 °C, but a larger jump within one interval indicates a loose
/// contact.
const POWER_ON_MARGIN: f64 = 10_000.0;

/// Units are short. A longer text after the number is more likely an error message.
const UNIT_CHARS_MAX: usize = 8;

/// The result of one read, before the scale and the offset from the config apply.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(in crate::devices) struct Measurement {
    /// The number as it was read.
    pub(in crate::devices) raw: f64,
    /// The number with the kernel's scale and offset.
    pub(in crate::devices) scaled: f64,
}

impl Measurement {
    fn unscaled(raw: f64) -> Measurement {
        Measurement { raw, scaled: raw }
    }
}

/// A device whose state is a number that is read periodically.
#[derive(Clone, Debug, PartialEq)]
pub struct SensorConfig {
    pub source: SensorSource,
    /// The number is multiplied by this.
    pub scale: f64,
    /// This is added after scaling.
    pub offset: f64,
    /// A value outside this range counts as a failed read.
    pub plausible: RangeInclusive<f64>,
    pub retries: u32,
    pub unit: String,
    pub interval: Duration,
    /// Smaller changes are not published.
    pub min_change: f64,
}

/// The kinds of sensor, by where their number comes from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SensorSource {
    /// A file that the kernel or a program updates, or the name of a kernel sensor such as
    /// `bme280/temperature`.
    File(PathBuf),
    /// A program that prints the number.
    Program(Program),
}

/// Settings hold no `NaN`.
impl Eq for SensorConfig {}

impl SensorConfig {
    /// Applies the scale and the offset, and rejects an implausible result.
    pub(in crate::devices) fn convert(&self, number: f64) -> Result<f64, SensorError> {
        let value = number * self.scale + self.offset;
        if self.plausible.contains(&value) {
            Ok(value)
        } else {
            Err(SensorError::Implausible(value))
        }
    }

    pub(in crate::devices) fn spec(self) -> SensorSpec {
        let SensorConfig { source, unit, interval, min_change, retries, .. } = self;
        let (is_program, time_limit) = match source {
            SensorSource::File(_) => (false, FILE_TIME_LIMIT),
            SensorSource::Program(program) => (true, program.time_limit),
        };
        SensorSpec { unit, interval, time_limit, min_change, retries, is_program }
    }
}

impl SensorSource {
    /// Checks that the sensor exists, without reading it.
    pub(super) fn check(&self) -> Result<(), HardwareError> {
        match self {
            SensorSource::File(file) if file.is_absolute() => check_sensor_file(file),
            SensorSource::File(name) => named_channel(name).map(drop).map_err(HardwareError::from),
            SensorSource::Program(program) => check_program(program),
        }
    }

    /// Reads the sensor. `previous` is the raw number of the previous read.
    pub(in crate::devices) async fn read(
        self,
        runner: ProgramRunner,
        name: String,
        previous: Option<f64>,
    ) -> Result<Measurement, SensorError> {
        match self {
            // A sensor on a slow bus takes up to a second, and one on a broken bus may never
            // return.
            SensorSource::File(file) => smol::unblock(move || read_scaled(&file, previous)).await,
            SensorSource::Program(program) => match &*runner.run(name, program, None).await? {
                "" => Err(SensorError::NoOutput),
                text => parse_number(text)
                    .map(Measurement::unscaled)
                    .map_err(SensorError::InvalidOutput),
            },
        }
    }
}

/// A relative path that does not exist is the name of a sensor. It is looked up for each read,
/// because a driver may be loaded later.
fn named_channel(file: &Path) -> Result<Option<SensorChannel>, SensorNameError> {
    let is_name = file.is_relative() && !file.exists();
    is_name
        .then(|| sensor_channels::find(Path::new(SYSFS_ROOT), &file.to_string_lossy()))
        .transpose()
}

fn read_scaled(file: &Path, previous: Option<f64>) -> Result<Measurement, SensorError> {
    let Some(channel) = named_channel(file)? else {
        return read_number(file, previous).map(Measurement::unscaled);
    };
    let raw = read_number(&channel.file, previous)?;
    Ok(Measurement { raw, scaled: (raw + channel.offset) * channel.scale })
}

fn read_number(file: &Path, previous: Option<f64>) -> Result<f64, SensorError> {
    let read = read(file).map_err(|error| match error.kind() {
        io::ErrorKind::NotFound => FileProblem::Missing,
        _ => FileProblem::Unreadable(error),
    });
    read.and_then(|text| parse(file, &text, previous))
        .map_err(|problem| SensorError::File { path: file.to_owned(), problem })
}

/// Parses the content of a sensor's file, and rejects the known failures of 1-Wire thermometers.
fn parse(file: &Path, text: &str, previous: Option<f64>) -> Result<f64, FileProblem> {
    let one_wire = text.split_once("crc=");
    // A grounded data line passes the checksum test, because the checksum of zeros is zero.
    let is_zero = |bytes: &str| bytes.split_whitespace().all(|byte| matches!(byte, "00" | ":"));
    let number = match one_wire {
        _ if input::unquote(text).is_empty() => return Err(FileProblem::Empty),
        Some((_, crc)) if crc.split_whitespace().nth(1) != Some("YES") => {
            return Err(FileProblem::WrongChecksum);
        }
        Some((bytes, _)) if is_zero(bytes) => return Err(FileProblem::Grounded),
        _ => text.rsplit_once("t=").map_or(text, |(_, number)| number),
    };
    let number = parse_number(number)?;
    let is_sudden = number == POWER_ON_VALUE
        && previous.is_none_or(|previous| (number - previous).abs() > POWER_ON_MARGIN);
    if is_sudden && (one_wire.is_some() || is_thermometer(file)) {
        Err(FileProblem::PowerLoss)
    } else {
        Ok(number)
    }
}

/// Reads a file in any encoding. A degree sign in another encoding is no reason to reject the
/// number.
fn read(file: &Path) -> io::Result<String> {
    let mut bytes = Vec::new();
    let mut file =
        File::options().read(true).custom_flags(libc::O_NONBLOCK).open(file)?.take(FILE_BYTES_MAX);
    let is_pipe = file.get_ref().metadata()?.file_type().is_fifo();
    let deadline = Instant::now() + FILE_TIME_LIMIT;
    // A pipe or a serial port that stays silent must not occupy this thread forever.
    let wait = |file: &File| {
        let timeout = Timespec::try_from(deadline.saturating_duration_since(Instant::now())).ok();
        let ready = poll(&mut [PollFd::new(file, PollFlags::IN)], timeout.as_ref())?;
        if ready == 0 { Err(io::Error::from(io::ErrorKind::TimedOut)) } else { Ok(()) }
    };
    if is_pipe {
        wait(file.get_ref())?;
    }
    while let Err(error) = file.read_to_end(&mut bytes) {
        if error.kind() != io::ErrorKind::WouldBlock || Instant::now() > deadline {
            return Err(error);
        }
        wait(file.get_ref())?;
    }
    Ok(input::decode_text(&bytes).unwrap_or_else(|_| String::from_utf8_lossy(&bytes).into_owned()))
}

/// Tells whether the file belongs to a 1-Wire thermometer. Once links are resolved, its files are
/// below a directory such as `28-0316a2790dd1`. This includes its `hwmon` files.
fn is_thermometer(file: &Path) -> bool {
    let path = file.canonicalize().unwrap_or_else(|_| file.to_owned());
    path.iter().any(|part| is_thermometer_id(&part.to_string_lossy()))
}

pub(super) fn is_thermometer_id(name: &str) -> bool {
    name.split_once('-').is_some_and(|(family, id)| {
        let is_id = id.len() == 12 && id.bytes().all(|byte| byte.is_ascii_hexdigit());
        is_id && THERMOMETER_FAMILIES.contains(&&*family.to_ascii_lowercase())
    })
}

/// Parses the number in a text such as `21.5`, `21,5 °C` or `temp=47.2'C`.
fn parse_number(text: &str) -> Result<f64, InvalidNumber> {
    let text = input::unquote(text);
    let excerpt = || text.lines().next().unwrap_or_default().chars().take(60).collect();
    let is_number = |char: char| char.is_ascii_digit() || "+-.,".contains(char);
    // `vcgencmd measure_temp` prints this prefix.
    let normalized = text.strip_prefix("temp=").unwrap_or(text).replace('−', "-");
    let finite = |text: &str| text.parse().ok().filter(|number: &f64| number.is_finite());
    if let Some(number) = finite(&normalized).filter(|_| normalized.starts_with(is_number)) {
        return Ok(number);
    }
    let (digits, unit) =
        normalized.split_at(normalized.find(|char| !is_number(char)).unwrap_or(normalized.len()));
    let unit = unit.trim();
    let is_unit = |char: char| !char.is_whitespace() && !char.is_ascii_digit();
    // `0xff` must not be read as 0 with the unit `xff`.
    if !unit.chars().all(is_unit)
        || unit.chars().count() > UNIT_CHARS_MAX
        || unit.starts_with(['x', 'X'])
    {
        return Err(InvalidNumber::Malformed(excerpt()));
    }
    if let Some((integer, fraction)) = digits.split_once(',')
        && fraction.len() == 3
        && fraction.bytes().all(|byte| byte.is_ascii_digit())
        && !matches!(integer.trim_start_matches(['+', '-']), "" | "0")
    {
        return Err(InvalidNumber::AmbiguousComma(excerpt()));
    }
    let digits = if digits.contains('.') { digits.to_owned() } else { digits.replace(',', ".") };
    finite(&digits).ok_or_else(|| InvalidNumber::Malformed(excerpt()))
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::symlink;

    use tempfile::TempDir;

    use super::*;

    fn file(dir: &TempDir, name: &str, text: impl AsRef<[u8]>) -> PathBuf {
        let path = dir.path().join(name);
        fs::create_dir_all(path.parent().expect("it has one")).expect("free space");
        fs::write(&path, text).expect("free space");
        path
    }

    fn refused(result: Result<f64, SensorError>, file: &Path, what: &str) {
        let error = result.expect_err(what).to_string();
        assert!(
            error.starts_with(&format!("{} ", file.display())) && error.contains(what),
            "{error}"
        );
    }

    #[test]
    fn a_thermometer_after_power_on_has_no_temperature() {
        let dir = TempDir::new().expect("a temporary directory");
        let answer =
            "50 05 4b 46 7f ff 0c 10 1c : crc=1c YES\n50 05 4b 46 7f ff 0c 10 1c t=85000\n";
        let device = "devices/w1_bus_master1/28-0316a2790dd1";
        symlink(dir.path().join(device), dir.path().join("boiler")).expect("free space");
        for (name, text) in [
            ("copy", answer),
            (&*format!("{device}/temperature"), "85000\n"),
            ("devices/w1_bus_master1/3B-0316a2790dd1/w1_slave", answer),
            (&format!("{device}/hwmon/hwmon2/temp1_input"), "85000\n"),
        ] {
            let file = file(&dir, name, text);
            for previous in [None, Some(21_500.0), Some(74_999.0)] {
                refused(read_number(&file, previous), &file, "losing power");
            }
            // After a similar reading, as on a boiler, 85 °C is a real temperature.
            for previous in [75_000.0, 85_000.0, 95_000.0] {
                assert_eq!(read_number(&file, Some(previous)).unwrap(), 85_000.0, "{name}");
            }
        }
        let link = dir.path().join("boiler/temperature");
        refused(read_number(&link, None), &link, "losing power");
        // A processor may have 85 °C at any time, and so may a thermocouple on the same bus.
        for name in
            ["class/thermal/thermal_zone0/temp", "26-0316a2790dd1/x", "28-12/x", "2026-12-28/x"]
        {
            assert_eq!(
                read_number(&file(&dir, name, "85000\n"), None).unwrap(),
                85_000.0,
                "{name}"
            );
        }
    }

    #[test]
    fn an_answer_that_the_bus_has_damaged_is_none() {
        let dir = TempDir::new().expect("a temporary directory");
        let bad = "58 01 4b 46 7f ff 0c 10 1c : crc=3a NO\n58 01 4b 46 7f ff 0c 10 1c t=21500\n";
        let damaged = file(&dir, "w1_slave", bad);
        refused(read_number(&damaged, Some(21_500.0)), &damaged, "wrong checksum");
        let good = file(&dir, "w1_slave", bad.replace("3a NO", "1c YES"));
        assert_eq!(read_number(&good, None).unwrap(), 21_500.0);
        let zeros = "00 00 00 00 00 00 00 00 00";
        let shorted = file(&dir, "w1_slave", format!("{zeros} : crc=00 YES\n{zeros} t=0\n"));
        refused(read_number(&shorted, None), &shorted, "shorted to ground");
    }

    #[test]
    fn files_without_a_number() {
        let dir = TempDir::new().expect("a temporary directory");
        let none = dir.path().join("none");
        refused(read_number(&none, None), &none, "does not exist");
        refused(read_number(dir.path(), None), dir.path(), "cannot be read: ");
        for text in ["", "\n", "\u{feff}"] {
            let empty = file(&dir, "level", text);
            refused(read_number(&empty, None), &empty, "is empty");
        }
        let text = file(&dir, "level", "sensor timeout\n");
        refused(
            read_number(&text, None),
            &text,
            "contains \"sensor timeout\", which is not a number",
        );
    }

    #[test]
    fn numbers_as_programs_write_them() {
        let dir = TempDir::new().expect("a temporary directory");
        let utf16: Vec<u8> =
            "\u{feff}21,5 °C\r\n".encode_utf16().flat_map(u16::to_le_bytes).collect();
        for bytes in [utf16, b"\xef\xbb\xbf21.5\r\n".to_vec(), b"21.5 \xb0C\n".to_vec()] {
            assert_eq!(read_number(&file(&dir, "level", &bytes), None).unwrap(), 21.5, "{bytes:?}");
        }
        for (text, number) in [
            ("21562\n", 21562.0),
            (" 21.5 °C", 21.5),
            ("21,5", 21.5),
            ("21,50°C", 21.5),
            ("-0,125 bar", -0.125),
            ("−5.5", -5.5),
            ("+.5%", 0.5),
            ("1e3", 1000.0),
            ("12 µg/m³", 12.0),
            ("temp=47.2'C", 47.2),
        ] {
            assert_eq!(parse_number(text), Ok(number), "{text}");
        }
        for text in [
            "",
            "nan",
            "NaN",
            "inf",
            "-infinity",
            "1e999",
            "x",
            "°C",
            "-",
            ",",
            "0xff",
            "12:30",
            "1 234",
            "21.5 22.5",
            "21.5\n22.5",
            "1.234,5",
            "1,2,3",
            "5 seconds without an answer",
            "3 unanswered",
        ] {
            assert!(
                parse_number(text)
                    .is_err_and(|error| error.to_string().ends_with("which is not a number")),
                "{text}"
            );
        }
        for text in ["1,250", "-21,562 l"] {
            assert!(
                parse_number(text)
                    .is_err_and(|error| error.to_string().contains("ambiguous comma")),
                "{text}"
            );
        }
    }

    #[test]
    fn the_output_of_a_program_is_parsed_like_a_file() {
        let run = |script: &str| {
            let argv = ["/bin/sh", "-c", script].map(str::to_owned).to_vec();
            let program =
                crate::programs::Program { argv, time_limit: std::time::Duration::from_secs(60) };
            smol::block_on(SensorSource::Program(program).read(
                ProgramRunner::default(),
                "a".to_owned(),
                None,
            ))
        };
        assert_eq!(run("echo 21,5 °C").unwrap(), Measurement::unscaled(21.5));
        assert!(
            run("echo nan")
                .is_err_and(|error| error.to_string().contains("printed \"nan\", which is not"))
        );
        assert!(run("true").is_err_and(|error| error.to_string().contains("printed nothing")));
    }
}
