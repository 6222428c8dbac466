//! The values that sensor chips can report. Any other value is a failed read.
//!
//! The ranges apply before the scale and the offset from the config. Chips such as the BH1750,
//! ADS1115 and INA219 have none, because each of their codes is a possible measurement.

/// What a DS18B20 and its relatives report after a failed measurement, usually for lack of power.
/// A thermocouple chip cannot report it, because that counts in quarters of a degree.
const FAILED_CONVERSION: f64 = 127.937;

/// What some chips measure, according to their data sheets.
struct ChipRange {
    /// How the names of the chips' models begin.
    models: &'static [&'static str],
    quantity: &'static str,
    min: f64,
    max: f64,
    /// How far a working chip may go beyond the range: in a sauna, or in fog. The margin is small
    /// if the chip's lowest and highest codes, which indicate a fault, are close to the range.
    margin: f64,
}

const fn range(
    models: &'static [&'static str],
    quantity: &'static str,
    [min, max]: [f64; 2],
    margin: f64,
) -> ChipRange {
    ChipRange { models, quantity, min, max, margin }
}

/// All 1-Wire thermometers, and the MAX31850 and MAX31851 for thermocouples.
const ONE_WIRE: ChipRange = range(&[], "temperature", [-55.0, 125.0], 0.0);
const THERMOCOUPLE: ChipRange = range(&[], "temperature", [-270.0, 1800.0], 0.0);

const BOSCH: &[&str] = &["bme280", "bmp280", "bme680"];

/// The driver `dht11` also reads the DHT22, which has the wider range.
const RANGES: [ChipRange; 8] = [
    range(BOSCH, "temperature", [-40.0, 85.0], 30.0),
    range(BOSCH, "pressure", [30.0, 110.0], 15.0),
    range(&["dht11"], "temperature", [-40.0, 80.0], 30.0),
    range(&["sht3", "si70", "hdc"], "temperature", [-40.0, 125.0], 2.0),
    range(&["lm75"], "temperature", [-55.0, 125.0], 2.0),
    range(&["bme", "dht11", "sht3", "si70", "hdc"], "humidity", [0.0, 100.0], 20.0),
    range(&["scd4"], "co2", [0.0, 40_000.0], 20_000.0),
    range(&["sgp30"], "co2", [400.0, 60_000.0], 1.0),
];

/// A value that its chip cannot have measured. The message follows the path of the sensor's file.
#[derive(Debug, PartialEq, thiserror::Error)]
pub(crate) enum ImpossibleValue {
    #[error(
        "reports 127.9 °C, which a 1-Wire thermometer does if a measurement fails. Check its power \
         supply"
    )]
    FailedConversion,
    #[error(
        "reports {value:.1} {unit}, but the chip measures only {min} to {max} {unit}. Check its \
         wiring and its power supply"
    )]
    OutOfRange { value: f64, unit: &'static str, min: f64, max: f64 },
}

impl ChipRange {
    fn check(&self, value: f64, unit: &'static str) -> Result<(), ImpossibleValue> {
        let ChipRange { min, max, margin, .. } = *self;
        if (min - margin..=max + margin).contains(&value) {
            Ok(())
        } else {
            Err(ImpossibleValue::OutOfRange { value, unit, min, max })
        }
    }
}

/// Checks a value of an IIO or hwmon chip. An unknown model may report anything.
pub(super) fn check_chip(
    model: &str,
    quantity: &str,
    value: f64,
    unit: &'static str,
) -> Result<(), ImpossibleValue> {
    let applies = |range: &&ChipRange| {
        range.quantity == quantity && range.models.iter().any(|start| model.starts_with(start))
    };
    RANGES.iter().find(applies).map_or(Ok(()), |range| range.check(value, unit))
}

pub(super) fn check_one_wire(
    celsius: f64,
    may_be_thermocouple: bool,
) -> Result<(), ImpossibleValue> {
    if celsius == FAILED_CONVERSION {
        return Err(ImpossibleValue::FailedConversion);
    }

    let range = if may_be_thermocouple { THERMOCOUPLE } else { ONE_WIRE };
    range.check(celsius, "°C")
}
