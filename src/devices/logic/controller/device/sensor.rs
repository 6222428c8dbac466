//! Decides when sensors are read, which values are published, and when those expire.
//!
//! A sensor is read from a file or by running a program. `timer.is_due` also schedules a wakeup if
//! its time is still ahead.

use std::collections::BTreeSet;
use std::time::Duration;

use super::Device;
use super::collection::Devices;
use super::status::Fault;
use crate::controller::cluster::Consumers;
use crate::controller::common::{Deadlines, rounded};
use crate::{DeviceBug, DeviceBugs, EffectError};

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
    /// Smaller changes are not published, unless a limit or a rule depends on them.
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

    fn expires_at(&self) -> Duration {
        let SensorSpec { interval, time_limit, .. } = self.spec;
        let lifetime = (STALE_INTERVALS * interval).max(interval + time_limit);
        self.last_success + lifetime
    }

    /// Records a successful read, and returns whether to publish the value: if it is the first, if
    /// it differs from the published value by at least `min_change`, or if it has crossed a bound.
    fn record_value(
        &mut self,
        now: Duration,
        value: f64,
        crosses_bound: impl Fn(f64) -> bool,
    ) -> bool {
        self.last_success = now;
        self.failures = 0;

        let is_significant = self.published.is_none_or(|published| {
            let change = rounded((value - published).abs());
            crosses_bound(published) || (change > 0.0 && change >= self.spec.min_change)
        });
        if is_significant {
            self.published = Some(value);
        }
        is_significant
    }

    /// Records a failed read, and returns whether the sensor now counts as failed.
    fn record_failure(&mut self, now: Duration) -> bool {
        self.failures = self.failures.saturating_add(1);
        let may_retry = self.failures <= self.spec.retries;
        if may_retry {
            self.next_read_at = self.next_read_at.min(now + RETRY_PAUSE);
        } else {
            self.published = None;
        }

        // A value that is still fresh hides the failed read. Before the first value, the error is
        // shown.
        self.published.is_none()
    }
}

/// Rounds the result of a read, and rejects a value that is then not finite.
fn checked_value(result: Result<f64, EffectError>) -> Result<f64, Fault> {
    let raw = result.map_err(Fault::Driver)?;
    let value = rounded(raw);
    if value.is_finite() { Ok(value) } else { Err(Fault::ValueTooLarge(raw)) }
}

impl Devices {
    pub(crate) fn expire_values(&mut self, bugs: DeviceBugs) {
        for (_, device, timer) in self.visit() {
            device.end_wait_for_number(timer);
            if device.status.fault.is_some() {
                continue;
            }

            if !bugs.has(DeviceBug::ReadingNeverExpires) {
                device.expire_number(timer);
            }
            let Some(sensor) = &mut device.sensor else { continue };
            if timer.is_due(sensor.expires_at()) && !bugs.has(DeviceBug::SensorNeverExpires) {
                sensor.published = None;
                device.fail(Fault::SensorTimeout);
            }
        }
    }
}

/// Limits how many sensors are read at a time.
#[derive(Default)]
pub(crate) struct ReadQueue {
    files: Lane,
    programs: Lane,
}

/// The reads of one kind.
#[derive(Default)]
struct Lane {
    /// The sensors whose read is due, and since when.
    waiting: BTreeSet<(Duration, String)>,
    /// The sensors whose read counts towards the limit.
    running: Vec<String>,
}

impl ReadQueue {
    /// Returns the sensors to read now. Those in `retired` start no read.
    pub(crate) fn poll(
        &mut self,
        devices: &mut Devices,
        retired: &BTreeSet<String>,
        timer: &mut Deadlines,
    ) -> Vec<String> {
        // A reload may have removed or redefined sensors.
        if devices.are_all_awake() {
            self.files.waiting.clear();
            self.programs.waiting.clear();
        }

        for (name, device, timer) in devices.visit() {
            let Some(sensor) = &device.sensor else { continue };
            let lane = if sensor.spec.is_program { &mut self.programs } else { &mut self.files };
            if sensor.reading_since.is_none() && timer.is_due(sensor.next_read_at) {
                lane.waiting.insert((sensor.next_read_at, name.clone()));
            }
        }

        let mut started = self.files.start_reads(FILE_READS_MAX, devices, retired, timer);
        started.extend(self.programs.start_reads(PROGRAM_READS_MAX, devices, retired, timer));
        started
    }
}

impl Lane {
    /// Starts the reads that are due, the longest overdue first.
    fn start_reads(
        &mut self,
        reads_max: usize,
        devices: &mut Devices,
        retired: &BTreeSet<String>,
        timer: &mut Deadlines,
    ) -> Vec<String> {
        self.running.retain(|name| {
            let since = devices.get(name).and_then(|it| it.sensor.as_ref()?.reading_since);
            since.is_some_and(|since| !timer.is_due(since + SLOW_READ_TIME))
        });

        let mut started = Vec::new();
        while self.running.len() < reads_max
            && let Some((_, name)) = self.waiting.pop_first()
        {
            // The end of the retirement wakes the sensor, which then waits again.
            if retired.contains(&name) {
                continue;
            }
            let Some(sensor) = &mut devices[&name].sensor else { continue };
            sensor.reading_since = Some(timer.now());
            sensor.next_read_at = timer.now() + sensor.spec.interval;
            self.running.push(name.clone());
            started.push(name);
        }
        started
    }
}

impl Device {
    /// The result of `Effect::Measure`.
    pub(crate) fn measured(
        &mut self,
        now: Duration,
        result: Result<f64, EffectError>,
        consumers: &Consumers,
    ) {
        let Some(sensor) = &mut self.sensor else { return };
        sensor.reading_since = None;
        self.outbox.hold_until(now);

        match checked_value(result) {
            Ok(value) => {
                let must_publish = sensor.record_value(now, value, |published| {
                    consumers.crosses_bound(&self.name, published, value)
                });
                if must_publish {
                    self.status.measurement = Some(value.to_string());
                    self.status.since = now;
                    self.status.fault = None;
                    self.status.changes += 1;
                    self.mark_changed(consumers.urgency_of(&self.name));
                }
            }
            Err(fault) => {
                let has_failed = sensor.record_failure(now);
                if has_failed {
                    self.fail(fault);
                }
            }
        }
    }
}
