//! Finds the kernel's sensors by names that stay the same, because the numbers in their paths
//! change between boots.
//!
//! | name | file |
//! |---|---|
//! | `bme280/temperature` | `bus/iio/devices/iio:device0/in_temp_input`, or `in_temp_raw` with its scale and offset |
//! | `ina219/voltage1` | `class/hwmon/hwmon3/in1_input`. The number is needed if the chip has several such channels |
//! | `bme280@1-0077/humidity` | the chip at this bus address, if there are several |
//! | `28-0316a2790dd1` | `bus/w1/devices/28-0316a2790dd1/w1_slave` |
//! | `cpu/temperature` | the processor's thermal zone or hwmon chip |
//!
//! Paths are relative to `/sys`. IIO (Industrial I/O) and hwmon are the kernel's two subsystems for
//! sensor chips.

use std::fs;
use std::path::{Path, PathBuf};

use super::SYSFS_ROOT;
use super::sensor::is_thermometer_id;
use crate::devices::names::list_or;

/// Something that sensors measure.
struct Quantity {
    name: &'static str,
    unit: &'static str,
    iio: Option<ChannelType>,
    hwmon: Option<ChannelType>,
}

/// How a subsystem's files name a quantity, and the factor that converts their numbers to its unit.
type ChannelType = (&'static str, f64);

/// From the kernel's `sysfs-bus-iio` and `sysfs-class-hwmon`. A new quantity needs a row here, and
/// one in `mqtt::classes` if Home Assistant has a class for it.
const QUANTITIES: [Quantity; 10] = [
    Quantity {
        name: "temperature",
        unit: "°C",
        iio: Some(("in_temp", 1e-3)),
        hwmon: Some(("temp", 1e-3)),
    },
    Quantity {
        name: "humidity",
        unit: "%",
        iio: Some(("in_humidityrelative", 1e-3)),
        hwmon: Some(("humidity", 1e-3)),
    },
    Quantity { name: "pressure", unit: "kPa", iio: Some(("in_pressure", 1.0)), hwmon: None },
    Quantity { name: "illuminance", unit: "lx", iio: Some(("in_illuminance", 1.0)), hwmon: None },
    Quantity { name: "distance", unit: "m", iio: Some(("in_distance", 1.0)), hwmon: None },
    Quantity { name: "co2", unit: "ppm", iio: Some(("in_concentration_co2", 1e4)), hwmon: None },
    Quantity {
        name: "voltage",
        unit: "V",
        iio: Some(("in_voltage", 1e-3)),
        hwmon: Some(("in", 1e-3)),
    },
    Quantity {
        name: "current",
        unit: "A",
        iio: Some(("in_current", 1e-3)),
        hwmon: Some(("curr", 1e-3)),
    },
    Quantity {
        name: "power",
        unit: "W",
        iio: Some(("in_power", 1e-3)),
        hwmon: Some(("power", 1e-6)),
    },
    Quantity { name: "fan", unit: "rpm", iio: None, hwmon: Some(("fan", 1.0)) },
];

#[derive(Clone, Copy)]
enum Subsystem {
    Iio,
    Hwmon,
}

impl Subsystem {
    fn dir(self) -> &'static str {
        match self {
            Subsystem::Iio => "bus/iio/devices",
            Subsystem::Hwmon => "class/hwmon",
        }
    }

    fn channel_type(self, quantity: &Quantity) -> Option<ChannelType> {
        match self {
            Subsystem::Iio => quantity.iio,
            Subsystem::Hwmon => quantity.hwmon,
        }
    }
}

/// How the names of thermal zones and hwmon chips that measure the processor begin.
const CPU_NAME_PREFIXES: [&str; 5] = ["cpu", "soc", "x86_pkg_temp", "coretemp", "k10temp"];

