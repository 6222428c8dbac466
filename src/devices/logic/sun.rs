//! The times of sunrise and sunset, from the low-precision solar coordinates of the Astronomical
//! Almanac.
//!
//! Within the calculation, a time is a number of days since `EPOCH_S`. The *hour angle* is how far
//! the earth turns between solar noon and an event, at 360 degrees per day.

use solder_base::input;

const DAY_S: f64 = 86_400.0;

/// Noon on 2000-01-01 in Unix time.
const EPOCH_S: f64 = 946_728_000.0;

/// The altitude of the sun's centre when its upper edge appears on the horizon, including
/// refraction.
const HORIZON_DEGREES: f64 = -0.833;

/// The sun moves during the day, so each iteration uses its position at the previous estimate.
const ITERATIONS: usize = 3;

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
        let words = text.split([',', ' ', '°']).filter(|word| !word.is_empty());
        let numbers: Result<Vec<f64>, _> = words.map(str::parse).collect();

        match numbers.as_deref() {
            Ok(&[latitude, longitude]) if latitude.abs() <= 90.0 && longitude.abs() <= 180.0 => {
                Ok(Location { latitude, longitude })
            }
            _ => Err(LocationError { text }),
        }
    }

    /// Returns the sunrise or sunset of the solar day whose noon is nearest to `noon_s`.
    pub fn sun_event(self, noon_s: i64, is_sunset: bool) -> SunEvent {
        let ahead_of_utc_days = self.longitude / 360.0;
        let approximate_noon = (noon_s as f64 - EPOCH_S) / DAY_S;
        let mean_noon = (approximate_noon + ahead_of_utc_days).round() - ahead_of_utc_days;
        let sign = if is_sunset { 1.0 } else { -1.0 };

        let mut estimate = mean_noon;
        for _ in 0..ITERATIONS {
            let sun = sun_position(estimate);
            let cosine = self.hour_angle_cosine(sun.declination_radians);
            if cosine < -1.0 {
                return SunEvent::AlwaysUp(unix_time(mean_noon + sign / 2.0));
            }
            if cosine >= 1.0 {
                return SunEvent::AlwaysDown(unix_time(mean_noon));
            }

            let hour_angle_degrees = sign * cosine.acos().to_degrees();
            estimate = mean_noon + (hour_angle_degrees - sun.equation_of_time_degrees) / 360.0;
        }
        SunEvent::At(unix_time(estimate))
    }

    /// The sunrise equation. Beyond -1 or 1, the sun does not cross the horizon.
    fn hour_angle_cosine(self, declination_radians: f64) -> f64 {
        let latitude = self.latitude.to_radians();
        let horizon = HORIZON_DEGREES.to_radians();
        (horizon.sin() - latitude.sin() * declination_radians.sin())
            / (latitude.cos() * declination_radians.cos())
    }
}

fn unix_time(days: f64) -> i64 {
    (EPOCH_S + days * DAY_S).round() as i64
}

struct SunPosition {
    /// How far the sun is north of the equator.
    declination_radians: f64,
    /// How far true solar time is ahead of mean solar time, from -180 to 180.
    equation_of_time_degrees: f64,
}

/// The coefficients are those of the Almanac, in degrees.
fn sun_position(days: f64) -> SunPosition {
    // Find the position on the ecliptic.
    let mean_longitude = 280.460 + 0.985_647_4 * days;
    let anomaly = (357.528 + 0.985_600_3 * days).to_radians();
    let longitude =
        (mean_longitude + 1.915 * anomaly.sin() + 0.020 * (2.0 * anomaly).sin()).to_radians();

    // Convert it to equatorial coordinates.
    let obliquity = (23.439 - 0.000_000_4 * days).to_radians();
    let ascension = (obliquity.cos() * longitude.sin()).atan2(longitude.cos()).to_degrees();

    SunPosition {
        declination_radians: (obliquity.sin() * longitude.sin()).asin(),
        equation_of_time_degrees: (mean_longitude - ascension + 180.0).rem_euclid(360.0) - 180.0,
    }
}
