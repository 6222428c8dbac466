//! Finds the kernel's sensors by names that stay the same, because the numbers in their paths
//! change between boots.
//!
//! - `bme280/temperature` is `bus/iio/devices/iio:device0/in_temp_input`, or `in_temp_raw` with its
//!   scale and offset.
//! - `ina219/voltage1` is `class/hwmon/hwmon3/in1_input`. The number is needed if the chip has
//!   several such channels.
//! - `bme280@1-0077/humidity` selects the chip at this bus address, if there are several.
//! - `28-0316a2790dd1` is `bus/w1/devices/28-0316a2790dd1/w1_slave`.
//! - `cpu/temperature` is the processor's thermal zone or hwmon chip.
//!
//! Paths are relative to `/sys`. IIO (Industrial I/O) and hwmon are the kernel's two subsystems for
//! sensor chips. A *channel* is one value that a chip measures. An I2C chip has the name of its
//! model, such as `ads1115`, but the name from its driver, such as `ads1015`, works too.
//!
//! The driver `iio_hwmon` repeats the channels of an IIO chip as an hwmon chip. The Raspberry Pi's
//! overlay for the DHT11 adds it, so that sensor is both `dht11` and `iio_hwmon`.

use std::path::{Path, PathBuf};

use super::SYSFS_ROOT;
use super::sensor_file::is_thermometer_id;
use super::sensor_ranges::{ImpossibleValue, check_chip};
use super::sensor_units::UnitQuirk;
use super::sysfs::{list_dir, read_attribute};
use crate::names::list_or;

/// Something that sensors measure.
#[derive(Debug, PartialEq)]
struct Quantity {
    name: &'static str,
    unit: &'static str,
    iio: Option<ChannelType>,
    hwmon: Option<ChannelType>,
}

/// How a subsystem represents a quantity.
#[derive(Clone, Copy, Debug, PartialEq)]
struct ChannelType {
    /// How the names of the files begin.
    prefix: &'static str,
    /// Converts the numbers in the files to the quantity's unit.
    factor: f64,
}

/// From the kernel's `sysfs-bus-iio` and `sysfs-class-hwmon`. A new quantity needs a row here, and
/// one in `mqtt::classes` if Home Assistant has a class for it.
static QUANTITIES: [Quantity; 10] = [
    Quantity {
        name: "temperature",
        unit: "°C",
        iio: Some(ChannelType { prefix: "in_temp", factor: 1e-3 }),
        hwmon: Some(ChannelType { prefix: "temp", factor: 1e-3 }),
    },
    Quantity {
        name: "humidity",
        unit: "%",
        iio: Some(ChannelType { prefix: "in_humidityrelative", factor: 1e-3 }),
        hwmon: Some(ChannelType { prefix: "humidity", factor: 1e-3 }),
    },
    Quantity {
        name: "pressure",
        unit: "kPa",
        iio: Some(ChannelType { prefix: "in_pressure", factor: 1.0 }),
        hwmon: None,
    },
    Quantity {
        name: "illuminance",
        unit: "lx",
        iio: Some(ChannelType { prefix: "in_illuminance", factor: 1.0 }),
        hwmon: None,
    },
    Quantity {
        name: "distance",
        unit: "m",
        iio: Some(ChannelType { prefix: "in_distance", factor: 1.0 }),
        hwmon: None,
    },
    Quantity {
        name: "co2",
        unit: "ppm",
        iio: Some(ChannelType { prefix: "in_concentration_co2", factor: 1e4 }),
        hwmon: None,
    },
    Quantity {
        name: "voltage",
        unit: "V",
        iio: Some(ChannelType { prefix: "in_voltage", factor: 1e-3 }),
        hwmon: Some(ChannelType { prefix: "in", factor: 1e-3 }),
    },
    Quantity {
        name: "current",
        unit: "A",
        iio: Some(ChannelType { prefix: "in_current", factor: 1e-3 }),
        hwmon: Some(ChannelType { prefix: "curr", factor: 1e-3 }),
    },
    Quantity {
        name: "power",
        unit: "W",
        iio: Some(ChannelType { prefix: "in_power", factor: 1e-3 }),
        hwmon: Some(ChannelType { prefix: "power", factor: 1e-6 }),
    },
    Quantity {
        name: "fan",
        unit: "rpm",
        iio: None,
        hwmon: Some(ChannelType { prefix: "fan", factor: 1.0 }),
    },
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

/// How the names of thermal zones and hwmon chips that measure the processor begin. An RK3588 has
/// a zone for its package, and one for each cluster of cores.
const CPU_NAME_PREFIXES: [&str; 7] =
    ["cpu", "soc", "package", "bigcore", "x86_pkg_temp", "coretemp", "k10temp"];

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

/// A sensor's value is `(number in file + offset) * scale`, corrected for the driver's quirk.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct SensorChannel {
    /// The preferred name first.
    names: Vec<String>,
    pub(super) file: PathBuf,
    offset: f64,
    scale: f64,
    quirk: UnitQuirk,
    chip: Option<ChannelSource>,
}