/// A name that does not select exactly one sensor. `known` lists the names that do.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum SensorNameError {
    #[error(
        "{name} was not found. Check its wiring and its dtoverlay line. This board has {}",
        list_or(known, "no sensors")
    )]
    NotFound { name: String, known: Vec<String> },
    #[error("{name} matches several sensors. This board has {}", known.join(", "))]
    Ambiguous { name: String, known: Vec<String> },
}

/// A sensor's value is `(number in file + offset) * scale`.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct SensorChannel {
    /// The shortest name first.
    names: Vec<String>,
    pub(super) file: PathBuf,
    pub(super) offset: f64,
    pub(super) scale: f64,
}

/// The unit that a sensor of this name has. `None`: the text is not such a name.
pub fn unit_of_sensor(name: &str) -> Option<&'static str> {
    let name = name.to_ascii_lowercase();
    let Some((_, channel)) = name.split_once('/') else {
        return is_thermometer_id(&name).then_some("°C");
    };
    QUANTITIES
        .iter()
        .find(|quantity| is_numbered(channel, quantity.name))
        .map(|quantity| quantity.unit)
}

/// The names of this board's sensors. It reads no values, so it does not wait for a bus.
pub fn sensor_names() -> Vec<String> {
    names(&channels(Path::new(SYSFS_ROOT)))
}

pub(super) fn find(sys: &Path, name: &str) -> Result<SensorChannel, SensorNameError> {
    let all = channels(sys);
    let mut found = all
        .iter()
        .filter(|channel| channel.names.iter().any(|alias| alias.eq_ignore_ascii_case(name)));

    match (found.next(), found.next()) {
        (Some(channel), None) => Ok(channel.clone()),
        (None, _) => Err(SensorNameError::NotFound { name: name.to_owned(), known: names(&all) }),
        _ => Err(SensorNameError::Ambiguous { name: name.to_owned(), known: names(&all) }),
    }
}

/// The shortest unique name of each channel.
fn names(all: &[SensorChannel]) -> Vec<String> {
    let is_unique =
        |name: &&String| all.iter().filter(|other| other.names.contains(name)).count() == 1;
    let mut names = Vec::from_iter(
        all.iter().filter_map(|channel| channel.names.iter().find(is_unique).cloned()),
    );
    names.sort();
    names
}

/// Lists all sensors: 1-Wire thermometers, the processor's temperature, and the channels of IIO and
/// hwmon chips.
fn channels(sys: &Path) -> Vec<SensorChannel> {
    let thermometer = |name: &str, file| SensorChannel {
        names: vec![name.to_owned()],
        file,
        offset: 0.0,
        scale: 1e-3,
    };
    let one_wire =
        entries(&sys.join("bus/w1/devices")).into_iter().filter(|(id, _)| is_thermometer_id(id));
    let mut all = Vec::from_iter(one_wire.map(|(id, dir)| thermometer(&id, dir.join("w1_slave"))));
    let mut processors =
        [("class/thermal", "type", "temp"), ("class/hwmon", "name", "temp1_input")]
            .into_iter()
            .flat_map(|(class, name, file)| {
                let is_processor = move |dir: &PathBuf| {
                    CPU_NAME_PREFIXES.iter().any(|start| text(&dir.join(name)).starts_with(start))
                };
                let folders = entries(&sys.join(class)).into_iter().map(|(_, dir)| dir);
                folders.filter(is_processor).map(move |dir| dir.join(file))
            });
    all.extend(
        processors.find(|file| file.exists()).map(|file| thermometer("cpu/temperature", file)),
    );
    for subsystem in [Subsystem::Iio, Subsystem::Hwmon] {
        for (_, chip) in entries(&sys.join(subsystem.dir())) {
            all.extend(channels_of_chip(&chip, subsystem));
        }
    }
    all
}

