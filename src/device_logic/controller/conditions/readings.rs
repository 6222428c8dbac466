//! What rules and limits read: the states of devices, and the time of day.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::time::Duration;

use super::Controller;
use super::device::Device;
use super::observation::Timing;
use super::output::Output;
use super::timer::Deadlines;
use crate::{Calendar, DeviceName, Level, Number, Report, Trust};

/// Smaller differences between two readings of the clock are noise, which could undo a change that
/// has just happened.
const CLOCK_STEP_MS: u64 = 1000;

/// The time of day.
#[derive(Clone, Debug, Default)]
pub enum WallClock {
    /// It has not been checked yet, so schedules wait.
    #[default]
    Unchecked,
    /// It may be wrong, so schedules want "off".
    Untrusted,
    /// The Unix time of the controller's time zero, in milliseconds.
    Trusted(i64, Calendar),
}

impl WallClock {
    pub(super) fn trust(&self) -> Trust {
        match self {
            WallClock::Unchecked => Trust::Unread,
            WallClock::Untrusted => Trust::Unknown,
            WallClock::Trusted(..) => Trust::Current,
        }
    }

    pub(super) fn calendar(&self) -> Option<&Calendar> {
        if let WallClock::Trusted(_, calendar) = self { Some(calendar) } else { None }
    }

    /// Converts a time of the controller to Unix time, rounding down.
    pub(super) fn unix_s(&self, at: Duration) -> Option<i64> {
        let WallClock::Trusted(zero_ms, _) = self else { return None };
        let at_ms = i64::try_from(at.as_millis()).ok()?;
        Some(zero_ms.checked_add(at_ms)? / 1000)
    }

    /// Converts a Unix time to a time of the controller. Times before its start become zero.
    pub(super) fn controller_time(&self, unix_s: i64) -> Option<Duration> {
        let WallClock::Trusted(zero_ms, _) = self else { return None };
        let at_ms = unix_s.saturating_mul(1000).saturating_sub(*zero_ms);
        Some(Duration::from_millis(u64::try_from(at_ms).unwrap_or(0)))
    }

    /// Formats a time of the controller as RFC 3339.
    pub(super) fn format(&self, at: Duration) -> Option<String> {
        Some(self.calendar()?.format(self.unix_s(at)?))
    }

    pub(super) fn wake_at(&self, unix_s: Option<i64>, timer: &mut Deadlines) {
        if let Some(at) = unix_s.and_then(|unix_s| self.controller_time(unix_s)) {
            timer.wake_at(at);
        }
    }
}

/// The state of a device.
#[derive(Clone, Copy, Debug, PartialEq, derive_more::Display)]
pub(super) enum Reading {
    #[display("unknown")]
    Unknown,
    Level(Level),
    /// See `Report::uncertain`.
    #[display("not confirmed to be {_0}")]
    Uncertain(Level),
    Number(f64),
}

impl Reading {
    pub(super) fn from_report(report: &Report) -> Reading {
        match Reading::parse(&report.state) {
            // For a virtual switch, `uncertain` only repeats its trust for older versions.
            Reading::Level(level) if report.uncertain && report.trust == Trust::Current => {
                Reading::Uncertain(level)
            }
            reading => reading,
        }
    }

    pub(super) fn parse(state: &str) -> Reading {
        if let Some(level) = Level::parse(state) {
            return Reading::Level(level);
        }

        match state.parse::<f64>() {
            Ok(number) if number.is_finite() => Reading::Number(number),
            _ => Reading::Unknown,
        }
    }
}

/// What this board knows about a device that its outputs read.
#[derive(Clone, Copy, PartialEq)]
pub(super) struct Value {
    pub(super) reading: Reading,
    /// The trust of a virtual switch in its own level.
    switch_trust: Trust,
    presses: PressCounts,
    /// The hysteresis that a virtual number defines.
    gap: Option<Number>,
}

/// How often a device has come on. Only a rise between two readings has a meaning.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(super) struct PressCounts {
    pub(super) all: u64,
    /// Leaves out the presses that were old when this board learned of them.
    pub(super) live: u64,
}

impl Value {
    const UNKNOWN: Value = Value {
        reading: Reading::Unknown,
        switch_trust: Trust::Current,
        presses: PressCounts { all: 0, live: 0 },
        gap: None,
    };

    /// `None`: the device has not been read yet.
    fn of(device: &Device) -> Option<Value> {
        Some(Value {
            reading: device.reading()?,
            switch_trust: device.status.trust,
            presses: PressCounts { all: device.status.presses, live: device.status.presses },
            gap: device.number.as_ref().map(|number| number.range().gap),
        })
    }
}

#[derive(Clone, Default)]
pub(super) struct AutomationInputs {
    /// Devices that have not been read yet are missing.
    pub(super) readings: BTreeMap<DeviceName, Value>,
    /// The trust in those values of other boards that are not current.
    outdated: BTreeMap<DeviceName, Trust>,
    /// A reading has changed at an unknown time.
    pub(super) is_late: bool,
    pub(super) clock: WallClock,
    /// Grows whenever the clock is set, which invalidates times that were computed from it.
    pub(super) clock_version: u64,
}

