//! Records the state of inputs, and passes it to the automations that read them.
//!
//! A *local* input is on this board, and its line reports each edge. A *remote* input is on another
//! board, and is known only from the reports that its board publishes. A wire lets either kind
//! switch an output of this board.

use std::time::Duration;

use solder_base::types::LeaseId;

use super::Controller;
use super::cluster::{CheckResult, GracePeriods, RemoteUpdate, ReportCheck};
use super::common::{Deadlines, Observation, Timing};
use super::interface::Effect;
use crate::{DeviceName, EffectError, KeyPart, KeyRow, Report};

impl Controller {
    pub(super) fn open_due_inputs(&mut self) {
        for (name, device, timer) in self.devices.visit() {
            if device.take_due_open(timer) {
                self.effects.push(Effect::OpenInput(name.clone()));
            }
        }
    }

    /// The line of an input was opened and has this level, or it could not be opened.
    pub fn opened(&mut self, now: Duration, name: &str, result: Result<bool, EffectError>) {
        let is_on = match result {
            Ok(is_on) => is_on,
            Err(error) => {
                self.line_lost(now, name, error);
                return;
            }
        };
        let Some(device) = self.devices.get_mut(name) else { return };
        device.opened(now, is_on);
        self.observe_local(now, name, Timing::Late);
    }

    /// An input has changed `edges` times, and now has this level.
    pub fn input_changed(&mut self, now: Duration, name: &str, is_on: bool, edges: u32) {
        let Some(device) = self.devices.get_mut(name) else { return };

        if device.is_counter() {
            if device.count_pulses(is_on, edges) {
                self.state_files.mark_counted();
            }
            return;
        }

        device.record_edges(now, is_on, edges, self.keys.consumers());
        self.observe_local(now, name, Timing::Live);
    }

    /// Records that a device has lost its line, for example because a USB adapter was unplugged.
    /// The controller tries to reopen it.
    pub fn line_lost(&mut self, now: Duration, name: &str, error: EffectError) {
        let Some(device) = self.devices.get_mut(name) else { return };
        device.line_lost(now, error);
        self.observe_local(now, name, Timing::Late);
    }

    /// Counts new gestures, and passes them to the wires of their inputs.
    pub(super) fn poll_gestures(&mut self, now: Duration) {
        let mut recognized = Vec::new();
        for (name, device, timer) in self.devices.visit() {
            if device.poll_gestures(timer) {
                recognized.push(name.clone());
            }
        }

        for name in recognized {
            self.observe_local(now, &name, Timing::Live);
        }
    }

    /// Publishes and saves counts, at most once per interval.
    pub(super) fn poll_counters(&mut self) {
        for (_, device, timer) in self.devices.visit() {
            if device.poll_counter(self.is_stopping, self.keys.consumers(), timer) {
                self.state_files.mark_dirty(timer.now());
            }
        }
    }

    pub(super) fn poll_sensors(&mut self, timer: &mut Deadlines) {
        if !self.is_stopping {
            let sensors = self.reads.poll(&mut self.devices, self.retired.names(), timer);
            self.effects.extend(sensors.into_iter().map(Effect::Measure));
        }
    }

    /// The result of [`Effect::Measure`].
    pub fn measured(&mut self, now: Duration, name: &str, result: Result<f64, EffectError>) {
        if let Some(device) = self.devices.get_mut(name) {
            device.measured(now, result, self.keys.consumers());
        }
    }

    /// Lets an output's wire act on the current state of a local input. If the input does not
    /// exist, its state is unknown. Before the keys have been read from the cluster, it may still
    /// be restored.
    pub(super) fn catch_up_with_local_input(
        &mut self,
        now: Duration,
        output: &str,
        input: &DeviceName,
    ) {
        let observation = match self.devices.get(&input.name).filter(|device| device.has_level()) {
            Some(device) if device.is_observable() => device.observation(),
            None if self.link.has_synced() => None,
            _ => return,
        };
        self.notify_wire(now, output, &KeyPart::Wire(input.clone()), observation, Timing::Late);
    }

    /// Passes the state of a local input or output to the wires that read it.
    pub(super) fn observe_local(&mut self, now: Duration, name: &str, timing: Timing) {
        if let Some(device) = self.devices.get(name).filter(|device| device.is_observable()) {
            self.notify_wires(now, &device.name().clone(), device.observation(), timing);
        }
    }