/// Lists the channels in one chip's directory.
///
/// A channel is a file `<type><number>_input`, or else `..._raw` with its offset and scale.
/// It gets four names: with and without the chip's address, and with and without the channel's
/// number.
fn channels_of_chip(dir: &Path, subsystem: Subsystem) -> Vec<SensorChannel> {
    let (name, files) = (text(&dir.join("name")), entries(dir));
    // An IIO device is a child of its chip. An hwmon device links to it.
    let device = dir.join("device").canonicalize();
    let parent = device.or_else(|_| dir.join("..").canonicalize()).unwrap_or_default();
    let parent = parent.file_name().unwrap_or_default().to_string_lossy();
    let (chip, address) = name.split_once('@').unwrap_or((&name, &parent));
    let mut channels = Vec::new();
    // A 1-Wire thermometer has an hwmon device, too.
    for quantity in QUANTITIES.iter().filter(|_| chip != "w1_slave_temp") {
        let Some((kind, factor)) = subsystem.channel_type(quantity) else { continue };
        let quantity = quantity.name;

        for (file, path) in &files {
            let parts = file.rsplit_once('_').filter(|(stem, _)| is_numbered(stem, kind));
            let Some((stem, suffix)) = parts else { continue };
            // Channels of one type may share an attribute.
            let attribute = |name| {
                [stem, kind]
                    .iter()
                    .find_map(|of| text(&dir.join(format!("{of}_{name}"))).parse().ok())
            };
            let (offset, scale) = match suffix {
                "input" => (0.0, 1.0),
                "raw" if !dir.join(format!("{stem}_input")).exists() => {
                    (attribute("offset").unwrap_or(0.0), attribute("scale").unwrap_or(1.0))
                }
                _ => continue,
            };
            let number = &stem[kind.len()..];
            let names = [chip.to_owned(), format!("{chip}@{address}")].into_iter();
            let names = names.flat_map(|chip| {
                [format!("{chip}/{quantity}"), format!("{chip}/{quantity}{number}")]
            });
            let scale = scale * factor;
            channels.push(SensorChannel {
                names: names.collect(),
                file: path.clone(),
                offset,
                scale,
            });
        }
    }
    channels
}

/// Tells whether `text` is `start` followed by any number of digits, including none.
fn is_numbered(text: &str, start: &str) -> bool {
    text.strip_prefix(start).is_some_and(|number| number.bytes().all(|byte| byte.is_ascii_digit()))
}

pub(super) fn entries(dir: &Path) -> Vec<(String, PathBuf)> {
    let entries = fs::read_dir(dir).into_iter().flatten().flatten();
    let mut entries = Vec::from_iter(
        entries.map(|entry| (entry.file_name().to_string_lossy().into_owned(), entry.path())),
    );
    entries.sort();
    entries
}

