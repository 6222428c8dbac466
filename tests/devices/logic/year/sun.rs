//! The model of sunrise and sunset. It computes the sun's altitude from Spencer's Fourier series,
//! which is accurate to about half a degree.
//!
//! The `year` tests run real device controllers for a simulated year, and compare a porch light
//! that is on from sunset to sunrise with this model. `START_S` is the first second of that year.

use std::f64::consts::TAU;

use super::{Location, START_S};

const SECONDS_PER_DAY: i64 = 86_400;
const DAYS_PER_YEAR: f64 = 365.2422;

/// Refraction and the sun's radius make it set when its center is at this altitude.
const HORIZON_DEGREES: f64 = -0.833;
/// The model makes no prediction while the sun is this close to the horizon.
const TOLERANCE_DEGREES: f64 = 1.0;

/// The coefficients of `cos(n * x)` and `sin(n * x)` for n = 0, 1, ... Both sums are in radians.
const DECLINATION: [(f64, f64); 4] =
    [(0.006918, 0.0), (-0.399912, 0.070257), (-0.006758, 0.000907), (-0.002697, 0.00148)];
const EQUATION_OF_TIME: [(f64, f64); 3] =
    [(0.000075, 0.0), (0.001868, -0.032077), (-0.014615, -0.040849)];

/// Returns whether the sun has set, or `None` if it is too close to the horizon to tell.
pub(crate) fn is_night(unix_s: i64, location: Location) -> Option<bool> {
    let height = altitude_degrees(unix_s, location) - HORIZON_DEGREES;
    if height.abs() < TOLERANCE_DEGREES { None } else { Some(height < 0.0) }
}

fn altitude_degrees(unix_s: i64, location: Location) -> f64 {
    // The series take the time of year as an angle from January 1. `START_S` is 2026-01-01 in UTC.
    // The declination is the latitude at which the sun passes directly overhead.
    let year_angle = TAU * (unix_s - START_S) as f64 / (DAYS_PER_YEAR * SECONDS_PER_DAY as f64);
    let declination = fourier_sum(&DECLINATION, year_angle);

    // The hour angle is how far the earth has turned since local solar noon. The equation of time
    // corrects for the seasonal difference between solar time and clock time.
    let day_fraction = (unix_s % SECONDS_PER_DAY) as f64 / SECONDS_PER_DAY as f64;
    let hour_angle = TAU * (day_fraction - 0.5)
        + location.longitude.to_radians()
        + fourier_sum(&EQUATION_OF_TIME, year_angle);

    let latitude = location.latitude.to_radians();
    let sine =
        latitude.sin() * declination.sin() + latitude.cos() * declination.cos() * hour_angle.cos();
    sine.asin().to_degrees()
}

fn fourier_sum(coefficients: &[(f64, f64)], x: f64) -> f64 {
    let mut sum = 0.0;
    for (n, (cosine, sine)) in coefficients.iter().enumerate() {
        let angle = n as f64 * x;
        sum += cosine * angle.cos() + sine * angle.sin();
    }
    sum
}
