//! Derives the trust in an output's level from the inputs of its rules and its limit. Only
//! virtual switches publish it (see `device::virtual_switch`).

use super::Output;
use crate::Trust;
use crate::controller::conditions::Truth;

impl Output {
    fn is_overridden(&self) -> bool {
        self.manual.current().is_some() || self.attempted().is_some()
    }

    pub(crate) fn trust_in_level(&self) -> Trust {
        let follows_rules = self.rules.has_rules() && !self.is_overridden() && !self.is_momentary();
        let of_command = if self.is_from_backup { Trust::Stale } else { Trust::Current };
        if !follows_rules && !self.limit.exists() {
            return of_command;
        }

        let is_suspended = self.is_stopping || self.is_retired() || self.is_in_failsafe();
        let is_held = self.sources().restart_hold.is_some();
        let hides_alarm = self.rules.has_raised_alarm() && self.limit.conditions().is_provisional();
        if is_suspended || is_held || self.limit.is_unreadable() || (hides_alarm && follows_rules) {
            return Trust::Unknown;
        }

        let limit =
            (self.limit.conditions().trust(), self.limit.conditions().truth() == Truth::False);
        let request = if follows_rules {
            (self.rules.trust(), !self.rules.wants_on())
        } else {
            (of_command, self.manual.lasting_off().is_some())
        };
        Trust::of_terms([limit, request])
    }

    /// See `Control::provisional`.
    pub(crate) fn is_provisional(&self) -> bool {
        self.manual.current().is_none() && self.rules.is_provisional()
    }

    /// Tells whether no change of the rules is waiting to take effect.
    pub(crate) fn is_level_final(&self) -> bool {
        self.is_overridden() || self.rules.is_settled()
    }
}