impl AutomationInputs {
    /// Stores the report of another board's device. `None`: the device is unknown.
    pub(super) fn record(&mut self, device: &DeviceName, report: Option<&Report>, timing: Timing) {
        let counted = self.presses(device);
        let value = report.map_or(Value { presses: counted, ..Value::UNKNOWN }, |report| {
            let is_pressed = timing == Timing::Live && report.presses > counted.all;
            Value {
                reading: Reading::from_report(report),
                switch_trust: report.trust.min(Trust::Unknown),
                presses: PressCounts {
                    all: report.presses,
                    live: counted.live + u64::from(is_pressed),
                },
                gap: report.device.number.map(|range| range.gap),
            }
        });

        let previous = self.readings.insert(device.clone(), value);
        let is_same = previous
            .is_some_and(|it| it.reading == value.reading && it.switch_trust == value.switch_trust);
        if timing == Timing::Late && !is_same {
            self.is_late = true;
        }
    }

    pub(super) fn presses(&self, device: &DeviceName) -> PressCounts {
        self.readings.get(device).map(|value| value.presses).unwrap_or_default()
    }

    pub(super) fn gap(&self, device: &DeviceName) -> Option<f64> {
        let Number(gap) = self.readings.get(device)?.gap?;
        Some(gap.max(0.0))
    }

    pub(super) fn set_freshness(&mut self, device: &DeviceName, trust: Trust) {
        if trust == Trust::Current {
            self.outdated.remove(device);
        } else {
            self.outdated.insert(device.clone(), trust);
        }
    }

    pub(super) fn reading(&self, device: &DeviceName) -> Option<Reading> {
        self.readings.get(device).map(|value| value.reading)
    }

    pub(super) fn trust(&self, device: &DeviceName) -> Trust {
        let switch_trust = self.readings.get(device).map(|value| value.switch_trust);
        self.trust_in_reading(device).max(switch_trust.unwrap_or_default())
    }

    /// Like `trust`, but takes the level of a virtual switch as it is.
    pub(super) fn trust_in_reading(&self, device: &DeviceName) -> Trust {
        match self.reading(device) {
            None => Trust::Unread,
            Some(Reading::Unknown) => Trust::Unknown,
            Some(_) => self.outdated.get(device).copied().unwrap_or_default(),
        }
    }

    /// The inputs of an output of `board`, at least those in `devices`. An output with
    /// `failsafe-after = "never"` does not wait for the cluster at startup, so it sees the devices of
    /// other boards as unknown.
    pub(super) fn seen_by<'a>(
        &self,
        output: &Output,
        devices: impl Iterator<Item = &'a DeviceName>,
        board: &str,
        has_synced: bool,
    ) -> Cow<'_, Self> {
        if has_synced || !output.runs_without_quorum() {
            return Cow::Borrowed(self);
        }

        let readings = devices.filter_map(|device| {
            let value =
                if device.board == board { *self.readings.get(device)? } else { Value::UNKNOWN };
            Some((device.clone(), value))
        });
        Cow::Owned(AutomationInputs {
            readings: readings.collect(),
            outdated: BTreeMap::new(),
            clock: self.clock.clone(),
            ..*self
        })
    }

    /// Brings the readings up to date for those of `names` that belong to `board`, which has `devices`.
    pub(super) fn read_local<'a>(
        &mut self,
        board: &str,
        devices: &BTreeMap<String, Device>,
        names: impl Iterator<Item = &'a DeviceName>,
    ) {
        for name in names.filter(|name| name.board == board) {
            let Some(value) = devices.get(&name.name).map_or(Some(Value::UNKNOWN), Value::of)
            else {
                self.readings.remove(name);
                continue;
            };
            if self.readings.get(name) != Some(&value) {
                self.readings.insert(name.clone(), value);
            }
        }
    }
}

impl Controller {
    /// Tells whether the time of day is of use: for a window, or to show when something ends.
    pub fn has_schedules(&self) -> bool {
        self.outputs().any(Output::uses_clock)
    }

    /// Tells whether a schedule or a condition needs a trusted clock in order to work.
    pub fn has_windows(&self) -> bool {
        self.outputs().any(Output::has_window)
    }

    /// Call this before each `poll`, so that a jump of the clock is noticed.
    pub fn set_wall_clock(&mut self, clock: WallClock) {
        if let WallClock::Trusted(old_zero_ms, old_calendar) = &self.inputs.clock
            && let WallClock::Trusted(new_zero_ms, new_calendar) = &clock
            && old_zero_ms.abs_diff(*new_zero_ms) < CLOCK_STEP_MS
            && old_calendar == new_calendar
        {
            return;
        }

        self.inputs.clock = clock;
        self.inputs.clock_version += 1;
    }

    /// Brings the readings of this board's own devices up to date, and forgets those that no
    /// output needs.
    pub(super) fn read_inputs(&mut self) {
        self.inputs.read_local(&self.config.board, &self.devices, self.readers.inputs());

        let AutomationInputs { readings, outdated, .. } = &mut self.inputs;
        readings.retain(|name, _| self.readers.is_read(name));
        outdated.retain(|name, _| readings.contains_key(name));
    }

    /// Like `read_inputs`, for only the devices in the limit of this output.
    pub(super) fn read_limit_inputs(&mut self, name: &str) {
        if let Some(output) = self.devices.get(name).and_then(|device| device.output.as_ref()) {
            self.inputs.read_local(&self.config.board, &self.devices, output.limit.gates.devices());
        }
    }
}
