//! What the automations and limits of the whole cluster need from this board's devices.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::controller::common::Urgency;
use crate::{Automation, Comparison, DeviceName, Form, KeyPart, KeyRow, Limit, RuleCondition};

/// An output, and the key of one of its automations or of its limit.
type Consumer = (DeviceName, KeyPart);

/// What one consumer needs from one device.
struct Needs {
    /// It reacts to short, long or double presses.
    gestures: bool,
    /// The values at which its conditions change. `None` stands for any value, because a limit
    /// compares the sensor with another device.
    bounds: Box<[Option<f64>]>,
}

#[derive(Default)]
pub(crate) struct Consumers {
    /// Has an entry for each condition of each rule, so the entries share their names.
    by_input: BTreeMap<Arc<DeviceName>, BTreeMap<Arc<Consumer>, Needs>>,
    inputs: BTreeMap<Arc<Consumer>, Box<[Arc<DeviceName>]>>,
}

impl Consumers {
    /// Records the automation or limit in `row` as a consumer of those devices that `is_tracked`
    /// selects.
    pub(crate) fn apply(
        &mut self,
        consumer: Consumer,
        row: &KeyRow,
        is_tracked: impl Fn(&DeviceName) -> bool,
    ) {
        self.remove(&consumer);
        let Some(value) = row.live_value() else { return };

        let consumer = Arc::new(consumer);
        let (_, part) = &*consumer;
        let (conditions, has_gesture) = parse(part, &String::from_utf8_lossy(value));
        let devices =
            part.input().into_iter().chain(conditions.iter().flat_map(RuleCondition::devices));
        let tracked: BTreeSet<&DeviceName> = devices.filter(|it| is_tracked(it)).collect();
        let inputs: Box<[_]> = tracked.into_iter().map(|input| self.share(input)).collect();

        for input in &inputs {
            let gestures = has_gesture && part.input() == Some(input.as_ref());
            let needs = Needs { gestures, bounds: bounds_of(input, part, &conditions).into() };
            self.by_input.entry(input.clone()).or_default().insert(consumer.clone(), needs);
        }
        if !inputs.is_empty() {
            self.inputs.insert(consumer, inputs);
        }
    }

    fn share(&self, input: &DeviceName) -> Arc<DeviceName> {
        match self.by_input.get_key_value(input) {
            Some((shared, _)) => shared.clone(),
            None => Arc::new(input.clone()),
        }
    }

    fn remove(&mut self, consumer: &Consumer) {
        for input in self.inputs.remove(consumer).unwrap_or_default() {
            let consumers = self.by_input.get_mut(&input).expect("both maps have each pair");
            consumers.remove(consumer);
            if consumers.is_empty() {
                self.by_input.remove(&input);
            }
        }
    }

    fn of(&self, input: &DeviceName) -> impl Iterator<Item = (&Consumer, &Needs)> {
        let consumers = self.by_input.get(input).into_iter().flatten();
        consumers.map(|(consumer, needs)| (&**consumer, needs))
    }

    /// How urgent a change of a device is. It is urgent if an output of another board depends on
    /// it.
    pub(crate) fn urgency_of(&self, input: &DeviceName) -> Urgency {
        let is_awaited = self.of(input).any(|((output, _), _)| output.board != input.board);
        if is_awaited { Urgency::Control } else { Urgency::Telemetry }
    }

    /// The outputs that have a wire from this device.
    pub(crate) fn wired_outputs(&self, input: &DeviceName) -> impl Iterator<Item = &DeviceName> {
        let wires = self.of(input).filter(move |((_, part), _)| part.input() == Some(input));
        wires.map(|((output, _), _)| output)
    }

    pub(crate) fn needs_gestures(&self, input: &DeviceName) -> bool {
        self.of(input).any(|(_, needs)| needs.gestures)
    }

    /// Tells whether the difference between two values of a sensor may matter to a limit or a rule.
    pub(crate) fn crosses_bound(&self, sensor: &DeviceName, old: f64, new: f64) -> bool {
        self.of(sensor).flat_map(|(_, needs)| &needs.bounds).any(|bound| {
            let bound = bound.unwrap_or(old);
            old.partial_cmp(&bound) != new.partial_cmp(&bound)
        })
    }

    /// All pairs of a device and an output that reads it.
    pub(crate) fn edges(&self) -> impl Iterator<Item = (&DeviceName, &DeviceName)> {
        let inputs = self.by_input.keys().map(Arc::as_ref);
        inputs.flat_map(|input| self.of(input).map(move |((output, _), _)| (input, output)))
    }

    /// The outputs that read this device, directly or through other outputs.
    pub(crate) fn dependents_of(&self, device: &DeviceName) -> BTreeSet<DeviceName> {
        let mut found = BTreeSet::new();
        let mut unvisited = vec![device];
        while let Some(input) = unvisited.pop() {
            for ((output, _), _) in self.of(input) {
                if found.insert(output.clone()) {
                    unvisited.push(output);
                }
            }
        }
        found
    }
}

/// Returns the conditions in a key, and whether it is a wire that needs gestures.
fn parse(part: &KeyPart, value: &str) -> (Vec<RuleCondition>, bool) {
    if *part == KeyPart::Limit {
        return (Limit::parse(value).map(|limit| limit.conditions).unwrap_or_default(), false);
    }

    let Ok(automation) = Automation::parse(part, value) else { return (Vec::new(), false) };
    let has_gesture =
        matches!(automation.form, Form::Wire(wire) if wire.gesture.counter_index().is_some());
    let conditions = automation.to_rule(part).map_or(automation.conditions, |rule| rule.conditions);
    (conditions, has_gesture && !automation.is_paused)
}

/// Returns the values with which a limit or an automation compares a sensor.
fn bounds_of(
    sensor: &DeviceName,
    part: &KeyPart,
    conditions: &[RuleCondition],
) -> Vec<Option<f64>> {
    let mut bounds = Vec::new();
    let comparisons = conditions
        .iter()
        .filter(|condition| condition.reads(sensor))
        .filter_map(RuleCondition::comparison);
    for fixed in comparisons.map(Comparison::fixed_bounds) {
        match (part, fixed) {
            (_, Some((start, end))) => bounds.extend([Some(start), Some(end)]),
            (KeyPart::Limit, None) => bounds.push(None),
            _ => {}
        }
    }
    bounds
}