/// The IIO or hwmon chip that measures a channel.
#[derive(Clone, Debug, PartialEq)]
struct ChannelSource {
    model: String,
    address: String,
    quantity: &'static Quantity,
}

impl SensorChannel {
    /// Returns a channel whose file has thousandths of a degree.
    fn thermometer(name: String, file: PathBuf) -> SensorChannel {
        SensorChannel {
            names: vec![name],
            file,
            offset: 0.0,
            scale: 1e-3,
            quirk: UnitQuirk::None,
            chip: None,
        }
    }

    /// Converts a number from the file to the quantity's unit. The caller applies `config_scale`.
    pub(super) fn value(&self, number: f64, config_scale: f64) -> f64 {
        let value = (number + self.offset) * self.scale;

        // The config's `scale` may already make the same correction.
        let correction = self.quirk.correction(number);
        if config_scale == correction { value } else { value * correction }
    }

    /// Rejects a number from the file that the chip cannot have measured.
    pub(super) fn check(&self, number: f64) -> Result<(), ImpossibleValue> {
        let Some(ChannelSource { model, quantity, .. }) = &self.chip else { return Ok(()) };

        let value = (number + self.offset) * self.scale * self.quirk.correction(number);
        check_chip(model, quantity.name, value, quantity.unit)
    }

    /// If this channel repeats an IIO channel, gives it the range of the chip that measures it. That
    /// is the chip with the same address, or else the only model that measures this quantity.
    fn with_original_chip(mut self, sys: &Path) -> SensorChannel {
        let is_repeater = |chip: &&ChannelSource| chip.model.replace('-', "_") == "iio_hwmon";
        let Some(repeater) = self.chip.as_ref().filter(is_repeater) else { return self };

        let mut originals: Vec<ChannelSource> = chip_channels(sys, Subsystem::Iio)
            .into_iter()
            .filter_map(|channel| channel.chip.filter(|chip| chip.quantity == repeater.quantity))
            .collect();
        let has_same_address =
            |chip: &ChannelSource| unit_address(&chip.address) == unit_address(&repeater.address);
        if originals.iter().any(has_same_address) {
            originals.retain(has_same_address);
        }

        originals.dedup_by(|next, previous| next.model == previous.model);
        if originals.len() == 1 {
            self.chip = originals.pop();
        }
        self
    }

    fn has_name(&self, name: &str) -> bool {
        self.names.iter().any(|alias| alias.eq_ignore_ascii_case(name))
    }
}

/// The unit that a sensor of this name has. `None`: the text is not such a name.
pub fn unit_of_sensor(name: &str) -> Option<&'static str> {
    let name = name.to_ascii_lowercase();
    if is_thermometer_id(&name) {
        return Some("°C");
    }

    let (_, channel) = name.split_once('/')?;
    let quantity = QUANTITIES.iter().find(|quantity| is_numbered(channel, quantity.name))?;
    Some(quantity.unit)
}

/// The names of this board's sensors. It reads no values, so it does not wait for a bus.
pub fn sensor_names() -> Vec<String> {
    unique_names(&list_channels(Path::new(SYSFS_ROOT)))
}

/// Returns the channel with this name, in any letter case.
pub(super) fn find(sys: &Path, name: &str) -> Result<SensorChannel, SensorNameError> {
    let channels = list_channels(sys);
    let matches: Vec<_> = channels.iter().filter(|channel| channel.has_name(name)).collect();
    if let [channel] = matches[..] {
        return Ok(channel.clone().with_original_chip(sys));
    }

    let name = name.to_owned();
    let known = unique_names(&channels);
    if matches.is_empty() {
        Err(SensorNameError::NotFound { name, known })
    } else {
        Err(SensorNameError::Ambiguous { name, known })
    }
}

