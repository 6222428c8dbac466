//! Records the state of inputs, and passes it to the automations that read them.
//!
//! A *local* input is on this board, and its line reports each edge. A *remote* input is on another
//! board, and is known only from the reports that its board publishes. A wire lets either kind
//! switch an output of this board.

use std::time::Duration;

use solder_base::types::LeaseId;

use super::device::{Device, Dimming, Urgency};
use super::input::GestureDetector;
use super::observation::{CounterEpoch, Observation, Timing};
use super::output::Output;
use super::status::Fault;
use super::timer::Deadlines;
use super::{Controller, Effect};
use crate::{DeviceName, EffectError, KeyPart, Level, Report, Trust};

impl Controller {
    pub(super) fn open_due_inputs(&mut self, timer: &mut Deadlines) {
        for (name, device) in &mut self.devices {
            if timer.take_due(&mut device.input.open_at) {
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
        device.backoff.reset();

        device.set_level(now, is_on.into(), "");
        device.mark_changed(Urgency::Control);
        self.observe_local(now, name, Timing::Late);
    }

    /// An input has changed `edges` times, and now has this level.
    pub fn input_changed(&mut self, now: Duration, name: &str, is_on: bool, edges: u32) {
        let Some(device) = self.devices.get_mut(name) else { return };

        // Edges alternate, so every second edge is a press. With an odd number, the last edge
        // decides.
        let presses = u64::from(if is_on { edges.div_ceil(2) } else { edges / 2 });
        if let Some(counter) = &mut device.counter {
            counter.pulses += presses;
            self.persistence.is_dirty |= presses > 0;
            return;
        }

        if self.keys.needs_gestures(name) {
            device.input.gestures.record_edges(now, is_on, edges);
        }
        device.status.level = Some(is_on.into());
        device.status.since = now;
        device.status.presses += presses;
        device.status.changes += u64::from(edges);

        device.input.record_edge(now);
        device.outbox.quiet_until = now;
        device.mark_changed(self.keys.urgency_of(name));
        self.observe_local(now, name, Timing::Live);
    }

    /// Records that a device has lost its line, for example because a USB adapter was unplugged.
    /// The controller tries to reopen it.
    pub fn line_lost(&mut self, now: Duration, name: &str, error: EffectError) {
        let Some(device) = self.devices.get_mut(name) else { return };
        device.fail(Fault::Driver(error));
        device.input.gestures = GestureDetector::default();

        match &mut device.output {
            Some(output) => output.driver.line_lost(now),
            None => device.input.open_at = Some(now + device.backoff.next_pause()),
        }
        self.observe_local(now, name, Timing::Late);
    }

    /// Lets wires act on the current state of a local input. If the input does not exist, its state
    /// is unknown. Before the keys have been read from the cluster, it may still be restored.
    pub(super) fn catch_up_with_local_input(&mut self, now: Duration, input: &DeviceName) {
        if self.devices.get(&input.name).is_some_and(has_level) {
            self.observe_local(now, &input.name, Timing::Late);
        } else if self.link.has_synced {
            self.notify_wires(now, input, None, Timing::Late);
        }
    }

    /// Passes the state of a local input or output to the wires that read it.
    pub(super) fn observe_local(&mut self, now: Duration, name: &str, timing: Timing) {
        let Some(device) = self.devices.get(name).filter(|device| has_level(device)) else {
            return;
        };
        let is_output = device.output.is_some();
        if is_output && (device.reading().is_none() || device.status.trust == Trust::Unread) {
            return;
        }

        let observation = device.status.level.map(|level| Observation {
            level,
            trust: device.status.trust,
            is_timed: false,
            is_output,
            presses: device.status.presses,
            gestures: device.status.gestures,
            epoch: CounterEpoch::LOCAL,
        });
        let input = device.name.clone();
        self.notify_wires(now, &input, observation, timing);
    }

    /// Passes the report of a remote input to its wires. `None`: the input is unknown.
    pub(super) fn notify_wires_of_report(
        &mut self,
        now: Duration,
        input: &DeviceName,
        report: Option<&Report>,
        lease: LeaseId,
        timing: Timing,
    ) {
        let observation = report.and_then(|report| {
            Some(Observation {
                trust: report.trust,
                is_timed: report.timed,
                level: Level::parse(&report.state)?,
                is_output: report.device.is_output(),
                presses: report.presses,
                gestures: report.gestures,
                epoch: CounterEpoch { lease, late_reports: report.late },
            })
        });
        self.notify_wires(now, input, observation, timing);
    }

    /// Tells wires what is known at startup: the levels of outputs that are not driven, and that
    /// remote inputs are unknown to outputs that do not wait for the cluster.
    pub(super) fn observe_at_startup(&mut self) {
        for name in self.device_names() {
            let Some(output) = self.devices.get_mut(&name).and_then(|it| it.output.as_mut()) else {
                continue;
            };

            if output.runs_without_quorum() {
                let remote = output.inputs().filter(|input| input.board != self.config.board);
                let wires: Vec<KeyPart> = remote.cloned().map(KeyPart::Wire).collect();
                for part in &wires {
                    output.observe(Duration::ZERO, part, None, Timing::Late, &self.inputs);
                }
            }
            self.observe_local(Duration::ZERO, &name, Timing::Late);
        }
    }

    /// Tells the automations that read a remote input that its state is unknown.
    pub(super) fn observe_remote_unknown(&mut self, now: Duration, input: &DeviceName) {
        self.inputs.record(input, None, Timing::Late);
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
        let is_wired = |output: &Output| output.automations.members.contains_key(&part);
        if self.is_stopping || !self.outputs().any(is_wired) {
            return;
        }
        self.read_inputs();

        for device in self.devices.values_mut() {
            let Some(output) = device.output.as_mut().filter(|output| is_wired(output)) else {
                continue;
            };

            let mut observation = observation;
            if let Some(seen) = &mut observation
                && device.spec.dimming != Dimming::Supported
            {
                seen.level = seen.level.is_on().into();
            }

            let inputs = self.inputs.seen_by(output, &self.config.board, self.link.has_synced);
            output.observe(now, &part, observation, timing, &inputs);
        }
    }
}

/// Tells whether a wire can read this device.
fn has_level(device: &Device) -> bool {
    device.is_input() || device.output.is_some()
}