    /// Passes the report of a remote input to its wires. `None`: the input is unknown.
    fn notify_wires_of_report(
        &mut self,
        now: Duration,
        input: &DeviceName,
        report: Option<&Report>,
        lease: LeaseId,
        timing: Timing,
    ) {
        let changed_at = self.freshness.changed_at(now, input);
        let observation = report.and_then(|report| Observation::from_report(report, lease));
        let observation = observation.map(|seen| Observation { changed_at, ..seen });
        self.notify_wires(now, input, observation, timing);
    }

    /// Tells the automations that read a remote input that its state is unknown.
    pub(super) fn observe_remote_unknown(&mut self, now: Duration, input: &DeviceName) {
        self.readings.record(input, None, Timing::Late);
        self.notify_wires(now, input, None, Timing::Late);
    }

    /// Passes the state of an input to its wires. `None`: the state is unknown.
    pub(super) fn notify_wires(
        &mut self,
        now: Duration,
        input: &DeviceName,
        observation: Option<Observation>,
        timing: Timing,
    ) {
        let part = KeyPart::Wire(input.clone());
        for output in self.readers.outputs_of(input) {
            self.notify_wire(now, &output, &part, observation, timing);
        }
    }

    /// Passes the state of an input to the wire in this key of an output, if there is one.
    fn notify_wire(
        &mut self,
        now: Duration,
        name: &str,
        part: &KeyPart,
        observation: Option<Observation>,
        timing: Timing,
    ) {
        let Some(output) = self.devices.output(name) else {
            return;
        };
        if self.is_stopping || output.rules().get(part).is_none() {
            return;
        }
        self.readings.read_local(&self.config.board, output.inputs_of_wire(part), |name| {
            self.devices.value(name)
        });
        let inputs = self.readings.seen_by(
            output.inputs_of_wire(part),
            &self.config.board,
            output.starts_alone(&self.link),
        );

        self.devices[name].observe(now, part, observation, timing, &inputs);
    }

    /// Call this when the cluster's timeouts may have changed.
    pub fn set_grace_periods(&mut self, grace: GracePeriods) {
        self.freshness.set_grace_periods(grace);
    }

    /// Tells the controller whether the cluster has a NOSPACE or CORRUPT alarm.
    pub fn set_alarm(&mut self, now: Duration, has_alarm: bool) {
        if !self.link.update_alarm(has_alarm) {
            return;
        }

        for device in self.devices.values_mut() {
            device.alarm_changed();
        }

        self.update_set_points(Timing::Late);
        let inputs = self.remote_inputs();
        if has_alarm {
            for input in &inputs {
                self.freshness.forget_report(now, input);
                self.observe_remote_unknown(now, input);
            }
        } else if !inputs.is_empty() {
            self.freshness.schedule_reread(now);
        }
    }

    /// The result of [`Effect::CheckReports`].
    pub fn reports_checked(&mut self, now: Duration, check: &ReportCheck, result: &CheckResult) {
        self.freshness.reports_checked(now, check, result);
        if self.set_points.reports_checked(check, result) {
            self.update_set_points(Timing::Late);
        }
    }

    pub(super) fn update_set_points(&mut self, timing: Timing) {
        self.set_points.update_readings(&self.link, timing, &mut self.readings);
    }

    /// Passes the report in `row` to the automations that read a remote input.
    pub(super) fn observe_remote(
        &mut self,
        now: Duration,
        name: &DeviceName,
        row: &KeyRow,
        arrival: Timing,
    ) {
        let (report, timing) =
            self.freshness.record(now, name, Some(row), arrival, &self.link, &mut self.readings);

        if let Some(timing) = self.freshness.release_to_wires(now, name, report.is_some(), timing) {
            self.notify_wires_of_report(now, name, report.as_ref(), row.lease, timing);
        }
    }

    pub(super) fn poll_freshness(&mut self, timer: &mut Deadlines) {
        if self.is_stopping {
            return;
        }

        if self.devices.are_all_awake() {
            let needed = self.remote_inputs();
            self.freshness.track(timer.now(), &needed);
            self.set_points.retain(&needed);
        }
        for name in &self.freshness.awake_inputs() {
            match self.freshness.poll_input(timer.now(), name, &mut self.readings) {
                Some(RemoteUpdate::Expired) => self.observe_remote_unknown(timer.now(), name),
                Some(RemoteUpdate::Confirmed(row)) => {
                    self.observe_remote(timer.now(), name, &row, Timing::Late);
                }
                None => {}
            }
        }

        if self.link.is_connected() && self.freshness.take_due_reread(timer) {
            self.link.request_sync();
        }
        if self.link.is_current() {
            let checks = self.freshness.due_checks(timer.now());
            self.effects.extend(checks.into_iter().map(Effect::CheckReports));
        }
    }
}