fn text(file: &Path) -> String {
    fs::read_to_string(file).unwrap_or_default().trim().to_owned()
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use tempfile::TempDir;

    use super::*;

    /// Adds a device below its parent, and links to it from its class, as the kernel does.
    fn add(sys: &TempDir, class: &str, parent: &str, name: &str, files: &[(&str, &str)]) {
        let (dir, class) =
            (sys.path().join("devices").join(parent).join(name), sys.path().join(class));
        [&dir, &class].into_iter().try_for_each(fs::create_dir_all).expect("free space");
        files
            .iter()
            .try_for_each(|(file, text)| fs::write(dir.join(file), format!("{text}\n")))
            .expect("free space");
        symlink(&dir, class.join(name)).expect("a new name");
    }

    fn value(sys: &TempDir, name: &str) -> Result<f64, SensorNameError> {
        let channel = find(sys.path(), name)?;
        let number: f64 = text(&channel.file).parse().expect("a number");
        Ok(((number + channel.offset) * channel.scale * 1e6).round() / 1e6)
    }

    fn bme280(sys: &TempDir, device: &str, address: &str, temperature: &str) {
        let files = [
            ("name", "bme280"),
            ("in_temp_input", temperature),
            ("in_temp_raw", "1"),
            ("in_temp_oversampling_ratio", "2"),
            ("in_pressure_input", "101.325"),
            ("in_humidityrelative_input", "45500"),
        ];
        add(sys, "bus/iio/devices", address, device, &files);
    }

    #[test]
    fn sensors_have_the_scale_of_the_kernel() {
        let sys = TempDir::new().expect("a temporary directory");
        bme280(&sys, "iio:device0", "1-0076", "21500");
        let adc = [
            ("name", "ads1015"),
            ("in_voltage0_raw", "100"),
            ("in_voltage0_scale", "2"),
            ("in_voltage1_raw", "7"),
        ];
        let shared = [
            ("in_voltage_scale", "0.5"),
            ("in_voltage_offset", "3"),
            ("in_voltage0-voltage1_raw", "9"),
        ];
        add(&sys, "bus/iio/devices", "1-0048", "iio:device1", &[&adc[..], &shared].concat());
        add(
            &sys,
            "bus/iio/devices",
            "dht11@4",
            "iio:device2",
            &[("name", "dht11@4"), ("in_temp_input", "-2500")],
        );
        let ina = [
            ("name", "ina219"),
            ("in0_input", "12"),
            ("in1_input", "5020"),
            ("power1_input", "1500000"),
        ];
        add(&sys, "class/hwmon", "1-0040", "hwmon1", &ina);
        add(
            &sys,
            "class/hwmon",
            "28-0316a2790dd1",
            "hwmon2",
            &[("name", "w1_slave_temp"), ("temp1_input", "0")],
        );
        add(
            &sys,
            "class/thermal",
            "virtual",
            "thermal_zone0",
            &[("type", "acpitz"), ("temp", "1")],
        );
        add(
            &sys,
            "class/thermal",
            "virtual",
            "thermal_zone1",
            &[("type", "cpu-thermal"), ("temp", "47200")],
        );
        add(&sys, "bus/w1/devices", "w1", "28-0316a2790dd1", &[("w1_slave", "18062")]);
        add(&sys, "bus/w1/devices", "w1", "w1_bus_master1", &[]);
        let expected = [
            ("28-0316a2790dd1", 18.062, "°C"),
            ("ads1015/voltage0", 0.206, "V"),
            ("ads1015/voltage1", 0.005, "V"),
            ("bme280/humidity", 45.5, "%"),
            ("bme280/pressure", 101.325, "kPa"),
            ("bme280/temperature", 21.5, "°C"),
            ("cpu/temperature", 47.2, "°C"),
            ("dht11/temperature", -2.5, "°C"),
            ("ina219/power", 1.5, "W"),
            ("ina219/voltage0", 0.012, "V"),
            ("ina219/voltage1", 5.02, "V"),
        ];
        assert_eq!(names(&channels(sys.path())), expected.map(|(name, ..)| name));
        for (name, number, unit) in expected {
            assert_eq!(
                (value(&sys, &name.to_uppercase()), unit_of_sensor(name)),
                (Ok(number), Some(unit)),
                "{name}"
            );
        }
        let error = value(&sys, "bme280/temp").expect_err("no such channel").to_string();
        assert!(error.contains("was not found") && error.contains("bme280/temperature"), "{error}");
        assert_eq!([unit_of_sensor("data/level"), unit_of_sensor("level")], [None, None]);
    }

    #[test]
    fn equal_chips_are_told_apart_by_their_address_and_not_by_their_number() {
        for [first, second] in [["iio:device0", "iio:device1"], ["iio:device1", "iio:device0"]] {
            let sys = TempDir::new().expect("a temporary directory");
            bme280(&sys, first, "1-0076", "21000");
            bme280(&sys, second, "1-0077", "5000");
            assert_eq!(value(&sys, "bme280@1-0077/temperature"), Ok(5.0));
            let error = value(&sys, "bme280/temperature").expect_err("there are two").to_string();
            assert!(
                error.contains("several") && error.contains("bme280@1-0076/temperature"),
                "{error}"
            );
        }
    }
}
