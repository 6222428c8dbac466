//! Keeps an output off against its rules after a start, for as long as it would have stayed off
//! without that start. There are two reasons:
//!
//! - A plain "off" from before the start. Like any other, it ends when the rules change.
//! - A *hold*: the output was off, and its board has started with other rules than it knew (see
//!   `rewind`). Unlike a plain "off", a hold has no time limit.
//!
//! A start makes inputs unknown, and lets each `for` begin again. So the rules may go off and on
//! although nothing has changed. Neither of these changes counts.

use super::Output;
use crate::controller::common::{Cause, Origin};
use crate::controller::rules::{Edits, RuleChange};
use crate::controller::saved::SavedRules;
use crate::{Level, Trust};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Hold {
    #[default]
    None,
    /// This board's store lacks an edit of the rules, which the cluster should have.
    UntilSync,
    /// The store has gone back in time. This hold is saved.
    Lasting,
}

#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct KeptOff {
    pub(super) hold: Hold,
    /// At the last poll, the rules wanted "off" only because a `for` was counting again.
    was_counting: bool,
}

impl Output {
    pub(crate) fn is_held(&self) -> bool {
        self.kept_off.hold != Hold::None
    }

    /// A lasting hold stays. None begins after a command, for an output that has come on since the
    /// start, or for a momentary output, which does not catch up anyway.
    pub(crate) fn set_hold(&mut self, hold: Hold) {
        let has_come_on = !self.is_untouched() && self.intent().level.is_on();
        let may_begin = !self.is_commanded() && !has_come_on && !self.is_momentary();
        if self.kept_off.hold != Hold::Lasting && (may_begin || hold == Hold::None) {
            self.kept_off.hold = hold;
        }
    }

    pub(crate) fn release_hold(&mut self) {
        self.kept_off.hold = Hold::None;
    }

    /// The hold as a row of the priority table.
    pub(super) fn hold_cause(&self) -> Option<&'static Cause> {
        (self.is_held() && self.rules.wants_on()).then_some(&Cause::Rewind)
    }

    /// Ends the hold and the doubt about a restored "off", if one of these changes to "on" is known
    /// to be more than an effect of the start.
    pub(super) fn review_changes(&mut self, changes: &[RuleChange], edits: Edits) {
        let is_real = |change: &RuleChange| match change.origin {
            Origin::Live => true,
            Origin::Timely => !self.kept_off.was_counting,
            Origin::CatchUp | Origin::Fallback | Origin::Superseded => false,
        };
        let has_real_change = changes.iter().any(|change| change.level.is_on() && is_real(change));

        if has_real_change {
            self.release_hold();
        }
        if has_real_change || (edits.is_edited && !edits.is_withdrawn) {
            self.manual.confirm_restored_off();
        }
    }

    /// Ends the hold and the doubt about a restored "off" once the rules know their inputs.
    pub(super) fn review_kept_off(&mut self) {
        if !self.is_held() && !self.manual.is_restored_off() {
            return;
        }
        self.kept_off.was_counting = self.rules.is_provisional();

        let is_certain = self.rules.level().is_some()
            && self.rules.trust() == Trust::Current
            && self.rules.is_settled()
            && !self.kept_off.was_counting;
        if !is_certain {
            return;
        }

        self.manual.confirm_restored_off();
        if self.rules.iter().all(|(_, rule)| rule.level() == Some(Level::OFF)) {
            self.release_hold();
        }
    }

    /// The board has found rules that its own store lacked. A plain "off" that it has accepted since
    /// the start is an override of those rules.
    pub(super) fn keep_off_against_found_rules(&mut self) {
        let base = self.manual.base();
        if !base.level.is_on() && matches!(base.cause, Cause::Command(..)) {
            self.manual.restore_plain(&SavedRules::default());
        }
    }

    /// The board has read the cluster's rules. Without any, there is nothing to keep off.
    pub(super) fn review_kept_off_after_sync(&mut self) {
        if !self.rules.has_rules() {
            self.manual.confirm_restored_off();
            self.release_hold();
        }
    }
}
