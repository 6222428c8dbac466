//! When sensors are read, and when their values expire.

use std::time::Duration;

use solder_base::types::Bug;

use super::status::Fault;
use super::timer::Deadlines;
use super::{Controller, Effect};
use crate::device::EffectError;

/// A value expires after this many intervals without a successful read, unless one read may take
/// longer than that.
const STALE_INTERVALS: u32 = 3;

/// Sensors on one bus wait for each other anyway, and a small board has memory for only a few
/// interpreters.
const FILE_READS_MAX: usize = 1;
const PROGRAM_READS_MAX: usize = 4;

/// A read that takes longer than this no longer counts towards those limits, so a hanging sensor
/// does not block the others.
const SLOW_READ_TIME: Duration = Duration::from_secs(1);

/// The pause before a failed read is repeated. A DHT22 needs two seconds between reads.
const RETRY_PAUSE: Duration = Duration::from_secs(2);

#[derive(Clone, Debug, PartialEq)]
pub struct SensorSpec {
    pub unit: String,
    pub interval: Duration,
    /// How long one read may take.
    pub time_limit: Duration,
    /// Smaller changes are not published.
    pub min_change: f64,
    /// How often a failed read is repeated before the sensor counts as failed.
    pub retries: u32,
    pub is_program: bool,
}

pub(super) struct SensorState {
    spec: SensorSpec,
    next_read_at: Duration,
    reading_since: Option<Duration>,
    last_success: Duration,
    published: Option<f64>,
    /// Failed reads in a row.
    failures: u32,
}

impl SensorState {
    pub(super) fn new(now: Duration, spec: SensorSpec) -> SensorState {
        Self {
            spec,
            next_read_at: now,
            reading_since: None,
            last_success: now,
            published: None,
            failures: 0,
        }
    }
}

/// Drops digits that no sensor has, so that numbers that look the same are equal. Zero loses its
/// sign.
pub(super) fn rounded(value: f64) -> f64 {
    (value * 1e6).round() / 1e6 + 0.0
}

impl Controller {
    pub(super) fn expire_sensors(&mut self, timer: &mut Deadlines) {
        for device in self.devices.values_mut().filter(|device| device.status.fault.is_none()) {
            let Some(sensor) = &mut device.sensor else { continue };
            let SensorSpec { interval, time_limit, .. } = sensor.spec;
            let expiry =
                sensor.last_success + (STALE_INTERVALS * interval).max(interval + time_limit);
            if timer.is_due(expiry) && !self.config.bugs.has(Bug::SensorNeverExpires) {
                sensor.published = None;
                device.fail(Fault::SensorTimeout);
            }
        }
    }

    pub(super) fn poll_sensors(&mut self, timer: &mut Deadlines) {
        if !self.is_stopping {
            self.start_reads(timer, false, FILE_READS_MAX);
            self.start_reads(timer, true, PROGRAM_READS_MAX);
        }
    }

    /// Starts the reads that are due, the longest overdue first.
    fn start_reads(&mut self, timer: &mut Deadlines, is_program: bool, reads_max: usize) {
        let sensors = self
            .devices
            .iter_mut()
            .filter_map(|(name, device)| Some((name, device.sensor.as_mut()?)));
        let (mut running, mut due) = (0, Vec::new());
        for (name, sensor) in sensors.filter(|(_, sensor)| sensor.spec.is_program == is_program) {
            match sensor.reading_since {
                Some(since) => running += usize::from(!timer.is_due(since + SLOW_READ_TIME)),
                None if timer.is_due(sensor.next_read_at) => due.push((name, sensor)),
                None => {}
            }
        }
        due.sort_by_key(|(_, sensor)| sensor.next_read_at);
        for (name, sensor) in due.into_iter().take(reads_max.saturating_sub(running)) {
            (sensor.reading_since, sensor.next_read_at) =
                (Some(timer.now), timer.now + sensor.spec.interval);
            self.effects.push(Effect::Measure(name.clone()));
        }
    }

    /// Takes the result of a read. A value is published if it is the first, or if it differs from
    /// the published value by at least `min_change`.
    pub fn measured(&mut self, now: Duration, name: &str, result: Result<f64, EffectError>) {
        let Some(device) = self.devices.get_mut(name) else { return };
        let Some(sensor) = &mut device.sensor else { return };
        (sensor.reading_since, device.outbox.quiet_until) = (None, now);
        let value = match result {
            Ok(value) if rounded(value).is_finite() => rounded(value),
            failed => {
                sensor.failures = sensor.failures.saturating_add(1);
                if sensor.failures <= sensor.spec.retries {
                    sensor.next_read_at = sensor.next_read_at.min(now + RETRY_PAUSE);
                    // A value that is still fresh hides the failed read. Before the first value,
                    // the error is shown.
                    if sensor.published.is_some() {
                        return;
                    }
                }
                sensor.published = None;
                let fault = match failed {
                    Ok(value) => Fault::ValueTooLarge(value),
                    Err(error) => Fault::Driver(error),
                };
                return device.fail(fault);
            }
        };
        (sensor.last_success, sensor.failures) = (now, 0);
        let change = sensor.published.map(|published| rounded((value - published).abs()));
        if change.is_none_or(|change| change > 0.0 && change >= sensor.spec.min_change) {
            sensor.published = Some(value);
            let status = &mut device.status;
            (status.measurement, status.since, status.fault) = (Some(value.to_string()), now, None);
            status.changes += 1;
            device.mark_changed(self.keys.urgency_of(name));
        }
    }
}
