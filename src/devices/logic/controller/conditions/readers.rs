//! Finds the outputs of this board that read a device, so that a change of that device does not
//! have to search all rules.

use std::collections::{BTreeMap, BTreeSet};

use crate::DeviceName;

#[derive(Default)]
pub(crate) struct Readers {
    outputs_by_input: BTreeMap<DeviceName, BTreeSet<String>>,
    inputs_by_output: BTreeMap<String, BTreeSet<DeviceName>>,
}

impl Readers {
    /// Replaces the devices that an output's automations and limit read. Returns those that no
    /// output has read before.
    pub(crate) fn update(&mut self, output: &str, inputs: BTreeSet<DeviceName>) -> Vec<DeviceName> {
        let previous = self.inputs_by_output.remove(output).unwrap_or_default();
        for input in previous.difference(&inputs) {
            let outputs = self.outputs_by_input.get_mut(input).expect("both maps have each pair");
            outputs.remove(output);
            if outputs.is_empty() {
                self.outputs_by_input.remove(input);
            }
        }

        let mut new_inputs = Vec::new();
        for input in inputs.difference(&previous) {
            if !self.is_read(input) {
                new_inputs.push(input.clone());
            }
            self.outputs_by_input.entry(input.clone()).or_default().insert(output.to_owned());
        }

        if !inputs.is_empty() {
            self.inputs_by_output.insert(output.to_owned(), inputs);
        }
        new_inputs
    }

    pub(crate) fn remove(&mut self, output: &str) {
        self.update(output, BTreeSet::new());
    }

    pub(crate) fn is_read(&self, input: &DeviceName) -> bool {
        self.outputs_by_input.contains_key(input)
    }

    pub(crate) fn inputs(&self) -> impl Iterator<Item = &DeviceName> {
        self.outputs_by_input.keys()
    }

    pub(crate) fn outputs_of(&self, input: &DeviceName) -> Vec<String> {
        self.outputs_by_input.get(input).into_iter().flatten().cloned().collect()
    }
}
