//! What one board can know: the keys, readings and driver results that the simulation has delivered
//! to it. None of this is read from the board's controller.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use solder_control::device::OutputRules;

use super::logic::{Fact, Maybe, No, Yes};
use super::setup::{Kind, Mode, Rule, Setting, Source};

#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(super) enum Reading {
    #[default]
    Unread,
    /// The board knows that it has no value.
    Unknown,
    /// The model cannot tell which value the board has.
    Ambiguous,
    /// A new setting needs the device, and the board may not have read it yet.
    Fetching,
    Level(bool),
    Number(i64),
}

#[derive(Debug, Default)]
pub(super) struct View {
    pub(super) now: Duration,
    /// The seconds since noon.
    pub(super) clock: Reading,
    pub(super) has_clock_jumped: bool,

    pub(super) settings: Vec<Setting>,
    pub(super) has_had_rules: bool,
    /// The board has restarted before it could save a change of its limit, and has not synced yet.
    pub(super) is_limit_in_doubt: bool,
    pub(super) readings: BTreeMap<Source, Reading>,
    /// The devices whose last report does not vouch for its level.
    pub(super) uncertain: BTreeSet<Source>,
    /// The input of a wire has just changed.
    pub(super) has_edge: bool,
    /// The input of a toggle or set wire has just changed.
    pub(super) has_button_edge: bool,

    pub(super) has_quorum: bool,
    pub(super) quorum_changed_at: Duration,
    pub(super) has_synced: bool,
    /// The board has started with a saved "on" that the cluster had replaced already.
    pub(super) has_outdated_on: bool,

    /// Whether the other member of the interlock keeps the output off.
    pub(super) is_contested: Fact,
    /// The last time at which the driver was running or failing.
    pub(super) driven_at: Duration,
    pub(super) on_since: Option<Duration>,
    pub(super) off_since: Option<Duration>,
    /// The driver was told to switch off before `longest-on` expired, or it has failed.
    pub(super) is_switching_off: bool,
    /// Whether a rest is due or running, and its end once the hardware is off.
    pub(super) rest: (Fact, Option<Duration>),
}

impl View {
    pub(super) fn reading(&self, source: Source) -> Reading {
        self.readings.get(&source).copied().unwrap_or_default()
    }

    pub(super) fn read(&mut self, source: Source, reading: Reading) {
        if self.readings.insert(source, reading) == Some(reading) && reading != Reading::Ambiguous {
            return;
        }

        for setting in &self.settings {
            if let Setting::Rule(rule) = setting
                && rule.trigger.source() == Some(source)
            {
                self.has_edge |= !matches!(rule.kind, Kind::Threshold { .. });
                self.has_button_edge |= matches!(rule.kind, Kind::Button(_));
            }
        }
    }

    pub(super) fn limit(&self) -> Option<&Setting> {
        self.settings
            .iter()
            .find(|setting| matches!(setting, Setting::Limit(_) | Setting::UnreadableLimit))
    }

    pub(super) fn mode(&self) -> Mode {
        let mode = self.settings.iter().find_map(|setting| match setting {
            Setting::Combine(mode) => Some(*mode),
            _ => None,
        });
        mode.unwrap_or_default()
    }

    pub(super) fn rules(&self) -> Vec<&Rule> {
        let rules = self.settings.iter().filter_map(|setting| match setting {
            Setting::Rule(rule) if !matches!(rule.kind, Kind::Button(_)) => Some(rule),
            _ => None,
        });
        rules.collect()
    }

    pub(super) fn is_overdue(&self, safety: &OutputRules) -> Fact {
        match self.on_since.zip(safety.longest_on) {
            Some((since, longest)) if self.now >= since + longest => {
                if self.is_switching_off {
                    Maybe
                } else {
                    Yes
                }
            }
            _ => No,
        }
    }

    pub(super) fn is_resting(&self) -> Fact {
        let (is_due, end) = self.rest;
        if end.is_some_and(|end| self.now >= end) { No } else { is_due }
    }

    pub(super) fn drive_finished(&mut self, safety: &OutputRules, is_on: bool, is_ok: bool) {
        self.driven_at = self.now;
        if is_on {
            self.on_since.get_or_insert(self.now);
            self.is_switching_off = !is_ok;
            return;
        }
        if !is_ok {
            // The level is in doubt, so a running rest may start again at the next confirmation.
            if self.rest.1.is_some_and(|end| self.now < end) {
                self.rest = (self.rest.0.min(Maybe), None);
            }
            return;
        }

        if let Some(rest) = safety.rest {
            if self.is_overdue(safety) != No {
                self.rest = (self.is_overdue(safety), None);
            }
            self.rest.1.get_or_insert(self.now + rest);
        }
        if self.on_since.take().is_some() {
            self.off_since = Some(self.now);
        }
    }
}
