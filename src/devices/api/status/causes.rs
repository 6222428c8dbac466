//! Finds why devices are unknown, and which outputs a problem affects.
//!
//! A heater whose rule has lost its sensor just stays off, and a limit is reported only once the
//! rules want the output on. So every output that reads an unknown device is a consequence from the
//! start, although it has no condition.

use std::collections::{BTreeMap, BTreeSet};
use std::ptr;

use solder_api::status::{Cause, Causes, Consequence, Explainer, Impact, is_board_offline};
use solder_client::rpc::Condition;
use solder_client::rpc::conditions::{
    CLOCK_NOT_SET, DEVICE_FAILED, DEVICES_NOT_RUNNING, LIMIT_UNKNOWN, MQTT_NOT_RUNNING,
};
use solder_device_logic::{DeviceKind, DeviceName, DeviceState, Health, Limit, RuleCondition};

use super::DeviceStatus;

/// A device that has a state, and the devices that its rules and its limit read.
struct LinkedDevice<'a> {
    state: &'a DeviceState,
    inputs: BTreeSet<DeviceName>,
}

pub(super) struct DeviceCauses<'a> {
    devices: BTreeMap<DeviceName, LinkedDevice<'a>>,
}

impl<'a> Explainer<'a> for DeviceCauses<'a> {
    fn cause_of(&self, causes: &Causes<'a>, condition: &'a Condition) -> Option<Cause<'a>> {
        if condition.is(DEVICE_FAILED) {
            let cause = self.why_unknown(causes, &DeviceName::parse(&condition.subject)?)?;
            let is_own = matches!(cause, Cause::Condition(cause) if ptr::eq(cause, condition));
            (!is_own).then_some(cause)
        } else if condition.is(LIMIT_UNKNOWN) {
            self.why_limit_unknown(causes, &DeviceName::parse(&condition.subject)?)
        } else {
            None
        }
    }

    fn as_consequence(&self, condition: &Condition) -> Option<Consequence> {
        let subject = &condition.subject;

        if condition.is(LIMIT_UNKNOWN) {
            Some(Consequence::new(Impact::InputLost, subject))
        } else if condition.is(DEVICE_FAILED) {
            let device = DeviceName::parse(subject).and_then(|name| self.devices.get(&name));
            let has_inputs = device.is_some_and(|device| !device.inputs.is_empty());
            let impact = if has_inputs { Impact::InputLost } else { Impact::DeviceUnknown };
            Some(Consequence::new(impact, subject))
        } else {
            None
        }
    }

    /// Returns each device that a problem makes unknown, and each output that reads such a device,
    /// after the problem.
    fn consequences(&self, causes: &Causes<'a>) -> Vec<(&'a Condition, Consequence)> {
        let mut lost_by_root: Vec<(&Condition, BTreeSet<&DeviceName>)> = Vec::new();
        for name in self.devices.keys() {
            let Some(root) = self.root_that_hides(causes, name) else { continue };
            match lost_by_root.iter_mut().find(|(known, _)| ptr::eq(*known, root)) {
                Some((_, lost)) => {
                    lost.insert(name);
                }
                None => lost_by_root.push((root, BTreeSet::from([name]))),
            }
        }

        let mut found = Vec::new();
        for (root, lost) in lost_by_root {
            for output in self.readers_of(&lost) {
                found.push((root, Consequence::new(Impact::InputLost, &output.to_string())));
            }
            for name in lost.iter().map(ToString::to_string).filter(|name| *name != root.subject) {
                found.push((root, Consequence::new(Impact::DeviceUnknown, &name)));
            }
        }
        found
    }
}

