//! The devices of this board, by name.

use std::collections::BTreeMap;
use std::mem;
use std::ops::{Index, IndexMut};

use super::Device;
use crate::controller::common::Urgency;
use crate::controller::conditions::Value;
use crate::controller::output::{Interlocks, Output};

#[derive(Default)]
pub(crate) struct Devices {
    by_name: BTreeMap<String, Device>,
}

impl Devices {
    /// Adds a device, or replaces the device of its name.
    pub(crate) fn insert(&mut self, device: Device) {
        self.by_name.insert(device.name.name.clone(), device);
    }

    pub(crate) fn remove(&mut self, name: &str) -> Option<Device> {
        self.by_name.remove(name)
    }

    pub(crate) fn get(&self, name: &str) -> Option<&Device> {
        self.by_name.get(name)
    }

    pub(crate) fn get_mut(&mut self, name: &str) -> Option<&mut Device> {
        self.by_name.get_mut(name)
    }

    pub(crate) fn contains(&self, name: &str) -> bool {
        self.by_name.contains_key(name)
    }

    pub(crate) fn len(&self) -> usize {
        self.by_name.len()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.by_name.is_empty()
    }

    pub(crate) fn names(&self) -> Vec<String> {
        self.by_name.keys().cloned().collect()
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (&String, &Device)> {
        self.by_name.iter()
    }

    pub(crate) fn iter_mut(&mut self) -> impl Iterator<Item = (&String, &mut Device)> {
        self.by_name.iter_mut()
    }

    pub(crate) fn values(&self) -> impl Iterator<Item = &Device> {
        self.by_name.values()
    }

    pub(crate) fn values_mut(&mut self) -> impl Iterator<Item = &mut Device> {
        self.by_name.values_mut()
    }

    pub(crate) fn output(&self, name: &str) -> Option<&Output> {
        self.get(name)?.output.as_ref()
    }

    pub(crate) fn output_mut(&mut self, name: &str) -> Option<&mut Output> {
        self.get_mut(name)?.output.as_mut()
    }

    pub(crate) fn outputs(&self) -> impl Iterator<Item = &Output> {
        self.values().filter_map(|device| device.output.as_ref())
    }

    pub(crate) fn outputs_mut(&mut self) -> impl Iterator<Item = &mut Output> {
        self.values_mut().filter_map(Device::output_mut)
    }

    pub(crate) fn interlocks(&mut self) -> Interlocks<'_> {
        Interlocks::among(
            self.iter_mut()
                .filter_map(|(name, device)| Some((name.as_str(), device.output_mut()?))),
        )
    }

    /// What conditions read of a device. `None`: it has not been read yet.
    pub(crate) fn value(&self, name: &str) -> Option<Value> {
        self.get(name).map_or(Some(Value::UNKNOWN), Device::value)
    }

    /// Tells whether the report of any device has changed since the last call.
    pub(crate) fn take_changed(&mut self) -> bool {
        let mut is_changed = false;
        for device in self.values_mut() {
            is_changed |= mem::take(&mut device.is_changed);
        }
        is_changed
    }

    /// Tells whether this is an output that resumes its level after a restart.
    pub(crate) fn resumes_level(&self, name: &str) -> bool {
        self.output(name).is_some_and(|output| output.settings().resumes_level())
    }

    pub(crate) fn mark_all_changed(&mut self, urgency: Urgency) {
        for device in self.values_mut() {
            device.mark_changed(urgency);
        }
    }
}

impl Index<&str> for Devices {
    type Output = Device;

    fn index(&self, name: &str) -> &Device {
        self.get(name).expect("the caller knows that the device exists")
    }
}

impl IndexMut<&str> for Devices {
    fn index_mut(&mut self, name: &str) -> &mut Device {
        self.get_mut(name).expect("the caller knows that the device exists")
    }
}
