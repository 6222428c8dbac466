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

        if self.keys.consumers.needs_gestures(&device.name) {
            device.input.gestures.record_edges(now, is_on, edges);
        }
        device.status.level = Some(is_on.into());
        device.status.since = now;
        device.status.presses += presses;
        device.status.changes += u64::from(edges);

        device.input.record_edge(now);
        device.outbox.quiet_until = now;
        device.mark_changed(self.keys.consumers.urgency_of(&device.name));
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

    /// Lets an output's wire act on the current state of a local input. If the input does not exist,
    /// its state is unknown. Before the keys have been read from the cluster, it may still be restored.
    pub(super) fn catch_up_with_local_input(
        &mut self,
        now: Duration,
        output: &str,
        input: &DeviceName,
    ) {
        let observation = match self.devices.get(&input.name).filter(|device| has_level(device)) {
            Some(device) if is_observable(device) => observation_of(device),
            None if self.link.has_synced => None,
            _ => return,
        };
        self.notify_wire(now, output, &KeyPart::Wire(input.clone()), observation, Timing::Late);
    }

    /// Passes the state of a local input or output to the wires that read it.
    pub(super) fn observe_local(&mut self, now: Duration, name: &str, timing: Timing) {
        if let Some(device) = self.devices.get(name).filter(|device| is_observable(device)) {
            self.notify_wires(now, &device.name.clone(), observation_of(device), timing);
        }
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
        mut observation: Option<Observation>,
        timing: Timing,
    ) {
        let Some(output) = self.devices.get(name).and_then(|device| device.output.as_ref()) else {
            return;
        };
        if self.is_stopping || !output.automations.members.contains_key(part) {
            return;
        }
        self.inputs.read_local(&self.config.board, &self.devices, output.inputs_of_wire(part));
        let inputs = self.inputs.seen_by(
            output,
            output.inputs_of_wire(part),
            &self.config.board,
            self.link.has_synced,
        );

        let Some(Device { output: Some(output), spec, .. }) = self.devices.get_mut(name) else {
            return;
        };
        if let Some(seen) = &mut observation
            && spec.dimming != Dimming::Supported
        {
            seen.level = seen.level.is_on().into();
        }
        output.observe(now, part, observation, timing, &inputs);
    }
}

/// Tells whether a wire can read this device.
fn has_level(device: &Device) -> bool {
    device.is_input() || device.output.is_some()
}

/// An output shows its level to wires only once its driver has responded, and its rules have run.
fn is_observable(device: &Device) -> bool {
    let has_started = device.reading().is_some() && device.status.trust != Trust::Unread;
    device.is_input() || (device.output.is_some() && has_started)
}

/// `None`: the level is unknown.
fn observation_of(device: &Device) -> Option<Observation> {
    Some(Observation {
        level: device.status.level?,
        trust: device.status.trust,
        is_timed: false,
        is_output: device.output.is_some(),
        presses: device.status.presses,
        gestures: device.status.gestures,
        epoch: CounterEpoch::LOCAL,
    })
}
