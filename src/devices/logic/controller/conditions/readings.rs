//! What rules and limits read: the states of devices, and the time of day.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::mem;

use super::clock::WallClock;
use super::readers::Readers;
use crate::controller::common::Timing;
use crate::{DeviceBug, DeviceBugs, DeviceName, Level, Number, Report, Trust, UnitId};

/// Smaller differences between two readings of the clock are noise, which could undo a change that
/// has just happened.
const CLOCK_STEP_MS: u64 = 1000;

/// The state of a device.
#[derive(Clone, Copy, Debug, PartialEq, derive_more::Display)]
pub(crate) enum Reading {
    #[display("unknown")]
    Unknown,
    Level(Level),
    /// See `Report::uncertain`.
    #[display("not confirmed to be {_0}")]
    Uncertain(Level),
    Number(f64),
}

impl Reading {
    pub(crate) fn from_report(report: &Report) -> Reading {
        match Reading::parse(&report.state) {
            // For a virtual switch, `uncertain` only repeats its trust.
            Reading::Level(level) if report.uncertain && report.trust == Trust::Current => {
                Reading::Uncertain(level)
            }
            reading => reading,
        }
    }

    pub(crate) fn parse(state: &str) -> Reading {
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
pub(crate) struct Value {
    pub(crate) reading: Reading,
    /// The trust of a virtual switch in its own level.
    pub(crate) switch_trust: Trust,
    /// A virtual switch is off only because a `for` has begun again.
    pub(crate) is_provisional: bool,
    /// See `Report::outlives_sender`.
    pub(crate) outlives_sender: bool,
    pub(crate) presses: PressCounts,
    /// The hysteresis that a virtual number defines.
    pub(crate) gap: Option<Number>,
    pub(crate) unit: UnitId,
}

/// A set point of another board, as rules see it. It does not age.
#[derive(Clone, Copy, PartialEq)]
pub(crate) struct SetPoint {
    pub(crate) value: f64,
    pub(crate) gap: Number,
    pub(crate) unit: UnitId,
}

/// How often a device has come on. Only a rise between two readings has a meaning.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) struct PressCounts {
    pub(crate) all: u64,
    /// Leaves out the presses that were old when this board learned of them.
    pub(crate) live: u64,
}

impl Value {
    pub(crate) const UNKNOWN: Value = Value {
        reading: Reading::Unknown,
        switch_trust: Trust::Current,
        is_provisional: false,
        outlives_sender: false,
        presses: PressCounts { all: 0, live: 0 },
        gap: None,
        unit: UnitId::NONE,
    };
}

#[derive(Clone, Default)]
pub(crate) struct Readings {
    /// Devices that have not been read yet are missing.
    values: BTreeMap<DeviceName, Value>,
    /// The trust in those values of other boards that are not current.
    outdated: BTreeMap<DeviceName, Trust>,
    /// For rules, these take precedence over `values`.
    set_points: BTreeMap<DeviceName, SetPoint>,
    /// The devices whose entries above have changed since `take_changed`.
    changed: BTreeSet<DeviceName>,
    /// A reading has changed at an unknown time.
    is_late: bool,
    clock: WallClock,
    /// Grows whenever the clock is set, which invalidates times that were computed from it.
    clock_version: u64,
    bugs: DeviceBugs,
}

impl Readings {
    pub(crate) fn new(bugs: DeviceBugs) -> Readings {
        Readings { bugs, ..Readings::default() }
    }

    pub(super) fn bugs(&self) -> DeviceBugs {
        self.bugs
    }

    /// Stores the report of another board's device. `None`: the device is unknown.
    pub(crate) fn record(&mut self, device: &DeviceName, report: Option<&Report>, timing: Timing) {
        let counted = self.presses(device);
        let value = report.map_or(Value { presses: counted, ..Value::UNKNOWN }, |report| {
            let is_pressed = timing == Timing::Live && report.presses > counted.all;
            Value {
                reading: Reading::from_report(report),
                switch_trust: report.trust.min(Trust::Unknown),
                is_provisional: report.device.is_virtual
                    && report.control.as_ref().is_some_and(|control| control.provisional),
                outlives_sender: report.outlives_sender(),
                presses: PressCounts {
                    all: report.presses,
                    live: counted.live + u64::from(is_pressed),
                },
                gap: report.device.number.map(|range| range.gap),
                unit: UnitId::of(&report.device.unit),
            }
        });

        let previous = set(&mut self.values, device, Some(value), &mut self.changed);
        let is_same = previous
            .is_some_and(|it| it.reading == value.reading && it.switch_trust == value.switch_trust);
        if timing == Timing::Late && !is_same {
            self.is_late = true;
        }
    }

    /// `None`: the device is not a set point, or has no value.
    pub(crate) fn record_set_point(
        &mut self,
        device: &DeviceName,
        set_point: Option<SetPoint>,
        timing: Timing,
    ) {
        let previous = set(&mut self.set_points, device, set_point, &mut self.changed);
        if timing == Timing::Late && previous != set_point {
            self.is_late = true;
        }
    }

