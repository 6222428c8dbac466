//! One device of this board: its configuration, its state, and its report.

use std::collections::BTreeMap;
use std::time::Duration;

use solder_base::types::{Backoff, Bugs, Revision};

use super::cause::Cause;
use super::driver::LINE_RETRY;
use super::guard_file::OffRecord;
use super::input::{Counter, CounterSpec, GestureDetector};
use super::number::{NumberSpec, NumberState};
use super::outbox::{Outbox, UtcClock};
use super::output::Output;
use super::readings::Reading;
use super::saved::SavedState;
use super::sensor::{SensorSpec, SensorState};
use super::status::{DeviceStatus, Fault};
use crate::report::SENSOR;
use crate::{
    Action, Bias, DeviceName, Failure, Level, ListedDevice, Number, Outcome, OutputRules, Report,
    Trust, UNKNOWN, direction,
};

/// The maximum number of unpublished command results. A client is waiting for each result.
const OUTCOMES_MAX: usize = 64;

/// How long the first report of an output waits for its program, instead of calling the state
/// unknown.
const FIRST_RUN_WAIT: Duration = Duration::from_secs(15);

/// How long the first report of a sensor waits for its value. Otherwise each restart would look
/// like a failure to the thresholds of other boards.
const FIRST_READ_WAIT: Duration = Duration::from_secs(3);

/// What the controller needs to know about a device.
#[derive(Clone, Debug, PartialEq)]
pub struct DeviceSpec {
    pub line: String,
    pub role: Role,
    pub dimming: Dimming,
    /// See `ListedDevice::class`.
    pub class: String,
    /// See `ListedDevice::alert`.
    pub alert: bool,
}

impl DeviceSpec {
    pub fn new(line: &str, role: Role, dimming: Dimming) -> DeviceSpec {
        DeviceSpec { line: line.to_owned(), role, dimming, class: String::new(), alert: false }
    }

    pub(super) fn is_virtual(&self) -> bool {
        self.line == "virtual"
    }
}

/// What the controller does with a device.
#[derive(Clone, Debug, PartialEq)]
pub enum Role {
    Input(Bias),
    Output(OutputRules),
    /// An output that a program switches.
    Program(OutputRules),
    Sensor(SensorSpec),
    /// An input whose pulses are counted.
    Counter(CounterSpec),
    Number(NumberSpec),
    /// A name that a client has used, although there is no such device. Its report holds the error.
    Missing,
}

impl Role {
    /// Compares two roles without their settings. Both kinds of outputs count as the same.
    pub(super) fn is_same_kind(&self, other: &Role) -> bool {
        match (self, other) {
            (Role::Output(_) | Role::Program(_), Role::Output(_) | Role::Program(_)) => true,
            _ => std::mem::discriminant(self) == std::mem::discriminant(other),
        }
    }
}

/// The levels that an output accepts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Dimming {
    Unsupported,
    /// Percentages are passed on, but user interfaces show no slider.
    Unknown,
    Supported,
}

/// How soon a change must reach the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Urgency {
    /// It waits for the report budget.
    Telemetry,
    /// Other devices or a restart depend on it, so it may also use the allowance for control
    /// traffic.
    Control,
    /// A client has caused it and waits for it. No budget applies.
    Immediate,
}

/// The runtime state of one device.
pub(super) struct Device {
    pub(super) name: DeviceName,
    pub(super) spec: DeviceSpec,
    pub(super) status: DeviceStatus,
    pub(super) input: InputState,
    /// Between attempts to open the line of an input.
    pub(super) backoff: Backoff,
    pub(super) output: Option<Output>,
    pub(super) sensor: Option<SensorState>,
    pub(super) counter: Option<Counter>,
    pub(super) number: Option<NumberState>,
    pub(super) mailbox: Mailbox,
    pub(super) outbox: Outbox,
    /// What must survive a restart.
    pub(super) saved: SavedState,
    /// `Output::decisions` when `saved` was last updated.
    pub(super) saved_decisions: u64,
    pub(super) off_record: OffRecord,
    /// The report has changed since `Controller::take_changed`.
    pub(super) is_changed: bool,
}

/// The state of a device as an input. Outputs that wires follow use it too.
#[derive(Default)]
pub(super) struct InputState {
    /// When to try to open the line.
    pub(super) open_at: Option<Duration>,
    pub(super) gestures: GestureDetector,
    /// The time of the oldest edge that the cluster does not have.
    pub(super) unpublished_since: Option<Duration>,
    /// The time of the oldest edge that no report has included yet.
    pub(super) unsent_since: Option<Duration>,
    /// A virtual switch is about to follow a change of unknown age, which is no press.
    pub(super) is_catching_up: bool,
    /// See `Report::late`.
    pub(super) late_reports: u64,
    /// A client holds the simulated input down.
    pub(super) is_simulated: bool,
}

impl InputState {
    pub(super) fn record_edge(&mut self, now: Duration) {
        self.unpublished_since.get_or_insert(now);
        self.unsent_since.get_or_insert(now);
    }
}

