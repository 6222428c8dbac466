//! One device of this board, of any kind: its configuration, its state, and its report.
//!
//! | modules | job |
//! |---|---|
//! | `input`, `gesture`, `counter`, `sensor`, `number`, `topic` | the devices that are read |
//! | `driving`, `virtual_switch` | the device around an [`Output`] |
//! | `last_command` | the order of the commands from all sources |
//! | `mailbox` | the commands that arrive in keys |
//! | `status`, `outbox`, `report_txn` | the report that goes to the cluster |
//! | `saving`, `redefining` | what survives a restart and a reload |

mod collection;
mod counter;
mod driving;
mod gesture;
mod input;
mod last_command;
mod mailbox;
mod number;
mod outbox;
mod redefining;
mod report_txn;
mod saving;
mod sensor;
mod spec;
mod status;
mod topic;
mod virtual_switch;

use std::mem;
use std::time::Duration;

pub(super) use self::collection::{Devices, Feature};
use self::counter::Counter;
pub use self::counter::CounterSpec;
use self::input::InputState;
pub use self::last_command::Given;
use self::last_command::LastCommand;
use self::mailbox::Mailbox;
pub(super) use self::mailbox::{Claimed, PendingClaim};
pub use self::number::NumberSpec;
use self::number::NumberState;
use self::outbox::Outbox;
pub(super) use self::report_txn::{ReportContext, to_json};
use self::saving::OffRecord;
pub(super) use self::saving::{OffUpdate, SAVE_TIMEOUT};
pub(super) use self::sensor::ReadQueue;
pub use self::sensor::SensorSpec;
use self::sensor::SensorState;
pub use self::spec::{DeviceSpec, Dimming, Role};
use self::status::{DeviceStatus, Fault};
use self::topic::TopicState;
pub use self::topic::{NoValue, TopicSpec, TopicValue};
use crate::controller::common::Urgency;
use crate::controller::conditions::{PressCounts, Reading, Value};
use crate::controller::output::Output;
use crate::controller::saved::SavedState;
use crate::{DeviceBugs, DeviceName, Failure, Level, Outcome, Trust, UnitId};

/// How long the first report of an output waits for its program, instead of calling the state
/// unknown.
const FIRST_RUN_WAIT: Duration = Duration::from_secs(15);

/// How long the first report of a sensor waits for its value. Otherwise each restart would look
/// like a failure to the rules of other boards.
const FIRST_READ_WAIT: Duration = Duration::from_secs(3);

/// The runtime state of one device.
pub(crate) struct Device {
    name: DeviceName,
    spec: DeviceSpec,
    status: DeviceStatus,
    input: InputState,
    output: Option<Output>,
    sensor: Option<SensorState>,
    counter: Option<Counter>,
    number: Option<NumberState>,
    topic: Option<TopicState>,
    last_command: LastCommand,
    mailbox: Mailbox,
    outbox: Outbox,
    /// What must survive a restart.
    saved: SavedState,
    /// `Output::decisions` when `saved` was last updated.
    saved_decisions: u64,
    off_record: OffRecord,
    /// The report has changed since `Controller::take_changed`.
    is_changed: bool,
}

impl Device {
    pub(crate) fn new(
        now: Duration,
        name: DeviceName,
        spec: DeviceSpec,
        has_synced: bool,
        bugs: DeviceBugs,
    ) -> Self {
        let mut device = Device {
            name,
            topic: spec.topic.clone().map(|topic| TopicState::new(now, topic)),
            spec,
            status: DeviceStatus::default(),
            input: InputState::new(),
            output: None,
            sensor: None,
            counter: None,
            number: None,
            last_command: LastCommand::default(),
            mailbox: Mailbox::default(),
            outbox: Outbox::new(now),
            saved: SavedState::default(),
            saved_decisions: 0,
            off_record: OffRecord::default(),
            is_changed: true,
        };

        device.status.fault = device.topic.as_ref().map(TopicState::fault);

        match &device.spec.role {
            Role::Input(_) if device.topic.is_some() => {}
            Role::Input(_) => device.input.schedule_open(now),
            Role::Output(settings) | Role::Program(settings) => {
                let is_program = matches!(device.spec.role, Role::Program(_));
                let is_virtual = device.spec.is_virtual();
                device.output = Some(Output::new(
                    now,
                    settings.clone(),
                    is_program,
                    is_virtual,
                    has_synced,
                    bugs,
                ));
                if is_program && settings.runs_at_startup {
                    device.outbox.hold_until(now + FIRST_RUN_WAIT);
                }
                if is_virtual {
                    device.status.trust = Trust::Unread;
                }
            }
            Role::Sensor(spec) => {
                device.sensor = Some(SensorState::new(now, spec.clone()));
                device.outbox.hold_until(now + FIRST_READ_WAIT);
            }
            Role::Counter(spec) => {
                device.counter = Some(Counter::new(spec.clone()));
                device.input.schedule_open(now);
            }
            Role::Number(spec) => device.number = Some(NumberState::new(now, spec.clone())),
            Role::Missing => {}
        }
        device
    }

