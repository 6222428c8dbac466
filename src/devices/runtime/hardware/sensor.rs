//! The kinds of sensor, and how to read them: from the kernel's files, from files that programs
//! write, and from the output of programs.
//!
//! A new kind is a variant of [`SensorSource`] and a row in the config parser's table of kinds. The
//! controller, MQTT and the web UI see only a number and a unit.

use std::fs;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::time::Duration;

use solder_base::blocking::unblock;
use solder_device_logic::controller::SensorSpec;
use solder_program_runner::{Program, ProgramRunner};

use super::SYSFS_ROOT;
use super::error::{HardwareError, SensorError};
use super::sensor_age::FileAge;
use super::sensor_channels::{self, SensorChannel, SensorNameError};
use super::sensor_file::{FILE_TIME_LIMIT, read_value};
use super::sensor_number::parse_number;
use crate::units::Unit;

/// The result of one read, before the scale and the offset from the config apply.
#[derive(Clone, Copy, Debug, PartialEq)]
struct Measurement {
    /// The number as it was read.
    raw: f64,
    /// The number with the kernel's scale and offset.
    scaled: f64,
    /// The unit that followed the number.
    unit: Option<Unit>,
}

impl Measurement {
    fn unscaled(raw: f64, unit: Option<Unit>) -> Measurement {
        Measurement { raw, scaled: raw, unit }
    }
}

/// What one read of a sensor passes on to the next.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct SensorMemory {
    /// The last number that the sensor returned, before scaling.
    last_raw: Option<f64>,
    file_age: FileAge,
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
    /// How often a failed read is repeated before the sensor counts as failed.
    pub retries: u32,
    pub unit: String,
    pub interval: Duration,
    /// Smaller changes are not published, unless an output's limit depends on them.
    pub min_change: f64,
    /// A file that has not been updated for this long counts as a failed read.
    pub max_age: Option<Duration>,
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
    /// Reads the sensor, and returns its value if it is recent and plausible.
    pub(crate) async fn measure(
        &self,
        runner: ProgramRunner,
        name: String,
        memory: &mut SensorMemory,
    ) -> Result<f64, SensorError> {
        let measurement =
            self.source.clone().read(runner, name, memory.last_raw, self.scale).await?;
        memory.last_raw = Some(measurement.raw);

        if let SensorSource::File(path) = &self.source
            && let Some(max_age) = self.max_age
        {
            let checked = memory.file_age.check(path, max_age).await;
            checked.map_err(|problem| SensorError::File { path: path.clone(), problem })?;
        }

        self.convert(measurement)
    }

    /// Applies the scale and the offset, and rejects an implausible result.
    fn convert(&self, measurement: Measurement) -> Result<f64, SensorError> {
        // A scale may be there to convert the unit.
        if let Some(unit) = measurement.unit.filter(|_| self.scale == 1.0) {
            unit.check(&self.unit)?;
        }

        let value = measurement.scaled * self.scale + self.offset;
        if self.plausible.contains(&value) {
            Ok(value)
        } else {
            Err(SensorError::Implausible(value))
        }
    }

    /// Describes the sensor to the controller, which decides when to read it.
    pub(crate) fn spec(self) -> SensorSpec {
        let SensorConfig { source, unit, interval, min_change, retries, .. } = self;
        let is_program = matches!(source, SensorSource::Program(_));
        let time_limit = match source {
            SensorSource::File(_) => FILE_TIME_LIMIT,
            SensorSource::Program(program) => program.time_limit,
        };

        SensorSpec { unit, interval, time_limit, min_change, retries, is_program }
    }
}

impl SensorSource {
    /// Checks that the sensor exists, without reading it.
    pub(super) fn check(&self) -> Result<(), HardwareError> {
        match self {
            SensorSource::File(file) if file.is_absolute() => check_sensor_file(file),
            SensorSource::File(name) => {
                named_channel(name)?;
                Ok(())
            }
            SensorSource::Program(program) => Ok(program.check()?),
        }
    }

    /// Reads the sensor. `previous` is the raw number of the previous read.
    async fn read(
        self,
        runner: ProgramRunner,
        name: String,
        previous: Option<f64>,
        config_scale: f64,
    ) -> Result<Measurement, SensorError> {
        match self {
            // A sensor on a slow bus takes up to a second, and one on a broken bus may never
            // return.
            SensorSource::File(file) => {
                unblock(move || read_scaled(&file, previous, config_scale)).await
            }
            SensorSource::Program(program) => {
                let output = runner.run(name, program, None).await?;
                if output.is_empty() {
                    return Err(SensorError::NoOutput);
                }

                let number = parse_number(&output).map_err(SensorError::InvalidOutput)?;
                Ok(Measurement::unscaled(number, Unit::of(&output)))
            }
        }
    }
}

