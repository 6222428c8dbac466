//! The devices of this board, by name. They are on an [`Agenda`], so a method that returns a
//! mutable device wakes it.

use std::collections::{BTreeMap, BTreeSet};
use std::mem;
use std::ops::{Index, IndexMut};
use std::time::Duration;

use super::Device;
use crate::controller::common::{Agenda, Changes, Cursor, Deadlines, Urgency};
use crate::controller::conditions::Value;
use crate::controller::output::{Interlocks, Output};

/// A property of an output that is looked for after each event.
#[derive(Clone, Copy)]
pub(crate) enum Feature {
    TimedFailsafe,
    UsesClock,
    Window,
    OwnReturn,
    StandingOn,
}

impl Feature {
    const ALL: [Feature; 5] = [
        Feature::TimedFailsafe,
        Feature::UsesClock,
        Feature::Window,
        Feature::OwnReturn,
        Feature::StandingOn,
    ];

    fn applies_to(self, device: &Device) -> bool {
        device.output().is_some_and(|output| match self {
            Feature::TimedFailsafe => {
                output.settings().failsafe.is_some_and(|it| it.after.is_some())
            }
            Feature::UsesClock => output.uses_clock(),
            Feature::Window => output.has_window(),
            Feature::OwnReturn => output.own_return_client().is_some(),
            Feature::StandingOn => output.standing_on_client().is_some(),
        })
    }
}

#[derive(Default)]
pub(crate) struct Devices {
    agenda: Agenda<String, Device>,
    /// For each feature, the devices that had it when they last went to sleep.
    featured: [BTreeSet<String>; Feature::ALL.len()],
    /// The report of a sleeping device has changed since `take_changed`.
    is_changed: bool,
}

impl Devices {
    /// Adds a device, or replaces the device of its name. Like a removal, this wakes all devices.
    pub(crate) fn insert(&mut self, device: Device) {
        self.wake_all();
        self.agenda.insert(device.name.name.clone(), device);
    }

    pub(crate) fn remove(&mut self, name: &str) -> Option<Device> {
        self.wake_all();
        self.agenda.remove(name)
    }

    pub(crate) fn get(&self, name: &str) -> Option<&Device> {
        self.agenda.get(name)
    }

    pub(crate) fn get_mut(&mut self, name: &str) -> Option<&mut Device> {
        self.agenda.wake(name).map(|(device, _)| device)
    }

    pub(crate) fn contains(&self, name: &str) -> bool {
        self.get(name).is_some()
    }

    pub(crate) fn len(&self) -> usize {
        self.agenda.len()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.len() == 0
    }

    pub(crate) fn names(&self) -> BTreeSet<String> {
        self.iter().map(|(name, _)| name.clone()).collect()
    }

    /// All devices, in no particular order.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (&String, &Device)> {
        self.agenda.iter()
    }

    pub(crate) fn iter_mut(&mut self) -> impl Iterator<Item = (&String, &mut Device)> {
        self.wake_all();
        self.visit().map(|(name, device, _)| (name, device))
    }

    pub(crate) fn values(&self) -> impl Iterator<Item = &Device> {
        self.iter().map(|(_, device)| device)
    }

    pub(crate) fn values_mut(&mut self) -> impl Iterator<Item = &mut Device> {
        self.iter_mut().map(|(_, device)| device)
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

    /// The outputs that have this feature. One may appear twice.
    pub(crate) fn outputs_with(
        &self,
        feature: Feature,
    ) -> impl Iterator<Item = (&String, &Output)> {
        let featured = self.featured[feature as usize].iter();
        featured
            .filter_map(|name| Some((name, self.get(name)?)))
            .chain(self.awake())
            .filter(move |(_, device)| feature.applies_to(device))
            .filter_map(|(name, device)| Some((name, device.output()?)))
    }

    /// The interlocks that have an awake member. This wakes their other members.
    pub(crate) fn interlocks(&mut self) -> Interlocks<'_> {
        let groups: BTreeSet<String> = self
            .awake()
            .filter_map(|(_, device)| device.interlock_group())
            .map(Into::into)
            .collect();
        if !groups.is_empty() {
            self.wake_if(|device| device.interlock_group().is_some_and(|it| groups.contains(it)));
        }

        Interlocks::among(
            self.visit()
                .filter_map(|(name, device, _)| Some((name.as_str(), device.output_mut()?))),
        )
    }

    /// What conditions read of a device. `None`: it has not been read yet.
    pub(crate) fn value(&self, name: &str) -> Option<Value> {
        self.get(name).map_or(Some(Value::UNKNOWN), Device::value)
    }

    /// Tells whether the report of any device has changed since the last call.
    pub(crate) fn take_changed(&mut self) -> bool {
        let mut is_changed = mem::take(&mut self.is_changed);
        for (_, device, _) in self.visit() {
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

/// The methods of the agenda.
impl Devices {
    pub(crate) fn wake(&mut self, name: &str) {
        self.agenda.wake(name);
    }

    pub(crate) fn wake_if(&mut self, is_affected: impl Fn(&Device) -> bool) {
        self.agenda.wake_if(|_, device| is_affected(device));
    }

    pub(crate) fn wake_all(&mut self) {
        self.agenda.wake_all();
    }

    /// Any rare event wakes all devices. What is derived from all of them is computed again then.
    pub(crate) fn are_all_awake(&self) -> bool {
        self.agenda.are_all_awake()
    }

    pub(crate) fn awake(&self) -> impl Iterator<Item = (&String, &Device)> {
        self.agenda.awake()
    }

    pub(crate) fn visit(&mut self) -> impl Iterator<Item = (&String, &mut Device, &mut Deadlines)> {
        self.agenda.visit()
    }

    pub(crate) fn begin_pass(&mut self, now: Duration) {
        self.agenda.begin_pass(now);
    }

    pub(crate) fn has_latecomer(&self) -> bool {
        self.agenda.has_latecomer()
    }

    pub(crate) fn sleep(&mut self) {
        self.is_changed = self.take_changed();

        for (feature, names) in Feature::ALL.into_iter().zip(&mut self.featured) {
            if self.agenda.are_all_awake() {
                names.clear();
            }
            for (name, device) in self.agenda.awake() {
                if feature.applies_to(device) {
                    names.insert(name.clone());
                } else {
                    names.remove(name);
                }
            }
        }
        self.agenda.sleep();
    }

    pub(crate) fn next_wakeup(&self) -> Option<Duration> {
        self.agenda.next_wakeup()
    }

    pub(crate) fn wakeups(&self) -> BTreeMap<String, Duration> {
        self.agenda.wakeups()
    }

    pub(crate) fn changes<T>(
        &self,
        cursor: &mut Cursor,
        describe: impl Fn(&Device) -> Option<T>,
    ) -> Changes<T> {
        self.agenda.changes(cursor, describe)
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
