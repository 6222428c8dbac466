//! Keeps an *alarm*, a rule of an alert switch, from giving a false all-clear.
//!
//! A `for` begins again after a restart or an unknown input. That is safe for a heater, but an
//! alarm would go off although the freezer is still warm. So once an alarm is *raised*, its `for`
//! times count as elapsed, until one of its conditions is known to be false.

use super::RuleSet;
use crate::controller::conditions::{ConditionList, Truth};
use crate::controller::saved::SavedState;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Alarm {
    Clear,
    Raised,
    /// The board knows the alarm only from a saved state of this version. After a power cut, the
    /// cluster may have a newer one, so a `for` is neither true nor false until that has been read.
    Restored {
        was_raised: bool,
        version: u64,
    },
}

impl Alarm {
    pub(super) const UNREAD: Alarm = Alarm::Restored { was_raised: false, version: 0 };

    pub(super) fn is_raised(self) -> bool {
        matches!(self, Alarm::Raised | Alarm::Restored { was_raised: true, .. })
    }

    /// See `Owner::Rule`.
    pub(super) fn if_counting(self) -> Truth {
        match self {
            Alarm::Clear => Truth::False,
            Alarm::Raised => Truth::True,
            Alarm::Restored { .. } => Truth::Unread,
        }
    }

    /// Follows an evaluation of the rule.
    pub(super) fn update(&mut self, conditions: &ConditionList, wants_on: bool) {
        if conditions.truth_so_far() == Truth::False {
            *self = Alarm::Clear;
        } else if wants_on && conditions.truth() != Truth::Unread {
            *self = Alarm::Raised;
        }
    }

    /// Takes the state of the rule with this ID, unless the board already has a newer one.
    pub(super) fn restore(&mut self, id: &str, saved: &SavedState) {
        if matches!(*self, Alarm::Restored { version, .. } if version <= saved.version) {
            let was_raised = saved.raised.contains(id);
            *self = Alarm::Restored { was_raised, version: saved.version };
        }
    }
}

impl RuleSet {
    /// Tells the rules whether they are alarms.
    pub(crate) fn set_alarms(&mut self, are_alarms: bool) {
        self.are_alarms = are_alarms;
        for member in self.members.values_mut() {
            let alarm = member.alarm_mut();
            *alarm = are_alarms.then(|| alarm.unwrap_or(Alarm::Clear));
        }
    }

    pub(crate) fn has_raised_alarm(&self) -> bool {
        self.members.values().any(|member| member.is_raised())
    }

    /// Lets the alarms continue from before the restart. `stored` is the state in the cluster.
    /// Without it, only a raised alarm continues, because any other may have been raised later.
    pub(crate) fn resume_alarms(&mut self, stored: Option<&SavedState>) {
        for (part, member) in &mut self.members {
            let Some(alarm) = member.alarm_mut() else { continue };
            if let Some(stored) = stored {
                alarm.restore(&part.automation_id(), stored);
            }

            if alarm.is_raised() {
                *alarm = Alarm::Raised;
            } else if stored.is_some() {
                *alarm = Alarm::Clear;
            }
        }
    }
}