/// A relative path that does not exist is the name of a sensor. It is looked up for each read,
/// because a driver may be loaded later.
fn named_channel(file: &Path) -> Result<Option<SensorChannel>, SensorNameError> {
    if file.is_absolute() || file.exists() {
        return Ok(None);
    }

    let channel = sensor_channels::find(Path::new(SYSFS_ROOT), &file.to_string_lossy())?;
    Ok(Some(channel))
}

fn read_scaled(
    file: &Path,
    previous: Option<f64>,
    config_scale: f64,
) -> Result<Measurement, SensorError> {
    let Some(channel) = named_channel(file)? else {
        let (raw, unit) = read_value(file, previous)?;
        if let Some(channel) = sensor_channels::of_file(Path::new(SYSFS_ROOT), file) {
            check_range(&channel, raw)?;
        }
        return Ok(Measurement::unscaled(raw, unit));
    };

    let (raw, unit) = read_value(&channel.file, previous)?;
    check_range(&channel, raw)?;
    Ok(Measurement { raw, scaled: channel.value(raw, config_scale), unit })
}

fn check_range(channel: &SensorChannel, raw: f64) -> Result<(), SensorError> {
    let path = &channel.file;
    channel
        .check(raw)
        .map_err(|error| SensorError::File { path: path.clone(), problem: error.into() })
}

/// Checks that the file of a sensor exists.
fn check_sensor_file(path: &Path) -> Result<(), HardwareError> {
    let path = path.to_owned();
    match fs::metadata(&path) {
        Err(error) => Err(HardwareError::Read { path, error }),
        Ok(metadata) if metadata.is_dir() => Err(HardwareError::SensorIsDirectory { path }),
        Ok(_) => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read_script(script: &str) -> Result<Measurement, SensorError> {
        let argv = vec!["/bin/sh".to_owned(), "-c".to_owned(), script.to_owned()];
        let source = SensorSource::Program(Program { argv, time_limit: Duration::from_secs(60) });
        smol::block_on(source.read(ProgramRunner::default(), "a".to_owned(), None, 1.0))
    }

    #[test]
    fn the_range_of_a_chip_applies_to_the_path_of_its_file() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("temp1_input");
        let read = |model: &str, number: &str| {
            fs::write(dir.path().join("name"), model).unwrap();
            fs::write(&file, number).unwrap();
            read_scaled(&file, None, 0.001)
        };

        assert_eq!(read("sht3x", "21500").unwrap(), Measurement::unscaled(21_500.0, None));
        assert_eq!(read("max31855", "130000").unwrap(), Measurement::unscaled(130_000.0, None));

        let error = read("sht3x", "130000").unwrap_err().to_string();
        assert!(
            error.contains("reports 130.0 °C, but the chip measures only -40 to 125"),
            "{error}"
        );
    }

    #[test]
    fn fahrenheit_is_not_taken_for_celsius() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let read = |text: &str, scale, offset| {
            fs::write(&file, text).unwrap();
            let config = SensorConfig {
                source: SensorSource::File(file.path().to_owned()),
                scale,
                offset,
                plausible: f64::MIN..=f64::MAX,
                retries: 0,
                unit: "°C".to_owned(),
                interval: Duration::from_secs(1),
                min_change: 0.0,
                max_age: None,
            };
            config.convert(read_scaled(file.path(), None, scale).unwrap())
        };

        for text in ["80 °F\n", "80F", "temp=80.0'F"] {
            assert!(matches!(read(text, 1.0, -0.5), Err(SensorError::WrongUnit(_))), "{text}");
        }
        assert_eq!(read("80 °F", 0.5, -16.0).unwrap(), 24.0);
        assert_eq!(read("temp=47.5'C", 1.0, 0.0).unwrap(), 47.5);
        assert_eq!(read("21", 1.0, 0.0).unwrap(), 21.0);
    }

    #[test]
    fn the_output_of_a_program_is_parsed_like_a_file() {
        let expected = Measurement::unscaled(21.5, Unit::of("°C"));
        assert_eq!(read_script("echo 21,5 °C").unwrap(), expected);

        let error = read_script("echo nan").unwrap_err();
        assert!(error.to_string().contains("printed \"nan\", which is not"), "{error}");

        let error = read_script("true").unwrap_err();
        assert!(error.to_string().contains("printed nothing"), "{error}");
    }
}