/// Returns the channel of an IIO or hwmon chip that has its value in this file.
pub(super) fn of_file(sys: &Path, file: &Path) -> Option<SensorChannel> {
    let file = file.canonicalize().ok()?;
    let dir = file.parent().filter(|dir| dir.join("name").is_file())?;

    let chip = SensorChip::identify(dir.to_owned());
    let mut channels = chip.channels(Subsystem::Iio);
    channels.extend(chip.channels(Subsystem::Hwmon));
    let channel = channels.into_iter().find(|channel| channel.file == file)?;
    Some(channel.with_original_chip(sys))
}

/// The first unique name of each channel.
fn unique_names(channels: &[SensorChannel]) -> Vec<String> {
    let is_unique =
        |name: &&String| channels.iter().filter(|other| other.names.contains(name)).count() == 1;

    let mut names = Vec::new();
    for channel in channels {
        if let Some(name) = channel.names.iter().find(is_unique) {
            names.push(name.clone());
        }
    }
    names.sort();
    names
}

/// Lists all sensors: 1-Wire thermometers, the processor's temperature, and the channels of IIO and
/// hwmon chips.
fn list_channels(sys: &Path) -> Vec<SensorChannel> {
    let mut channels = Vec::new();

    for (id, dir) in list_dir(&sys.join("bus/w1/devices")) {
        if is_thermometer_id(&id) {
            channels.push(SensorChannel::thermometer(id, dir.join("w1_slave")));
        }
    }

    if let Some(file) = cpu_temperature_file(sys) {
        channels.push(SensorChannel::thermometer("cpu/temperature".to_owned(), file));
    }

    channels.extend(chip_channels(sys, Subsystem::Iio));
    channels.extend(chip_channels(sys, Subsystem::Hwmon));
    channels
}

fn chip_channels(sys: &Path, subsystem: Subsystem) -> Vec<SensorChannel> {
    let dirs = list_dir(&sys.join(subsystem.dir())).into_iter();
    dirs.flat_map(|(_, dir)| SensorChip::identify(dir).channels(subsystem)).collect()
}

/// Looks for the processor among the thermal zones, and then among the hwmon chips.
fn cpu_temperature_file(sys: &Path) -> Option<PathBuf> {
    let classes = [("class/thermal", "type", "temp"), ("class/hwmon", "name", "temp1_input")];

    for (class, name_file, value_file) in classes {
        for (_, dir) in list_dir(&sys.join(class)) {
            let name = read_attribute(&dir.join(name_file));
            let is_cpu = CPU_NAME_PREFIXES.iter().any(|prefix| name.starts_with(prefix));
            let file = dir.join(value_file);
            if is_cpu && file.exists() {
                return Some(file);
            }
        }
    }
    None
}

/// An IIO or hwmon chip.
struct SensorChip {
    dir: PathBuf,
    /// The model, such as `ads1115`.
    model: String,
    /// What the driver calls the chip. This may also be another model, or the address.
    name: String,
    /// Where the chip is connected, such as `1-0077` on an I2C bus.
    address: String,
}

impl SensorChip {
    fn identify(dir: PathBuf) -> SensorChip {
        // Some drivers put the address in the name, as in `dht11@4`.
        let name = read_attribute(&dir.join("name"));
        if let Some((name, address)) = name.split_once('@') {
            return SensorChip {
                dir,
                model: name.to_owned(),
                name: name.to_owned(),
                address: address.to_owned(),
            };
        }

        // An IIO device is a child of its chip. An hwmon device links to it.
        let linked = dir.join("device").canonicalize();
        let parent = linked.or_else(|_| dir.join("..").canonicalize()).unwrap_or_default();
        let address = parent.file_name().unwrap_or_default().to_string_lossy().into_owned();

        // An I2C device is named after the model in its overlay.
        let mut model = read_attribute(&parent.join("name"));
        if model.is_empty() || !is_i2c_address(&address) {
            model.clone_from(&name);
        }
        // Newer kernels write `4.dht11` instead of `dht11@4`.
        if let Some((number, driver)) = name.split_once('.')
            && u32::from_str_radix(number, 16).is_ok()
        {
            driver.clone_into(&mut model);
        }
        SensorChip { dir, model, name, address }
    }

    fn channels(&self, subsystem: Subsystem) -> Vec<SensorChannel> {
        // A 1-Wire thermometer has an hwmon device too, but is listed only under its ID.
        if self.name == "w1_slave_temp" {
            return Vec::new();
        }

        let files = list_dir(&self.dir);
        let mut channels = Vec::new();
        for quantity in &QUANTITIES {
            let Some(channel_type) = subsystem.channel_type(quantity) else { continue };
            for (file_name, _) in &files {
                if let Some(channel) = self.channel(file_name, quantity, channel_type) {
                    channels.push(channel);
                }
            }
        }
        channels
    }