    /// Inherits the command state of the device that this one replaces, after a free line has
    /// changed its direction or a reload has redefined the device.
    pub(crate) fn inherit(&mut self, previous: Device) {
        self.last_command = previous.last_command;
        self.mailbox.inherit(previous.mailbox);
        self.input.start_series_after(previous.input.late_reports());
        self.saved.version = previous.saved.version;

        self.outbox.inherit(&previous.outbox);
    }

    fn is_input(&self) -> bool {
        matches!(self.spec.role, Role::Input(_))
    }

    pub(crate) fn exists(&self) -> bool {
        self.spec.role != Role::Missing
    }

    /// Tells whether it has a state that must survive a restart.
    pub(crate) fn is_persistent(&self) -> bool {
        self.output.is_some() || self.counter.is_some() || self.number.is_some()
    }

    /// `None`: the hardware has not responded yet.
    pub(crate) fn reading(&self) -> Option<Reading> {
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

    pub(crate) fn mark_changed(&mut self, urgency: Urgency) {
        self.outbox.schedule(urgency);
        self.is_changed = true;
    }

    /// Records a level that the hardware has confirmed, and clears a fault. `by` names the cause,
    /// and is empty for inputs.
    fn set_level(&mut self, now: Duration, level: Level, by: &str) {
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
    fn fail(&mut self, fault: Fault) {
        if self.status.fault.as_ref() == Some(&fault) {
            return;
        }

        log::warn!("device {}: {fault}", self.name);
        self.show_fault(fault);
    }

    /// Like `fail`, for a new fault that is not logged.
    fn show_fault(&mut self, fault: Fault) {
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
    pub(crate) fn set_error(&mut self, outcome: &Outcome) {
        self.status.error = match outcome {
            Outcome::Done | Outcome::Late => None,
            Outcome::Failed(failure) | Outcome::Unknown(failure) => match failure {
                Failure::Replaced
                | Failure::Overridden { .. }
                | Failure::Pulsing
                | Failure::Reloading
                | Failure::Limited { .. }
                | Failure::Resting { .. } => None,
                failure => Some(failure.clone()),
            },
        };
    }

    /// `None`: the device has not been read yet.
    pub(crate) fn value(&self) -> Option<Value> {
        Some(Value {
            reading: self.reading()?,
            switch_trust: self.status.trust,
            is_provisional: self.status.is_provisional,
            outlives_sender: self.status.input_outlives_sender || self.topic_outlives_sender(),
            presses: PressCounts { all: self.status.presses, live: self.status.presses },
            gap: self.number.as_ref().map(|number| number.range().gap),
            unit: UnitId::of(self.spec.unit()),
        })
    }

    pub(crate) fn name(&self) -> &DeviceName {
        &self.name
    }

    pub(crate) fn spec(&self) -> &DeviceSpec {
        &self.spec
    }

    pub(crate) fn output(&self) -> Option<&Output> {
        self.output.as_ref()
    }

    pub(crate) fn output_mut(&mut self) -> Option<&mut Output> {
        self.output.as_mut()
    }

    pub(crate) fn interlock_group(&self) -> Option<&str> {
        Some(&self.output()?.settings().interlock.as_ref()?.group)
    }

    /// The level that the hardware has confirmed.
    pub(crate) fn level(&self) -> Option<Level> {
        self.status.level
    }

    /// Returns whether this is a change.
    pub(crate) fn update_dimming(&mut self, dimming: Dimming) -> bool {
        let has_changed = mem::replace(&mut self.spec.dimming, dimming) != dimming;
        if has_changed {
            self.mark_changed(Urgency::Control);
        }
        has_changed
    }

    /// Stops showing why the last command has failed.
    pub(crate) fn clear_error(&mut self) {
        if self.status.error.take().is_some() {
            self.mark_changed(Urgency::Control);
        }
    }

    /// Prepares for the end of the process.
    pub(crate) fn shut_down(&mut self) {
        if let Some(output) = &mut self.output {
            output.shut_down();
        }

        // Reports that other devices or the restart depend on cannot wait any longer.
        if self.outbox.due() >= Some(Urgency::Control) {
            self.mark_changed(Urgency::Immediate);
        }
        self.outbox.hold_until(Duration::ZERO);
    }
}