/// Tracks the commands that arrive in the key `set`.
#[derive(Default)]
pub(super) struct Mailbox {
    /// The last revision of `set` that the controller has started to process.
    pub(super) received: Revision,
    /// The last revision of `set` or `press` that has a result.
    pub(super) completed: Revision,
    pub(super) claim: Option<PendingClaim>,
    /// A command in the next snapshot may be older than the reload that gave the output its name.
    pub(super) distrusts_snapshot: bool,
    /// Outcomes that the cluster does not have yet.
    pub(super) outcomes: BTreeMap<u64, Outcome>,
}

/// A command that starts once this board has rewritten `set`.
pub(super) struct PendingClaim {
    pub(super) revision: Revision,
    pub(super) command: Claimed,
    pub(super) cause: Cause,
    pub(super) received_at: Duration,
    /// Identical commands that this one has overwritten. They share its result.
    pub(super) duplicates: Vec<Revision>,
}

#[derive(Clone, Copy)]
pub(super) enum Claimed {
    Action(Action),
    /// The action is only a prediction, because the output may change before the command starts.
    Toggle(Action),
    Number(Number),
}

impl Device {
    pub(super) fn new(
        now: Duration,
        name: DeviceName,
        spec: DeviceSpec,
        has_synced: bool,
        bugs: Bugs,
    ) -> Self {
        let mut device = Device {
            name,
            spec,
            status: DeviceStatus::default(),
            input: InputState::default(),
            backoff: LINE_RETRY,
            output: None,
            sensor: None,
            counter: None,
            number: None,
            mailbox: Mailbox::default(),
            outbox: Outbox { due: Some(Urgency::Immediate), quiet_until: now, ..Outbox::default() },
            saved: SavedState::default(),
            saved_decisions: 0,
            off_record: OffRecord::default(),
            is_changed: true,
        };

        match &device.spec.role {
            Role::Input(_) => device.input.open_at = Some(now),
            Role::Output(rules) | Role::Program(rules) => {
                let is_program = matches!(device.spec.role, Role::Program(_));
                device.output = Some(Output::new(now, rules.clone(), is_program, has_synced, bugs));
                if is_program && rules.runs_at_startup {
                    device.outbox.quiet_until = now + FIRST_RUN_WAIT;
                }
                if device.spec.is_virtual() {
                    device.status.trust = Trust::Unread;
                }
            }
            Role::Sensor(spec) => {
                device.sensor = Some(SensorState::new(now, spec.clone()));
                device.outbox.quiet_until = now + FIRST_READ_WAIT;
            }
            Role::Counter(spec) => {
                device.counter = Some(Counter::new(spec.clone()));
                device.input.open_at = Some(now);
            }
            Role::Number(spec) => device.number = Some(NumberState::new(spec.clone())),
            Role::Missing => {}
        }
        device
    }

    /// Inherits the command state of the device that this one replaces, after a free line has
    /// changed its direction or a reload has redefined the device.
    pub(super) fn inherit(&mut self, previous: Device) {
        self.mailbox = Mailbox { claim: None, ..previous.mailbox };
        self.input.late_reports = previous.input.late_reports + 1;
        self.saved.version = previous.saved.version;

        // A program that keeps reconfiguring a line must not get around the budgets.
        self.outbox.due = previous.outbox.due.max(Some(Urgency::Control));
    }

    pub(super) fn is_input(&self) -> bool {
        matches!(self.spec.role, Role::Input(_))
    }

    pub(super) fn exists(&self) -> bool {
        self.spec.role != Role::Missing
    }

    /// Tells whether it has a state that must survive a restart.
    pub(super) fn is_persistent(&self) -> bool {
        self.output.is_some() || self.counter.is_some() || self.number.is_some()
    }

    /// `None`: the hardware has not responded yet.
    pub(super) fn reading(&self) -> Option<Reading> {
        if let Some(measurement) = &self.status.measurement {
            Some(Reading::parse(measurement))
        } else if let Some(level) = self.status.level {
            let has_failed = self.status.fault.is_some();
            Some(if has_failed { Reading::Uncertain(level) } else { Reading::Level(level) })
        } else if self.status.fault.is_some() || !self.exists() {
            Some(Reading::Unknown)
        } else {
            None
        }
    }

    pub(super) fn mark_changed(&mut self, urgency: Urgency) {
        self.outbox.due = self.outbox.due.max(Some(urgency));
        self.is_changed = true;
    }

    /// Records a level that the hardware has confirmed, and clears a fault. `by` names the cause,
    /// and is empty for inputs.
    pub(super) fn set_level(&mut self, now: Duration, level: Level, by: &str) {
        let status = &mut self.status;
        let has_changed = status.level != Some(level);
        if has_changed {
            if status.level.is_some() {
                status.changes += 1;
            }

            // A device that starts as "on" has come on once. Wires derive the number of releases
            // from this count.
            let is_first = status.presses == 0;
            if level.is_on() && (is_first || status.level == Some(Level::OFF)) {
                status.presses += 1;
            }
            if self.output.is_some() && status.level.is_some() {
                self.input.record_edge(now);
            }

            status.level = Some(level);
            status.since = now;
            status.by = by.to_owned();
        }

        if has_changed || status.fault.is_some() {
            status.fault = None;
            self.mark_changed(Urgency::Control);
        }
    }

