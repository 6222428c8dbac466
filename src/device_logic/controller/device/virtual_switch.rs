//! Decides how far other devices may trust a *virtual switch*: an output without hardware.
//!
//! A relay that falls back to "off" really is off. But a switch named `frost` stands for the inputs
//! of its rules, and its "off" after a sensor failure does not mean that there is no frost. So a
//! switch that rules drive has the [`Trust`] of their inputs. It is unknown while those rules do
//! not run.
//!
//! The trust falls before the level changes, and rises only after the level has settled. So nothing
//! ever sees a fallback as a known level.

use std::collections::BTreeSet;
use std::mem;
use std::time::Duration;

use solder_base::types::Bug;

use super::Controller;
use super::device::{Device, Urgency};
use super::gates::Truth;
use super::observation::Timing;
use super::output::Output;
use super::rule_set::RuleSet;
use crate::{Combine, DeviceName, Trust};

impl Controller {
    /// Brings the trust in all virtual switches up to date. Returns whether any has changed.
    pub(super) fn update_virtual_switches(&mut self, now: Duration) -> bool {
        let mut changed = Vec::new();
        for (name, device) in &mut self.devices {
            let trust = device.next_trust(self.link.has_synced);
            let previous = mem::replace(&mut device.status.trust, trust);
            if trust == previous {
                continue;
            }

            // Other boards may miss the report with the lower trust.
            device.input.late_reports += 1;
            device.mark_changed(Urgency::Control);
            changed.push(name.clone());
        }

        for name in &changed {
            self.observe_local(now, name, Timing::Late);
        }
        !changed.is_empty()
    }

    /// Two switches may each have a condition on the other, and would then wait for each other to
    /// become known. So the conditions that close such a cycle read only the level.
    pub(super) fn find_switch_cycles(&mut self) {
        if mem::replace(&mut self.keys.has_known_cycles, true) {
            return;
        }

        for device in self.devices.values_mut() {
            let dependents: BTreeSet<DeviceName> = if device.spec.is_virtual() {
                self.keys.consumers.dependents_of(&device.name)
            } else {
                BTreeSet::new()
            };

            let Some(output) = &mut device.output else { continue };
            output.limit.gates.mark_cycles(&dependents);
            for rule in output.automations.members.values_mut() {
                rule.gates.mark_cycles(&dependents);
            }
        }
    }
}

impl Device {
    fn next_trust(&self, has_synced: bool) -> Trust {
        let Some(output) = &self.output else { return Trust::Current };
        if !self.spec.is_virtual() || output.bugs.has(Bug::VirtualSwitchAlwaysKnown) {
            return Trust::Current;
        }

        let previous = self.status.trust;
        let trust = output.trust_in_level();

        // A new rule's inputs arrive in a moment. At startup, this board's store may lack a rule.
        let lacks_rules =
            !has_synced && self.saved.rules.is_some() && !output.automations.has_rules();
        if trust == Trust::Unread || lacks_rules {
            return previous;
        }

        let is_settled = self.status.level == Some(output.wanted())
            && (output.is_overridden() || output.automations.is_settled());
        if is_settled || !trust.is_known() { trust } else { trust.max(previous) }
    }
}

impl Output {
    fn is_overridden(&self) -> bool {
        self.manual.current.is_some() || self.attempted().is_some()
    }

    fn trust_in_level(&self) -> Trust {
        let follows_rules =
            self.automations.has_rules() && !self.is_overridden() && !self.is_momentary();
        if !follows_rules && !self.limit.exists() {
            return Trust::Current;
        }

        let is_suspended = self.safety.is_stopping || self.is_retired() || self.is_in_failsafe();
        let is_held = self.sources().restart_hold.is_some();
        if is_suspended || is_held || self.limit.is_unreadable() {
            return Trust::Unknown;
        }

        let limit = (self.limit.gates.trust(), self.limit.gates.truth() == Truth::False);
        let request = if follows_rules {
            (self.automations.trust(), !self.automations.wants_on())
        } else {
            (Trust::Current, self.manual.lasting_off().is_some())
        };
        Trust::of_terms([limit, request])
    }
}

impl RuleSet {
    /// The trust in the rules' result.
    fn trust(&self) -> Trust {
        Trust::of_terms(self.rules().map(|(_, rule)| {
            let is_decisive = match self.combine {
                Combine::Any => rule.wants_on(),
                Combine::All => !rule.wants_on(),
                Combine::Latest => false,
            };
            (rule.trust, is_decisive)
        }))
    }

    /// Tells whether no change waits for an input, `min-on` or `min-off`.
    fn is_settled(&self) -> bool {
        !self.is_waiting && self.rules().all(|(_, rule)| !rule.is_delaying_change())
    }
}
