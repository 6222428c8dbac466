//! Corrects the IIO drivers that do not use the units in the kernel's `sysfs-bus-iio`.
//!
//! Fixes to these drivers are backported, so the kernel's version does not tell which unit a driver
//! uses. Where versions differ, the unit follows from the driver's scale or from the chip's range.

/// The BME680 measures 30 to 110 kPa, which is 300 to 1100 hPa.
const BME680_KILOPASCALS_MAX: f64 = 200.0;

/// One step of an HDC chip is about 0.002 degrees or percent, which should be given as 2.
const HDC_SCALE_MIN: f64 = 0.1;

/// How the unit of a channel differs from the documented unit.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum UnitQuirk {
    None,
    /// The value must always be multiplied by this.
    Factor(f64),
    /// Humidity may be in percent instead of thousandths of a percent.
    MaybePercent,
    /// Pressure may be in hPa instead of kPa.
    MaybeHectopascals,
}

impl UnitQuirk {
    /// Returns the quirk of a channel that has an `_input` file.
    pub(super) fn of_processed(model: &str, quantity: &str) -> UnitQuirk {
        match (model, quantity) {
            ("bme680", "humidity") => UnitQuirk::MaybePercent,
            ("bme680", "pressure") => UnitQuirk::MaybeHectopascals,
            // The driver reports a fraction instead of a percentage.
            ("sgp30", "co2") => UnitQuirk::Factor(100.0),
            _ => UnitQuirk::None,
        }
    }

    /// Returns the quirk of a channel that has a `_raw` file, and this `_scale`.
    pub(super) fn of_raw(model: &str, quantity: &str, scale: Option<f64>) -> UnitQuirk {
        match (quantity, scale) {
            // Older hdc100x and hdc3020 drivers scale to whole units instead of thousandths.
            ("temperature" | "humidity", Some(..HDC_SCALE_MIN)) if model.starts_with("hdc") => {
                UnitQuirk::Factor(1000.0)
            }
            // The chip counts in ppm, and only a scale would turn that into a percentage.
            ("co2", None) if model.starts_with("scd4") => UnitQuirk::Factor(1e-4),
            _ => UnitQuirk::None,
        }
    }

    /// Returns the factor that corrects this number from the channel's file.
    pub(super) fn correction(self, number: f64) -> f64 {
        match self {
            UnitQuirk::Factor(factor) => factor,
            UnitQuirk::MaybePercent if number <= 100.0 => 1000.0,
            UnitQuirk::MaybeHectopascals if number > BME680_KILOPASCALS_MAX => 0.1,
            _ => 1.0,
        }
    }
}