    /// Marks the hardware as unusable and its state as unknown. An output that a program switches
    /// keeps its last confirmed level.
    pub(super) fn fail(&mut self, fault: Fault) {
        if self.status.fault.as_ref() == Some(&fault) {
            return;
        }

        log::warn!("device {}: {fault}", self.name);
        let is_first_fault = self.status.fault.is_none();
        self.status.fault = Some(fault);

        if !matches!(self.spec.role, Role::Program(_)) {
            self.status.level = None;
            self.status.measurement = None;
            self.status.by.clear();
        }
        self.mark_changed(if is_first_fault { Urgency::Control } else { Urgency::Telemetry });
    }

    /// Shows why a command has failed, unless the reason was only its timing.
    pub(super) fn set_error(&mut self, outcome: &Outcome) {
        self.status.error = match outcome {
            Outcome::Done | Outcome::Late => None,
            Outcome::Failed(failure) | Outcome::Unknown(failure) => match failure {
                Failure::Replaced
                | Failure::Pulsing
                | Failure::Reloading
                | Failure::Limited { .. }
                | Failure::Resting { .. } => None,
                failure => Some(failure.clone()),
            },
        };
    }

    /// Records the result of the command or press in this revision.
    pub(super) fn record_outcome(&mut self, revision: Revision, outcome: Outcome) {
        if revision >= self.mailbox.completed {
            self.set_error(&outcome);
            self.mailbox.completed = revision;
        }

        if self.mailbox.outcomes.len() >= OUTCOMES_MAX {
            self.mailbox.outcomes.pop_first();
        }
        self.mailbox.outcomes.insert(revision.0.unsigned_abs(), outcome);

        self.outbox.quiet_until = Duration::ZERO;
        self.mark_changed(Urgency::Immediate);
    }

    pub(super) fn to_listed(&self) -> ListedDevice {
        let mut listed = ListedDevice {
            line: self.spec.line.clone(),
            direction: direction(self.output.is_some()),
            dims: self.spec.dimming == Dimming::Supported,
            counter: self.counter.is_some(),
            class: self.spec.class.clone(),
            is_virtual: self.spec.is_virtual(),
            number: self.number.as_ref().map(NumberState::range),
            alert: self.spec.alert,
            ..ListedDevice::default()
        };

        if let Role::Sensor(SensorSpec { unit, .. })
        | Role::Counter(CounterSpec { unit, .. })
        | Role::Number(NumberSpec { unit, .. }) = &self.spec.role
        {
            listed.kind = SENSOR.to_owned();
            listed.unit = unit.clone();
        }

        if let Some(output) = &self.output {
            listed.momentary = output.rules.pulse.is_some();

            let safe_level = output.rules.safe_level();
            if safe_level.is_on() {
                listed.safe = safe_level.to_string();
            }
        }
        listed
    }

    /// See `Report::state`.
    pub(super) fn state(&self) -> String {
        match (&self.status.measurement, self.status.level) {
            (Some(measurement), _) => measurement.clone(),
            (None, Some(level)) => level.to_string(),
            (None, None) => UNKNOWN.to_owned(),
        }
    }

    /// See `Report::uncertain`. It is all that older versions understand of the trust.
    pub(super) fn is_uncertain(&self) -> bool {
        let status = &self.status;
        status.level.is_some() && (status.fault.is_some() || !status.trust.satisfies_limit(true))
    }

    /// Other boards do not wait for a virtual switch whose own board is still starting.
    pub(super) fn published_trust(&self) -> Trust {
        self.status.trust.min(Trust::Unknown)
    }

    pub(super) fn report(&self, now: Duration, clock: UtcClock) -> Report {
        let status = &self.status;
        let cause = self.output.as_ref().map(|output| output.cause().description());
        let state = self.state();

        Report {
            since: if state == UNKNOWN { String::new() } else { clock.utc(status.since) },
            state,
            uncertain: self.is_uncertain(),
            trust: self.published_trust(),
            timed: self.spec.is_virtual() && self.output.as_ref().is_some_and(Output::has_deadline),
            device: self.to_listed(),
            presses: status.presses,
            late: self.input.late_reports,
            gestures: status.gestures,
            progress: status.progress.clone(),
            control: status.control.clone(),
            changes: status.changes,
            set: self.mailbox.completed.0.unsigned_abs(),
            answers: self.mailbox.outcomes.clone(),
            wanted: status.pending.map(|pending| pending.level.to_string()).unwrap_or_default(),
            why: status.delay_message(),
            by: status.by.clone(),
            cause: cause.unwrap_or_default(),
            error: status.error_message(),
            note: status.note(),
            throttled: status.throttled_at.is_some(),
            time: clock.utc(now),
            clock: None,
        }
    }
}
