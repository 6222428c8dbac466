//! What only the older forms of rules need: thresholds, schedules, wires, and the modes `latest`
//! and `all`.
//!
//! A follow or hold wire is a rule, but it has its own runner, which acts on each edge of its
//! input. Conditions cannot express what it does with those edges: it debounces them, copies a
//! dimmer's level, and forgets a press that came while a condition was false. Under `latest`, each
//! new press also counts as a change, even if the level stays the same.

mod all;
mod forms;
mod latest;
mod modes;
mod takeover;
mod wire_runner;

use std::time::Duration;

pub(super) use self::forms::translate;
pub(super) use self::modes::{LegacyState, ModeEdit};
pub(crate) use self::wire_runner::WireRequest;
pub(super) use self::wire_runner::WireRunner;
use super::RuleSet;
use crate::KeyPart;
use crate::controller::common::{Observation, Timing};
use crate::controller::conditions::Readings;

impl RuleSet {
    pub(crate) fn is_paused_wire(&self, part: &KeyPart) -> bool {
        self.legacy.paused_wires.contains(part)
    }

    /// An override has ended, so the first level of a rule counts again. That of a wire counts only
    /// if `includes_wires`.
    pub(crate) fn end_override_of_unread(&mut self, includes_wires: bool) {
        for member in self.members.values_mut() {
            if includes_wires || member.wire().is_none() {
                member.set_overridden(false);
            }
        }
    }

    /// A command has started, which the first level of a wire must not undo.
    pub(crate) fn override_unread_wires(&mut self) {
        for member in self.members.values_mut().filter(|member| member.wire().is_some()) {
            member.set_overridden(true);
        }
    }

    /// Passes the state of an input to the wire in this key. `None`: the state is unknown.
    pub(crate) fn observe(
        &mut self,
        now: Duration,
        part: &KeyPart,
        observation: Option<Observation>,
        timing: Timing,
        inputs: &Readings,
    ) -> Option<WireRequest> {
        self.members.get_mut(part)?.observe(now, part, observation, timing, inputs)
    }

    /// Lets the next poll end the hold times that are running.
    pub(crate) fn end_hold_times(&mut self, now: Duration) {
        for member in self.members.values_mut() {
            member.end_hold_time(now);
        }
    }
}