    pub(super) fn set_point(&self, device: &DeviceName) -> Option<SetPoint> {
        self.set_points.get(device).copied()
    }

    pub(super) fn unit(&self, device: &DeviceName) -> UnitId {
        self.values.get(device).map_or(UnitId::NONE, |value| value.unit)
    }

    pub(super) fn is_provisional(&self, device: &DeviceName) -> bool {
        self.values.get(device).is_some_and(|value| value.is_provisional)
    }

    pub(crate) fn outlives_sender(&self, device: &DeviceName) -> bool {
        self.values.get(device).is_some_and(|value| value.outlives_sender)
    }

    pub(super) fn presses(&self, device: &DeviceName) -> PressCounts {
        self.values.get(device).map(|value| value.presses).unwrap_or_default()
    }

    pub(super) fn gap(&self, device: &DeviceName) -> Option<f64> {
        let Number(gap) = match self.set_points.get(device) {
            Some(set_point) => set_point.gap,
            None => self.values.get(device)?.gap?,
        };
        Some(if self.bugs.has(DeviceBug::GapIgnored) { 0.0 } else { gap.max(0.0) })
    }

    pub(crate) fn set_freshness(&mut self, device: &DeviceName, trust: Trust) {
        let outdated = (trust != Trust::Current).then_some(trust);
        set(&mut self.outdated, device, outdated, &mut self.changed);
    }

    pub(crate) fn reading(&self, device: &DeviceName) -> Option<Reading> {
        self.values.get(device).map(|value| value.reading)
    }

    pub(crate) fn trust(&self, device: &DeviceName) -> Trust {
        let switch_trust = self.values.get(device).map(|value| value.switch_trust);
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
    /// `failsafe-after = "never"` does not wait for the cluster at startup, so it sees the devices
    /// of other boards as unknown (`starts_alone`), except for set points.
    pub(crate) fn seen_by<'a>(
        &self,
        devices: impl Iterator<Item = &'a DeviceName>,
        board: &str,
        starts_alone: bool,
    ) -> Cow<'_, Self> {
        if !starts_alone {
            return Cow::Borrowed(self);
        }

        let values = devices.filter_map(|device| {
            let value =
                if device.board == board { *self.values.get(device)? } else { Value::UNKNOWN };
            Some((device.clone(), value))
        });
        Cow::Owned(Readings {
            values: values.collect(),
            outdated: BTreeMap::new(),
            changed: BTreeSet::new(),
            set_points: self.set_points.clone(),
            clock: self.clock.clone(),
            ..*self
        })
    }

    /// Brings the readings up to date for those of `names` that belong to `board`.
    pub(crate) fn read_local<'a>(
        &mut self,
        board: &str,
        names: impl Iterator<Item = &'a DeviceName>,
        value_of: impl Fn(&str) -> Option<Value>,
    ) {
        for name in names.filter(|name| name.board == board) {
            set(&mut self.values, name, value_of(&name.name), &mut self.changed);
        }
    }

    pub(crate) fn take_changed(&mut self) -> BTreeSet<DeviceName> {
        mem::take(&mut self.changed)
    }

    /// Takes a new reading of the clock, unless it differs only by noise. Returns whether it has.
    pub(crate) fn set_clock(&mut self, clock: WallClock) -> bool {
        let is_same = match (&self.clock, &clock) {
            (
                WallClock::Trusted(old_ms, old_calendar),
                WallClock::Trusted(new_ms, new_calendar),
            ) => old_ms.abs_diff(*new_ms) < CLOCK_STEP_MS && old_calendar == new_calendar,
            (old, new) => old.trust() == new.trust(),
        };
        if !is_same {
            self.clock = clock;
            self.clock_version += 1;
        }
        !is_same
    }

    pub(crate) fn clock(&self) -> &WallClock {
        &self.clock
    }

    pub(crate) fn clock_version(&self) -> u64 {
        self.clock_version
    }

    pub(crate) fn is_late(&self) -> bool {
        self.is_late
    }

    /// Records that a reading has changed at an unknown time.
    pub(crate) fn mark_late(&mut self) {
        self.is_late = true;
    }

    /// All outputs have seen the readings, so further changes are timely again.
    pub(crate) fn mark_seen(&mut self) {
        self.is_late = false;
    }

    pub(crate) fn forget_unused(&mut self, readers: &Readers) {
        self.values.retain(|name, _| readers.is_read(name));
        self.outdated.retain(|name, _| readers.is_read(name));
        self.set_points.retain(|name, _| readers.is_read(name));
    }
}

/// Sets or removes the entry of a device, and records a change. Returns the previous entry.
fn set<T: Copy + PartialEq>(
    map: &mut BTreeMap<DeviceName, T>,
    device: &DeviceName,
    entry: Option<T>,
    changed: &mut BTreeSet<DeviceName>,
) -> Option<T> {
    let previous = map.get(device).copied();
    if previous != entry {
        changed.insert(device.clone());
        match entry {
            Some(entry) => map.insert(device.clone(), entry),
            None => map.remove(device),
        };
    }
    previous
}
