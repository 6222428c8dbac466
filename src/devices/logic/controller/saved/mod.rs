//! The format of the state that survives a restart, in the key `saved` and in the state files.
//!
//! `output::resume` converts an output to and from this state, and `storage` decides when it is
//! written. `guard` has the format of the guard file, and `migrate` supplies missing facts.

mod guard;
mod known;
pub(super) mod migrate;
mod stamp;

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

pub use self::guard::{Guard, Guards, OffOverride};
pub(super) use self::guard::{NO_VERSION, UNREADABLE_LIMIT};
pub use self::known::{KnownOutputs, KnownState};
pub(super) use self::stamp::Stamp;
use crate::report::is_zero;
use crate::{Level, Number, Shared};

/// The state of one output or counter that survives a restart.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(default)]
pub struct SavedState {
    /// The level to restore. It is "off" with `timed`, `limited` and `off`.
    pub millionths: u32,
    /// A deadline is running, or the output is on until an automation switches it off.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub timed: bool,
    /// The output's setting at the time. See `device::saving::polarity`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub active_low: Option<bool>,
    /// The last revision of the command key `set` that has a result.
    pub seen: i64,
    /// Increases with each change.
    pub version: u64,
    /// The `Stamp` of the store for which an output's state was saved.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub incarnation: String,
    /// The revision of `set` that this write has claimed: the board has taken that command, and
    /// will execute it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub claimed: Option<i64>,
    /// The Unix time of the schedule's next change.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub until: Option<i64>,
    /// The Unix time at which a window of the rules opens next. See `output::missed`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub next_window_s: Option<i64>,
    /// The pulses of a counter.
    #[serde(skip_serializing_if = "is_zero")]
    pub count: u64,
    /// The value of a set point, once a client has set it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub value: Option<Number>,
    /// The unit of `value`. Empty: it is the device's current unit.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub unit: String,
    /// The output has a limit, so it must be off while Solder does not run.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub limited: bool,
    /// With `limited`, the level above off that the output has while its limit is true.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub limited_millionths: Option<u32>,
    /// The saved "off" hides a command for "on", or a start has ended such a command.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub cut_short: bool,
    /// The output is held after a rewind. See `output::kept_off`.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub held: bool,
    /// A virtual switch is on only because it was in a backup. Until it gets a command, it switches
    /// nothing on and satisfies no limit.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub from_backup: bool,
    /// The Unix time at which the window of a momentary output's last pulse ends.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pulsed_until: Option<i64>,
    /// The hysteresis of the rules' conditions on sensors: those that were true.
    #[serde(rename = "gates", skip_serializing_if = "BTreeSet::is_empty")]
    pub conditions: Shared<BTreeSet<String>>,
    /// The raised alarms of an alert switch, by `KeyPart::automation_id`.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub raised: BTreeSet<String>,
    /// What each automation wanted last, by `KeyPart::automation_id`.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub wires: Shared<BTreeMap<String, bool>>,
    /// The levels of the entries of `wires` that are between off and on, in millionths.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub dimmed: BTreeMap<String, u32>,
    /// Missing if no rule wanted a level.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rules: Option<SavedRules>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub off: Option<OffOverride>,
}

/// What the rules of an output wanted together.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(default)]
pub struct SavedRules {
    pub millionths: u32,
    /// The `KeyPart::automation_id` of the rule that this level came from.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub source: Option<String>,
    /// The level stays if that rule is removed.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub outlasts_source: bool,
    /// The output's saved level comes from a command, and lasts until the rules change.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub overridden: bool,
    /// The Unix time at which a window will end that override.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub overridden_until: Option<i64>,
    /// The Unix time at which a value rule will end that override.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub override_expires_s: Option<i64>,
}

/// By device name.
pub type SavedOutputs = BTreeMap<String, SavedState>;

impl SavedState {
    pub fn level(&self) -> Level {
        Level::from_millionths(self.millionths)
    }

    /// Tells whether its level comes from a plain command against the rules.
    pub(crate) fn is_overridden(&self) -> bool {
        self.rules.as_ref().is_some_and(|rules| rules.overridden)
    }

    /// What the rule with this `KeyPart::automation_id` wanted last.
    pub(crate) fn rule_level(&self, id: &str) -> Option<Level> {
        let dimmed = self.dimmed.get(id).copied().map(Level::from_millionths);
        dimmed.or(self.wires.get(id).copied().map(Level::from))
    }

    pub(crate) fn set_rule_level(&mut self, id: &str, level: Level) {
        self.wires.insert(id.to_owned(), level.is_on());
        if level.is_on() && level != Level::ON {
            self.dimmed.insert(id.to_owned(), level.as_millionths());
        }
    }

    /// Forgets what the rules wanted, and their hysteresis. A plain "off" against them stays.
    pub(crate) fn forget_rules(&mut self) {
        let is_plain_off = self.is_overridden() && !self.level().is_on();
        if !is_plain_off {
            self.rules = None;
            self.wires = Shared::default();
            self.dimmed.clear();
            self.until = None;
        }
        self.conditions = Shared::default();
        self.raised.clear();
    }

    /// Keeps the state of rules that this board's own store lacks, until the cluster has been read.
    pub(crate) fn keep_unloaded_rules(&mut self, previous: &SavedState, is_untouched: bool) {
        if self.wires.is_empty() {
            self.conditions.extend(previous.conditions.iter().cloned());
        }
        let unloaded = previous.raised.iter().filter(|id| !self.wires.contains_key(*id));
        self.raised.extend(unloaded.cloned());
        for (id, &is_on) in previous.wires.iter() {
            self.wires.entry(id.clone()).or_insert(is_on);
        }
        if self.rules.is_none() && is_untouched {
            self.rules.clone_from(&previous.rules);
            self.until = self.until.or(previous.until);
        }
        self.pulsed_until = self.pulsed_until.or(previous.pulsed_until);
    }

    /// Compares two states. The countdown of `off for` is no reason to write.
    pub(crate) fn is_same_as(&self, other: &SavedState) -> bool {
        match (&self.off, &other.off) {
            (Some(off), Some(other_off))
                if off.until_s == other_off.until_s
                    && off.return_millionths == other_off.return_millionths =>
            {
                SavedState { off: other.off.clone(), ..self.clone() } == *other
            }
            _ => self == other,
        }
    }
}