impl<'a> DeviceCauses<'a> {
    pub(super) fn of(statuses: &'a [DeviceStatus]) -> DeviceCauses<'a> {
        let mut devices = BTreeMap::new();
        for device in statuses {
            let Some(state) = &device.state else { continue };
            let name = DeviceName::new(&device.board, &device.name);
            devices.insert(name, LinkedDevice { state, inputs: inputs_of(state) });
        }
        DeviceCauses { devices }
    }

    fn why_limit_unknown(&self, causes: &Causes<'a>, output: &DeviceName) -> Option<Cause<'a>> {
        let limits = &self.devices.get(output)?.state.control.as_ref()?.limits;
        let unknown = limits.iter().filter(|status| status.holds.is_none());
        let conditions: Vec<RuleCondition> =
            unknown.filter_map(|it| RuleCondition::parse(&it.condition).ok()).collect();

        let needs_clock = conditions.iter().any(|condition| condition.windows().is_some());
        let clock = causes.find(&output.board, CLOCK_NOT_SET).filter(|_| needs_clock);
        let inputs: Vec<&DeviceName> = conditions.iter().flat_map(RuleCondition::devices).collect();

        // The responding board knows its own devices, even while it cannot publish them.
        let is_remote = inputs.iter().any(|input| input.board != output.board);
        let blocker = causes.blocker.filter(|_| is_remote);

        clock.or(blocker).map(Cause::Condition).or_else(|| self.search_inputs(causes, inputs))
    }

    /// Returns why a device is unknown. That may be its own condition `device-failed`.
    fn why_unknown(&self, causes: &Causes<'a>, device: &DeviceName) -> Option<Cause<'a>> {
        self.search_inputs(causes, vec![device])
    }

    /// Looks for the cause among these devices, and among the inputs of those that are unknown
    /// virtual switches. Switches can form a cycle. A problem takes precedence over an awaited
    /// value.
    fn search_inputs<'b>(
        &'b self,
        causes: &Causes<'a>,
        mut pending: Vec<&'b DeviceName>,
    ) -> Option<Cause<'a>> {
        let mut seen = BTreeSet::new();
        let mut awaited = None;

        while let Some(name) = pending.pop() {
            let Some(device) = self.devices.get(name).filter(|_| seen.insert(name)) else {
                continue;
            };

            if let Some(cause) = why_unreported(causes, name, device.state) {
                return Some(Cause::Condition(cause));
            } else if device.state.health != Health::Failed {
                continue;
            } else if device.state.awaits_value {
                awaited = Some(Cause::AwaitedValue);
            } else if is_virtual_switch(device.state) {
                pending.extend(&device.inputs);
            } else if let Some(failure) = causes.find(&name.to_string(), DEVICE_FAILED) {
                return Some(Cause::Condition(failure));
            }
        }
        awaited
    }

    /// Returns the problem that makes a device unknown, now or once its value has expired. A
    /// virtual switch that only follows its inputs counts as a reader instead.
    fn root_that_hides(&self, causes: &Causes<'a>, name: &DeviceName) -> Option<&'a Condition> {
        let state = self.devices[name].state;
        if is_virtual_switch(state) && why_unreported(causes, name, state).is_none() {
            return None;
        }

        let cause = match self.why_unknown(causes, name) {
            Some(Cause::Condition(cause)) => cause,
            _ => causes.find(&name.board, MQTT_NOT_RUNNING).filter(|_| state.has_topic())?,
        };
        match causes.root_or_self(cause) {
            Cause::Condition(root) => Some(root),
            Cause::AwaitedValue => None,
        }
    }

    /// Returns the other outputs that read these devices, directly or through virtual switches.
    fn readers_of<'b>(&'b self, lost: &BTreeSet<&'b DeviceName>) -> BTreeSet<&'b DeviceName> {
        // Rules go on using the stored value of a set point.
        let mut unknown = lost.clone();
        unknown.retain(|name| !self.devices[*name].state.is_usable_set_point());

        let mut readers = BTreeSet::new();
        loop {
            let known_count = unknown.len();
            for (name, device) in self.devices.iter().filter(|(name, _)| !lost.contains(name)) {
                if device.inputs.iter().any(|input| unknown.contains(input)) {
                    readers.insert(name);
                    if is_virtual_switch(device.state) {
                        unknown.insert(name);
                    }
                }
            }
            if unknown.len() == known_count {
                return readers;
            }
        }
    }
}

/// Returns the problem outside a device that hides its state.
fn why_unreported<'a>(
    causes: &Causes<'a>,
    name: &DeviceName,
    state: &DeviceState,
) -> Option<&'a Condition> {
    let outage = causes.outage(&name.board);
    let here = &causes.status.cluster.responding_board;

    match state.health {
        _ if is_board_offline(&causes.status.boards, &name.board) => outage,
        Health::Offline => {
            let not_running = || causes.find(&name.board, DEVICES_NOT_RUNNING);
            outage.or(causes.blocker).or_else(not_running).or_else(|| causes.outage(here))
        }
        // The reports of a board stay valid for a minute after it has failed.
        Health::Healthy => outage.filter(|_| name.board != *here),
        Health::Failed if state.unsubscribed => causes.find(&name.board, MQTT_NOT_RUNNING),
        // During an alarm, boards report their inputs as unknown.
        Health::Failed => causes.blocker.filter(|blocker| !blocker.blocks_writes()),
    }
}

/// Such a switch stands for the inputs of its rules, and is unknown while they are.
fn is_virtual_switch(state: &DeviceState) -> bool {
    state.is_virtual && state.kind == DeviceKind::Output
}

fn inputs_of(state: &DeviceState) -> BTreeSet<DeviceName> {
    let mut conditions: Vec<RuleCondition> =
        state.active_rules().flat_map(|(_, rule)| rule.conditions).collect();
    if let Some(Ok(limit)) = state.limit.as_deref().map(Limit::parse) {
        conditions.extend(limit.conditions);
    }
    conditions.iter().flat_map(RuleCondition::devices).cloned().collect()
}
