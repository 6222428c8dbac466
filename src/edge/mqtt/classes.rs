//! Home Assistant's device classes: the values of the setting `class`, and the class that a unit
//! implies.

use solder_control::device::DeviceKind;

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

/// The values that `class` can have.
pub fn classes(kind: DeviceKind) -> Vec<&'static str> {
    match kind {
        DeviceKind::Output => OUTPUT_CLASSES.to_vec(),
        DeviceKind::Input => INPUT_CLASSES.to_vec(),
        DeviceKind::Sensor => SENSOR_CLASSES.iter().map(|(class, _)| *class).collect(),
    }
}

/// The units that a sensor of this class can have. Empty for other classes.
pub fn units_of(class: &str) -> &'static [&'static str] {
    SENSOR_CLASSES.iter().find(|(name, _)| *name == class).map_or(&[], |(_, units)| units)
}

/// Returns a sensor's `device_class`, if it has one, and its `state_class`.
///
/// The class is the first of these that accepts the unit: the configured `class`, a class named at
/// the end of `line` (the sensor's source, as in `.../humidity`), and a class that the unit
/// implies.
pub(super) fn sensor_classes<'a>(
    class: &'a str,
    unit: &str,
    line: &str,
    is_counter: bool,
) -> (Option<&'a str>, &'static str) {
    let named =
        ["humidity", "distance"].into_iter().find(|class| line.ends_with(&format!("/{class}")));
    // A volume that is not counted is more likely the content of a tank.
    let implied = SENSOR_CLASSES[..UNAMBIGUOUS_CLASSES].iter().map(|(class, _)| *class);
    let implied = implied.filter(|class| *class != "water" || is_counter);
    let class = [class]
        .into_iter()
        .chain(named)
        .chain(implied)
        .find(|class| units_of(class).contains(&unit));
    let is_total = is_counter || matches!(class, Some("energy" | "water" | "gas"));
    (class, if is_total { "total_increasing" } else { "measurement" })
}
