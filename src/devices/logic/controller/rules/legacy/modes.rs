//! Answers each question whose answer depends on an output's combine mode, so that no other code
//! knows the modes. Named rules have the mode `any`, unless a client writes the key `combine`.

use std::mem;
use std::time::Duration;

use super::forms;
use crate::controller::cluster::DeviceKeys;
use crate::controller::common::Origin;
use crate::controller::rules::{RuleChange, RuleSet, RunningAutomation, StoredAutomations};
use crate::{Combine, DeviceBug, DeviceBugs, KeyPart, Level};

/// What a `RuleSet` must remember only for the older forms.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct LegacyState {
    pub(super) combine: Combine,
    /// A rule is paused or invalid. Under `all`, it counts as "off".
    pub(super) has_inactive: bool,
    pub(super) paused_wires: Vec<KeyPart>,
    /// The longest `min-off` of the thresholds, even of those that are paused.
    pub(super) min_off: Duration,
    /// When value rules take over again.
    pub(super) takeover_at: Option<Duration>,
}

/// What an edit has changed apart from the rules that run.
pub(crate) struct ModeEdit {
    pub(crate) is_new_mode: bool,
    /// The last paused or invalid rule is gone.
    pub(crate) has_lost_inactive: bool,
    /// Under `latest`, a plain "on" may only be the level that a removed wire has left behind,
    /// which must not beat the rules in the other modes.
    pub(crate) ends_plain_on: bool,
}

impl LegacyState {
    pub(crate) fn load(
        &mut self,
        stored: &StoredAutomations,
        keys: &DeviceKeys,
        bugs: DeviceBugs,
    ) -> ModeEdit {
        let has_named_rules = keys.rows().keys().any(|part| part.rule_name().is_some());
        let combine =
            match Combine::of_output(keys.text(KeyPart::Combine).as_deref(), has_named_rules) {
                Combine::Any if bugs.has(DeviceBug::AnyActsAsLatest) => Combine::Latest,
                combine => combine,
            };
        let has_inactive = stored.has_inactive_rule() && !bugs.has(DeviceBug::AllSkipsPausedRule);

        let paused_wires = stored.paused().keys().filter(|part| part.input().is_some());
        self.paused_wires = paused_wires.cloned().collect();
        let automations = stored.active().values().chain(stored.paused().values());
        self.min_off = automations.map(forms::min_off).max().unwrap_or_default();

        let previous = mem::replace(&mut self.combine, combine);
        let had_inactive = mem::replace(&mut self.has_inactive, has_inactive);
        ModeEdit {
            is_new_mode: combine != previous,
            has_lost_inactive: had_inactive && !has_inactive,
            ends_plain_on: previous == Combine::Latest && combine != Combine::Latest,
        }
    }
}

impl RuleSet {
    pub(super) fn is_latest(&self) -> bool {
        self.legacy.combine == Combine::Latest
    }

    /// Brings the result up to date. `current` is the level that the output has without rules.
    /// `is_ignored` selects the changes that the output will not act on.
    pub(crate) fn merge(
        &mut self,
        now: Duration,
        changes: &[RuleChange],
        current: Level,
        is_ignored: impl Fn(&RuleChange) -> bool,
    ) {
        match self.legacy.combine {
            _ if !self.has_rules() => self.set_result(None),
            Combine::Any => self.merge_highest(now, changes),
            Combine::All => self.merge_all(now),
            Combine::Latest => self.merge_latest(now, changes, current, is_ignored),
        }
    }

    /// Derives the result from the restored levels of the rules. Under `latest`, it does not follow
    /// from them.
    pub(crate) fn merge_restored(&mut self, current: Level) {
        if !self.is_latest() {
            self.merge(Duration::ZERO, &[], current, |_| false);
        }
    }

    /// Tells whether these merged changes are an event for the output. Under `latest`, each rule's
    /// change is. Otherwise only a new result is.
    pub(crate) fn is_event(
        &self,
        changes: &[RuleChange],
        has_new_level: bool,
        is_edited: bool,
    ) -> bool {
        let is_newer_than_command =
            changes.iter().any(|change| change.origin != Origin::Superseded);
        if self.is_latest() {
            return is_newer_than_command;
        }
        has_new_level && (is_newer_than_command || is_edited)
    }

    /// Tells whether the last command beats a first result that is no event, because it is newer.
    pub(crate) fn yields_to_last_command(&self) -> bool {
        self.is_latest()
    }

    /// Tells whether a restart ends a plain "on", as a value rule does because it cannot tell
    /// the age. Under `latest`, the rule's first reading does that instead.
    pub(crate) fn ends_restored_on(&self) -> bool {
        self.has_value_rule() && !self.is_latest()
    }

    /// Tells whether one rule can keep the output from the level that another rule wants.
    pub(crate) fn may_override_each_other(&self) -> bool {
        self.legacy.combine != Combine::Any
    }

    /// The rules that a result of "on" comes from.
    pub(crate) fn supporters(&self) -> impl Iterator<Item = &RunningAutomation> {
        self.iter()
            .filter(|(part, rule)| {
                if self.is_latest() { self.source.as_ref() == Some(part) } else { rule.wants_on() }
            })
            .map(|(_, rule)| rule)
    }

    /// Tells whether enough of the supporters may switch the output on.
    pub(crate) fn may_switch_on(&self) -> bool {
        match self.legacy.combine {
            Combine::Any => self.supporters().any(RunningAutomation::may_switch_on),
            Combine::All | Combine::Latest => {
                self.supporters().all(RunningAutomation::may_switch_on)
            }
        }
    }

    /// Tells whether this rule settles the result, whatever the other rules want.
    pub(crate) fn is_decisive(&self, rule: &RunningAutomation) -> bool {
        match self.legacy.combine {
            Combine::Any => rule.wants_on(),
            Combine::All => !rule.wants_on(),
            Combine::Latest => false,
        }
    }

    /// The `min-off` of the rules themselves. That of a threshold binds all rules, except under
    /// `latest`, where each rule acts alone.
    pub(crate) fn own_min_off(&self) -> Duration {
        if self.is_latest() {
            self.source_rule().map_or(Duration::ZERO, RunningAutomation::min_off)
        } else {
            self.legacy.min_off
        }
    }
}
