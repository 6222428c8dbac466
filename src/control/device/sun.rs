//! The times of sunrise and sunset, from the low-precision solar coordinates of the Astronomical
//! Almanac.

use solder_base::input;

const DAY_S: f64 = 86_400.0;

/// Noon on 2000-01-01 in Unix time.
const EPOCH_S: f64 = 946_728_000.0;

/// The altitude of the sun's centre when its upper edge appears on the horizon, including
/// refraction.
const HORIZON_DEGREES: f64 = -0.833;

/// In degrees north and east.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Location {
    latitude: f64,
    longitude: f64,
}

/// `parse` rejects `NaN`.
impl Eq for Location {}

/// A text that is not a valid location.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "{text:?} is not a latitude and a longitude: write for example \"40.71, -74.01\". South and \
     west are negative"
)]
pub struct LocationError {
    text: String,
}

/// A sunrise or sunset in Unix time, or what takes its place on a polar day.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SunEvent {
    At(i64),
    /// The sun does not set. The time is the start or the end of the solar day.
    AlwaysUp(i64),
    /// The sun does not rise. The time is solar noon.
    AlwaysDown(i64),
}

impl Location {
    /// Parses `52.52, 13.40`.
    pub fn parse(raw: &str) -> Result<Location, LocationError> {
        let text = input::unquote(raw).replace('−', "-");
        let numbers =
            text.split([',', ' ', '°']).filter(|word| !word.is_empty()).map(str::parse::<f64>);
        match numbers.collect::<Result<Vec<_>, _>>().as_deref() {
            Ok(&[latitude, longitude]) if latitude.abs() <= 90.0 && longitude.abs() <= 180.0 => {
                Ok(Location { latitude, longitude })
            }
            _ => Err(LocationError { text }),
        }
    }

    /// Returns the sunrise or sunset of the solar day whose noon is nearest to `noon_s`.
    pub fn sun_event(self, noon_s: i64, is_sunset: bool) -> SunEvent {
        let shift = self.longitude / 360.0;
        let noon = ((noon_s as f64 - EPOCH_S) / DAY_S + shift).round() - shift;
        let unix = |days: f64| (EPOCH_S + days * DAY_S).round() as i64;
        let (latitude, sign) = (self.latitude.to_radians(), if is_sunset { 1.0 } else { -1.0 });
        let mut days = noon;
        // The sun moves during the day, so each round uses its position at the previous estimate.
        for _ in 0..3 {
            let (declination, ahead_degrees) = sun_position(days);
            let cosine = (HORIZON_DEGREES.to_radians().sin() - latitude.sin() * declination.sin())
                / (latitude.cos() * declination.cos());
            match cosine {
                ..-1.0 => return SunEvent::AlwaysUp(unix(noon + sign / 2.0)),
                1.0.. => return SunEvent::AlwaysDown(unix(noon)),
                _ => days = noon + (sign * cosine.acos().to_degrees() - ahead_degrees) / 360.0,
            }
        }
        SunEvent::At(unix(days))
    }
}

/// Returns the sun's declination in radians, and the equation of time in degrees.
fn sun_position(days: f64) -> (f64, f64) {
    let mean_longitude = 280.460 + 0.985_647_4 * days;
    let anomaly = (357.528 + 0.985_600_3 * days).to_radians();
    let longitude =
        (mean_longitude + 1.915 * anomaly.sin() + 0.020 * (2.0 * anomaly).sin()).to_radians();
    let obliquity = (23.439 - 0.000_000_4 * days).to_radians();
    let ascension = (obliquity.cos() * longitude.sin()).atan2(longitude.cos()).to_degrees();
    let declination = (obliquity.sin() * longitude.sin()).asin();
    (declination, (mean_longitude - ascension + 180.0).rem_euclid(360.0) - 180.0)
}