    /// Returns a channel if the file has the value of this quantity. That file is
    /// `<prefix><number>_input`, or else `<prefix><number>_raw` with its offset and scale.
    fn channel(
        &self,
        file_name: &str,
        quantity: &'static Quantity,
        channel_type: ChannelType,
    ) -> Option<SensorChannel> {
        let ChannelType { prefix, factor } = channel_type;
        let (stem, suffix) = file_name.rsplit_once('_')?;
        if !is_numbered(stem, prefix) {
            return None;
        }

        let is_raw = match suffix {
            "input" => false,
            "raw" if !self.dir.join(format!("{stem}_input")).exists() => true,
            _ => return None,
        };

        let number = &stem[prefix.len()..];
        let mut channel = SensorChannel {
            names: self.channel_names(quantity.name, number),
            file: self.dir.join(file_name),
            offset: 0.0,
            scale: factor,
            quirk: UnitQuirk::of_processed(&self.model, quantity.name),
            chip: Some(ChannelSource {
                model: self.model.clone(),
                address: self.address.clone(),
                quantity,
            }),
        };
        if is_raw {
            let scale = self.calibration(stem, prefix, "scale");
            channel.offset = self.calibration(stem, prefix, "offset").unwrap_or(0.0);
            channel.scale *= scale.unwrap_or(1.0);
            channel.quirk = UnitQuirk::of_raw(&self.model, quantity.name, scale);
        }
        Some(channel)
    }

    fn channel_names(&self, quantity: &str, number: &str) -> Vec<String> {
        let SensorChip { model, name, address, .. } = self;

        let mut names = Vec::new();
        for chip in [model, name] {
            names.extend([
                format!("{chip}/{quantity}"),
                format!("{chip}/{quantity}{number}"),
                format!("{chip}@{address}/{quantity}"),
                format!("{chip}@{address}/{quantity}{number}"),
            ]);
        }
        names
    }

    /// Reads a channel's own attribute, such as `in_voltage0_scale`, or else the attribute that the
    /// channels of its type share, such as `in_voltage_scale`.
    fn calibration(&self, stem: &str, prefix: &str, attribute: &str) -> Option<f64> {
        let read = |owner: &str| {
            let file = self.dir.join(format!("{owner}_{attribute}"));
            read_attribute(&file).parse().ok()
        };
        read(stem).or_else(|| read(prefix))
    }
}

/// Returns the `4` of a device that the device tree calls `iio-hwmon@4`, and the kernel perhaps
/// `4.iio-hwmon`.
fn unit_address(name: &str) -> &str {
    let after_name = name.rsplit('@').next().unwrap_or(name);
    after_name.split('.').next().unwrap_or(after_name)
}

/// Recognizes a bus number with a hexadecimal address, such as `1-004a`.
fn is_i2c_address(text: &str) -> bool {
    let Some((bus, address)) = text.split_once('-') else { return false };
    bus.parse::<u32>().is_ok() && u16::from_str_radix(address, 16).is_ok()
}

