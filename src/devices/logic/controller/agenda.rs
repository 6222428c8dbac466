//! Decides which devices a poll visits, so that an event costs the same however many there are.
//!
//! A device sleeps on the [agenda](super::common::Agenda) until something changes that it reads:
//!
//! | change | wakes |
//! |---|---|
//! | a command, an edge, a result, one of its keys, or its timer | the device |
//! | the value of a device, or the trust in it | the outputs that read it |
//! | a member of an interlock | the other members |
//! | the clock | the outputs that use it |
//! | a rule, a limit, the config, or one of the [`BoardFacts`] | all devices |
//!
//! The inputs on other boards have an agenda of their own, in `cluster::freshness`.
//!
//! Visiting a sleeping device must change nothing. The simulators check that after every step,
//! with [`Controller::audit`].

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::mem;
use std::time::Duration;

use super::Controller;
use super::cluster::ClusterLink;
use super::common::Deadlines;
use crate::DeviceBug;

/// The devices sleep after this many passes without effects. One is not enough, because a visit
/// reads some results of the previous one, such as the state of an alarm or an interlock.
pub(super) const QUIET_PASSES: u32 = 2;

/// The facts about the whole board that any device may read.
#[derive(Default, PartialEq)]
pub(super) struct BoardFacts {
    link: ClusterLink,
    is_outage_long: bool,
    has_guard_file_failed: bool,
    is_disk_hung: bool,
}

impl Controller {
    pub(super) fn begin_pass(&mut self, timer: &mut Deadlines) {
        let facts = BoardFacts {
            link: self.link.clone(),
            is_outage_long: self.link.is_outage_long(timer),
            has_guard_file_failed: self.guards.has_failed(),
            is_disk_hung: self.state_files.is_disk_hung,
        };
        if mem::replace(&mut self.facts, facts) != self.facts {
            self.devices.wake_all();
        }

        self.devices.begin_pass(timer.now());
        self.freshness.begin_pass(timer.now());
    }

    /// Wakes the outputs whose inputs have changed.
    pub(super) fn wake_readers(&mut self) {
        for input in self.readings.take_changed() {
            if !self.config.bugs.has(DeviceBug::ReaderStaysAsleep) {
                for output in self.readers.outputs_of(&input) {
                    self.devices.wake(&output);
                }
            }
        }
    }

    /// For tests. Call this when `poll` has returned no effects. It visits all devices, and returns
    /// an error if that makes any difference.
    pub fn audit(&mut self, now: Duration) -> Result<(), String> {
        let devices = self.devices.iter();
        let before: Vec<_> =
            devices.map(|(name, it)| (name.clone(), it.output().cloned())).collect();
        let wakeups = (self.devices.wakeups(), self.freshness.wakeups());
        let was_changed = self.take_changed();

        self.devices.wake_all();
        let effects = self.run_passes(now, 1);
        if !effects.is_empty() {
            return Err(format!("a visit causes {effects:?}"));
        }
        for (name, before) in &before {
            let (before, after) = (before.as_ref(), self.devices.output(name));
            if before != after {
                return Err(format!("a visit changes {name} from\n{before:?} to\n{after:?}"));
            }
        }
        if self.take_changed() {
            return Err("a visit changes a report".to_owned());
        }
        self.is_changed = was_changed;

        check_wakeups(&wakeups.0, self.devices.wakeups())?;
        check_wakeups(&wakeups.1, self.freshness.wakeups())
    }
}

/// An early wakeup is harmless.
fn check_wakeups<K: Ord + Debug>(
    planned: &BTreeMap<K, Duration>,
    needed: BTreeMap<K, Duration>,
) -> Result<(), String> {
    for (name, needed) in needed {
        let planned = planned.get(&name);
        if planned.is_none_or(|&at| at > needed) {
            return Err(format!("{name:?} wakes at {planned:?} instead of {needed:?}"));
        }
    }
    Ok(())
}
