//! Decides how far other devices may trust a *virtual switch*: an output without hardware.
//!
//! A relay that falls back to "off" really is off. But a switch named `frost` stands for the inputs
//! of its rules, and its "off" after a sensor failure does not mean that there is no frost. So a
//! switch that rules drive has the [`Trust`] of their inputs. It is unknown while those rules do
//! not run.
//!
//! The trust falls before the level changes, and rises only after the level has settled. So nothing
//! ever sees a fallback as a known level. The same holds for a *provisional* "off", which a switch
//! has while a `for` is counting again. An alarm that reads the switch takes it for no all-clear.
//!
//! A limit does not rely on an MQTT switch that outlives its sender. So it does not rely on a virtual
//! switch whose rules read that switch either.
//!
//! Two switches may have conditions on each other. Neither then becomes unknown because of the
//! other. A switch that becomes known again does not count as pressed.

use std::collections::BTreeSet;
use std::mem;

use super::Device;
use super::collection::Devices;
use crate::controller::cluster::Consumers;
use crate::controller::common::Urgency;
use crate::controller::conditions::Readings;
use crate::controller::output::Output;
use crate::cycles::DeviceGraph;
use crate::{DeviceBug, DeviceBugs, DeviceName, Trust};

impl Device {
    fn next_trust(&self, has_synced: bool, bugs: DeviceBugs) -> Trust {
        let Some(output) = &self.output else { return Trust::Current };
        if !self.spec.is_virtual() || bugs.has(DeviceBug::VirtualSwitchAlwaysKnown) {
            return Trust::Current;
        }

        let previous = self.status.trust;
        let trust = output.trust_in_level();

        // A new rule's inputs arrive in a moment. At startup, this board's store may lack a rule.
        let lacks_rules = !has_synced && self.saved.rules.is_some() && !output.rules().has_rules();
        if trust == Trust::Unread || lacks_rules {
            return previous;
        }

        if self.is_settled(output) || !trust.is_known() { trust } else { trust.max(previous) }
    }

    fn is_settled(&self, output: &Output) -> bool {
        self.status.level == Some(output.wanted()) && output.is_level_final()
    }

    /// Returns whether that has changed.
    fn update_provisional(&mut self) -> bool {
        let Some(output) = self.output.as_ref().filter(|_| self.spec.is_virtual()) else {
            return false;
        };

        let previous = self.status.is_provisional;
        self.status.is_provisional =
            output.is_provisional() || (previous && !self.is_settled(output));
        self.status.is_provisional != previous
    }

    /// Returns whether that has changed.
    fn update_input_outlives_sender(&mut self, readings: &Readings) -> bool {
        let Some(output) = self.output.as_ref().filter(|_| self.spec.is_virtual()) else {
            return false;
        };

        let outlives = output.rules().iter().any(|(part, rule)| {
            part.input().is_some_and(|input| readings.outlives_sender(input))
                || rule.conditions().outlives_sender(readings)
        });
        let has_changed =
            mem::replace(&mut self.status.input_outlives_sender, outlives) != outlives;
        if has_changed {
            self.mark_changed(Urgency::Control);
        }
        has_changed
    }
}

impl Devices {
    /// Returns the virtual switches whose trust has changed.
    pub(crate) fn update_trust(&mut self, has_synced: bool, bugs: DeviceBugs) -> Vec<String> {
        let mut changed = Vec::new();
        for (name, device, _) in self.visit() {
            let trust = device.next_trust(has_synced, bugs);
            let previous = mem::replace(&mut device.status.trust, trust);
            if trust == previous {
                continue;
            }

            // Other boards may miss the report with the lower trust.
            device.input.start_series();
            device.mark_changed(Urgency::Control);
            changed.push(name.clone());
        }
        changed
    }

    /// Returns whether any virtual switch has begun or ceased to be provisional, or to outlive an
    /// MQTT sender.
    pub(crate) fn update_caveats(&mut self, readings: &Readings) -> bool {
        let mut has_changed = false;
        for (_, device, _) in self.visit() {
            has_changed |= device.update_provisional();
            has_changed |= device.update_input_outlives_sender(readings);
        }
        has_changed
    }

    /// Two switches may each have a condition on the other, and would then wait for each other to
    /// become known. So the conditions that close such a cycle read only the level.
    pub(crate) fn find_switch_cycles(&mut self, consumers: &Consumers) {
        let mut graph = DeviceGraph::default();
        for (input, output) in consumers.edges() {
            graph.add(input, output);
        }
        // A limit from the guard file may not be among the consumers yet.
        for (_, device) in self.iter() {
            for input in device.output.iter().flat_map(Output::inputs) {
                graph.add(input, &device.name);
            }
        }
        let cycles = graph.cycles();

        for device in self.values_mut() {
            let Some(output) = &mut device.output else { continue };

            let may_close_cycle = output.inputs().any(|input| cycles.connect(input, &device.name));
            let dependents: BTreeSet<DeviceName> = if device.spec.is_virtual() && may_close_cycle {
                consumers.dependents_of(&device.name)
            } else {
                BTreeSet::new()
            };
            output.mark_cycles(&dependents);
        }
    }
}
