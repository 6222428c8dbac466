//! Home Assistant's device classes: the values of the setting `class`, and the class that a unit
//! implies.
//!
//! The *device class* tells Home Assistant what a device is, and so which icon and words to show.
//! A sensor's *state class* tells it whether the readings are measurements or a growing total.

use solder_device_logic::DeviceKind;

const OUTPUT_CLASSES: [&str; 4] = ["light", "fan", "outlet", "switch"];

const INPUT_CLASSES: [&str; 16] = [
    "door",
    "garage_door",
    "window",
    "opening",
    "motion",
    "occupancy",
    "presence",
    "moisture",
    "smoke",
    "gas",
    "power",
    "running",
    "problem",
    "tamper",
    "vibration",
    "light",
];

/// The classes of sensors with the units that Home Assistant accepts for them. It rejects an entity
/// with another unit. Without the setting `class`, a sensor gets the first class that has its unit,
/// unless the unit is ambiguous.
const SENSOR_CLASSES: [(&str, &[&str]); 16] = [
    ("temperature", &["°C", "°F", "K"]),
    ("pressure", &["Pa", "hPa", "kPa", "bar", "mbar", "psi"]),
    ("illuminance", &["lx"]),
    ("voltage", &["V", "mV"]),
    ("current", &["A", "mA"]),
    ("power", &["W", "kW"]),
    ("energy", &["Wh", "kWh", "MWh"]),
    ("frequency", &["Hz"]),
    ("water", &["L", "m³", "gal", "ft³"]),
    // The units of the following classes are ambiguous.
    ("gas", &["L", "m³", "ft³"]),
    ("humidity", &["%"]),
    ("moisture", &["%"]),
    ("battery", &["%"]),
    ("carbon_dioxide", &["ppm"]),
    ("distance", &["mm", "cm", "m"]),
    ("precipitation", &["mm", "cm", "in"]),
];

/// The number of leading entries of `SENSOR_CLASSES` that a unit implies.
const UNAMBIGUOUS_CLASSES: usize = 9;

/// The classes that the name of a sensor's source can imply.
const SOURCE_CLASSES: [&str; 2] = ["humidity", "distance"];

/// Returns the values that `class` can have.
pub fn classes(kind: DeviceKind) -> Vec<&'static str> {
    match kind {
        DeviceKind::Output => OUTPUT_CLASSES.to_vec(),
        DeviceKind::Input => INPUT_CLASSES.to_vec(),
        DeviceKind::Sensor => SENSOR_CLASSES.iter().map(|(class, _)| *class).collect(),
    }
}

/// Returns the units that a sensor of this class can have. Other classes have none.
pub fn units_of(class: &str) -> &'static [&'static str] {
    match SENSOR_CLASSES.iter().find(|(name, _)| *name == class) {
        Some((_, units)) => units,
        None => &[],
    }
}

/// Returns a sensor's device class, if it has one.
///
/// The class is the first of these that accepts the unit: the configured `class`, a class named at
/// the end of `line` (the sensor's source, as in `.../humidity`), and a class that the unit
/// implies.
pub(super) fn sensor_class<'a>(
    class: &'a str,
    unit: &str,
    line: &str,
    is_counter: bool,
) -> Option<&'a str> {
    let accepts_unit = |class: &str| units_of(class).contains(&unit);
    if accepts_unit(class) {
        return Some(class);
    }

    for named in SOURCE_CLASSES {
        if line.ends_with(&format!("/{named}")) && accepts_unit(named) {
            return Some(named);
        }
    }

    for &(implied, _) in &SENSOR_CLASSES[..UNAMBIGUOUS_CLASSES] {
        // A volume that is not counted is more likely the content of a tank.
        let is_tank = implied == "water" && !is_counter;
        if !is_tank && accepts_unit(implied) {
            return Some(implied);
        }
    }

    None
}

/// Returns the state class of a sensor with this device class.
pub(super) fn state_class(class: Option<&str>, is_counter: bool) -> &'static str {
    let is_total = is_counter || matches!(class, Some("energy" | "water" | "gas"));
    if is_total { "total_increasing" } else { "measurement" }
}