/// Tells whether `text` is `start` followed by any number of digits, including none.
fn is_numbered(text: &str, start: &str) -> bool {
    text.strip_prefix(start).is_some_and(|number| number.bytes().all(|byte| byte.is_ascii_digit()))
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::symlink;

    use tempfile::TempDir;

    use super::*;

    /// Adds a device below its parent, and links to it from its class, as the kernel does.
    fn add(sys: &TempDir, class: &str, parent: &str, name: &str, files: &[(&str, &str)]) {
        let dir = sys.path().join("devices").join(parent).join(name);
        fs::create_dir_all(&dir).expect("free space");
        for (file, text) in files {
            fs::write(dir.join(file), format!("{text}\n")).expect("free space");
        }

        let class_dir = sys.path().join(class);
        fs::create_dir_all(&class_dir).expect("free space");
        symlink(&dir, class_dir.join(name)).expect("a new name");
    }

    /// Reads a sensor, and rounds its value to six decimal places.
    fn value(sys: &TempDir, name: &str) -> Result<f64, SensorNameError> {
        let channel = find(sys.path(), name)?;
        let number: f64 = read_attribute(&channel.file).parse().expect("a number");
        Ok((channel.value(number, 1.0) * 1e6).round() / 1e6)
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

    fn sysfs_with_all_kinds_of_sensor() -> TempDir {
        let sys = TempDir::new().expect("a temporary directory");
        bme280(&sys, "iio:device0", "1-0076", "21500");

        let adc = [
            ("name", "ads1015"),
            ("in_voltage0_raw", "100"),
            ("in_voltage0_scale", "2"),
            ("in_voltage1_raw", "7"),
            ("in_voltage_scale", "0.5"),
            ("in_voltage_offset", "3"),
            ("in_voltage0-voltage1_raw", "9"),
        ];
        add(&sys, "bus/iio/devices", "1-0048", "iio:device1", &adc);

        let dht = [("name", "dht11@4"), ("in_temp_input", "-2500")];
        add(&sys, "bus/iio/devices", "dht11@4", "iio:device2", &dht);

        let ina = [
            ("name", "ina219"),
            ("in0_input", "12"),
            ("in1_input", "5020"),
            ("power1_input", "1500000"),
        ];
        add(&sys, "class/hwmon", "1-0040", "hwmon1", &ina);

        let mainboard = [("type", "acpitz"), ("temp", "1")];
        let cpu = [("type", "cpu-thermal"), ("temp", "47200")];
        add(&sys, "class/thermal", "virtual", "thermal_zone0", &mainboard);
        add(&sys, "class/thermal", "virtual", "thermal_zone1", &cpu);

        let one_wire = [("name", "w1_slave_temp"), ("temp1_input", "0")];
        add(&sys, "class/hwmon", "28-0316a2790dd1", "hwmon2", &one_wire);
        add(&sys, "bus/w1/devices", "w1", "28-0316a2790dd1", &[("w1_slave", "18062")]);
        add(&sys, "bus/w1/devices", "w1", "w1_bus_master1", &[]);
        sys
    }

    #[test]
    fn finds_the_processor_of_an_rk3588() {
        let sys = TempDir::new().unwrap();
        let zones = [("gpu-thermal", "1"), ("package-thermal", "45000"), ("bigcore0-thermal", "2")];
        for (number, (name, temperature)) in zones.into_iter().enumerate() {
            let files = [("type", name), ("temp", temperature)];
            add(&sys, "class/thermal", "virtual", &format!("thermal_zone{number}"), &files);
        }

        assert_eq!(value(&sys, "cpu/temperature"), Ok(45.0));
    }

    #[test]
    fn applies_the_scale_of_the_kernel() {
        let sys = sysfs_with_all_kinds_of_sensor();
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

        assert_eq!(unique_names(&list_channels(sys.path())), expected.map(|(name, ..)| name));
        for (name, number, unit) in expected {
            assert_eq!(value(&sys, &name.to_uppercase()), Ok(number), "{name}");
            assert_eq!(unit_of_sensor(name), Some(unit), "{name}");
        }
    }

    fn add_i2c_chip(sys: &TempDir, address: &str, model: &str, files: &[(&str, &str)]) {
        add(sys, "bus/iio/devices", address, &format!("iio:device{address}"), files);
        fs::write(sys.path().join("devices").join(address).join("name"), model)
            .expect("free space");
    }

    #[test]
    fn finds_a_chip_by_its_model_and_by_the_name_from_its_driver() {
        let sys = TempDir::new().expect("a temporary directory");
        add_i2c_chip(&sys, "1-0040", "si7020", &[("name", "1-0040"), ("in_temp_raw", "21000")]);
        add_i2c_chip(
            &sys,
            "1-0048",
            "ads1115",
            &[("name", "ads1015"), ("in_voltage0_raw", "1000")],
        );

        assert_eq!(
            unique_names(&list_channels(sys.path())),
            ["ads1115/voltage", "si7020/temperature"]
        );
        assert_eq!(value(&sys, "ads1115/voltage0"), Ok(1.0));
        assert_eq!(value(&sys, "ads1015/voltage0"), Ok(1.0));

        add_i2c_chip(
            &sys,
            "1-0049",
            "ads1115",
            &[("name", "ads1015"), ("in_voltage0_raw", "2000")],
        );
        assert_eq!(value(&sys, "ads1115@1-0049/voltage0"), Ok(2.0));
        assert!(matches!(value(&sys, "ads1115/voltage0"), Err(SensorNameError::Ambiguous { .. })));
    }

    #[test]
    fn corrects_the_units_of_old_and_new_drivers() {
        for (name, file, number, scale, expected) in [
            ("bme680/humidity", "in_humidityrelative_input", "45.500000000", None, 45.5),
            ("bme680/humidity", "in_humidityrelative_input", "45500", None, 45.5),
            ("bme680/pressure", "in_pressure_input", "1013.25", None, 101.325),
            ("bme680/pressure", "in_pressure_input", "101.325", None, 101.325),
            ("bme280/humidity", "in_humidityrelative_input", "50", None, 0.05),
            ("sgp30/co2", "in_concentration_co2_input", "0.000400", None, 400.0),
            ("scd41/co2", "in_concentration_co2_raw", "400", None, 400.0),
            ("scd41/co2", "in_concentration_co2_raw", "400", Some("0.0001"), 400.0),
            ("hdc3020/temperature", "in_temp_raw", "10000", Some("0.00267"), 26.7),
            ("hdc3020/temperature", "in_temp_raw", "10000", Some("2.67"), 26.7),
        ] {
            let sys = TempDir::new().expect("a temporary directory");
            let (model, _) = name.split_once('/').unwrap();
            let scale_file = file.replace("_raw", "_scale");
            let mut files = vec![("name", model), (file, number)];
            files.extend(scale.map(|scale| (scale_file.as_str(), scale)));
            add_i2c_chip(&sys, "1-0040", model, &files);

            assert_eq!(value(&sys, name), Ok(expected), "{files:?}");
        }
    }

    #[test]
    fn does_not_repeat_a_correction_that_the_config_makes() {
        let sys = TempDir::new().expect("a temporary directory");
        add_i2c_chip(&sys, "1-0077", "bme680", &[("in_humidityrelative_input", "50")]);

        let channel = find(sys.path(), "bme680/humidity").unwrap();

        assert_eq!(channel.value(50.0, 1000.0), 0.05);
    }

    #[test]
    fn knows_the_range_of_a_chip_by_name_and_by_path() {
        for (name, file, possible, impossible) in [
            ("bme280/temperature", "in_temp_input", 95_000.0, -143_000.0),
            ("bme280/pressure", "in_pressure_input", 110.5, 0.0),
            ("bme680/pressure", "in_pressure_input", 1013.25, 1800.0),
            ("dht11/humidity", "in_humidityrelative_input", 100_000.0, 3_276_800.0),
            ("si7020/humidity", "in_humidityrelative_raw", 104_000.0, 150_000.0),
            ("sgp30/co2", "in_concentration_co2_input", 0.0004, 0.0),
        ] {
            let sys = TempDir::new().expect("a temporary directory");
            let (model, _) = name.split_once('/').unwrap();
            add_i2c_chip(&sys, "1-0040", model, &[("name", model), (file, "0")]);

            let by_name = find(sys.path(), name).unwrap();
            for channel in [of_file(sys.path(), &by_name.file).unwrap(), by_name] {
                assert_eq!(channel.check(possible), Ok(()), "{name}");
                assert!(channel.check(impossible).is_err(), "{name}");
            }
        }
    }

    #[test]
    fn knows_the_range_of_a_dht_under_each_name_from_the_kernel() {
        for (iio_name, hwmon_name) in [("dht11@4", "iio_hwmon@4"), ("4.dht11", "iio_hwmon")] {
            let sys = TempDir::new().expect("a temporary directory");
            let dht =
                [("name", iio_name), ("in_temp_input", "0"), ("in_humidityrelative_input", "0")];
            add(&sys, "bus/iio/devices", iio_name, "iio:device0", &dht);
            let repeater = [("name", hwmon_name), ("temp1_input", "0"), ("humidity1_input", "0")];
            add(&sys, "class/hwmon", "iio-hwmon@4", "hwmon1", &repeater);
            bme280(&sys, "iio:device1", "1-0076", "0");

            for name in ["dht11/temperature", "iio_hwmon/temperature", "iio_hwmon/humidity"] {
                let by_name = find(sys.path(), name).unwrap();
                for channel in [of_file(sys.path(), &by_name.file).unwrap(), by_name] {
                    assert_eq!(channel.check(50_000.0), Ok(()), "{name} of {iio_name}");
                    assert!(channel.check(3_276_800.0).is_err(), "{name} of {iio_name}");
                }
            }
        }
    }

    #[test]
    fn rejects_unknown_names() {
        let sys = sysfs_with_all_kinds_of_sensor();

        let error = value(&sys, "bme280/temp").expect_err("no such channel").to_string();
        assert!(error.contains("was not found") && error.contains("bme280/temperature"), "{error}");

        assert_eq!(unit_of_sensor("data/level"), None);
        assert_eq!(unit_of_sensor("level"), None);
    }

    #[test]
    fn distinguishes_identical_chips_by_address() {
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
