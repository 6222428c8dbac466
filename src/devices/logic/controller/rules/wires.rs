//! Passes inputs and overrides to the wires among an output's automations.
//!
//! A follow wire is a rule, but it has its own runner, which acts on each edge of its input.
//! Conditions cannot express what it does with those edges: it debounces them, and copies a
//! dimmer's level.

use std::time::Duration;

use super::{RuleSet, WireRequest};
use crate::KeyPart;
use crate::controller::common::{Observation, Timing};
use crate::controller::conditions::Readings;

impl RuleSet {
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
}
