//! Decides how an output starts.
//!
//! A restart, a crash, a restore, a recovery, a join and a card that has lost writes are one event
//! to an output: its board starts, with data that may be older than what the board knew.
//! [`decide_start`] is the manual's table for all of them. `startup` and `rewind` collect its
//! facts, and `resume` applies its result.
//!
//! A tripped limit, a rest and the wait of a failsafe for the cluster are rows of the priority
//! table. They apply on top of the result, and so only delay it.

use crate::{Level, OutputRules};

/// Where an output's saved state comes from.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Provenance {
    /// This board has saved it since its store last went back in time.
    #[default]
    Own,
    /// A backup, or a store that has gone back in time. `recorded` is the level in this card's own
    /// record, or "off" without one.
    Inherited { recorded: Level },
}

/// What a starting board knows about one output.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct StartFacts {
    /// The saved level, unless a timer or a rule was going to end it.
    pub(super) level: Level,
    pub(super) provenance: Provenance,
    /// `off for` or `off keep` is running.
    pub(super) is_kept_off: bool,
    /// A plain command, or the pause or removal of a rule, holds `level` against the rules.
    pub(super) is_overridden: bool,
    pub(super) has_limit: bool,
    pub(super) has_rules: bool,
    /// A rule that keeps its level while Solder is stopped wanted "on".
    pub(super) is_on_by_wire: bool,
    pub(super) is_virtual: bool,
}

/// The row of the table that applies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Start {
    /// Off until `off for` or `off keep` ends.
    KeptOff,
    /// Off until the rules change.
    Overridden,
    /// At the safe level, until the reason that the safety settings name.
    Guarded(Level),
    /// At this level until the rules have read their inputs.
    Rules(Level),
    /// At the level of the last command.
    Resumed(Level),
    Initial(Level),
}

impl Start {
    pub(super) fn level(self) -> Level {
        match self {
            Start::KeptOff | Start::Overridden => Level::OFF,
            Start::Guarded(level)
            | Start::Rules(level)
            | Start::Resumed(level)
            | Start::Initial(level) => level,
        }
    }
}

/// The first row that applies wins.
pub(super) fn decide_start(settings: &OutputRules, facts: &StartFacts) -> Start {
    // Only this card's record or the setting `initial` can vouch for an inherited level. A virtual
    // switch keeps its level, because a rule may want an output on while the switch is off.
    let mut level = match facts.provenance {
        Provenance::Inherited { recorded } if !facts.is_virtual => {
            facts.level.min(recorded.max(settings.initial))
        }
        Provenance::Inherited { .. } | Provenance::Own => facts.level,
    };
    // The limit may have tripped while nothing was watching it, which would have ended a command.
    if facts.has_limit {
        level = level.min(settings.initial);
    }

    // 1. It was asked to be off.
    if facts.is_kept_off {
        return Start::KeptOff;
    }
    if facts.is_overridden && !facts.level.is_on() {
        return Start::Overridden;
    }

    // 2. It is guarded by a safety setting.
    let is_inherited = facts.provenance != Provenance::Own;
    if settings.waits_for_a_reason() || (settings.failsafe.is_some() && is_inherited) {
        return Start::Guarded(if facts.has_limit { Level::OFF } else { settings.safe_level() });
    }

    // 3. It has rules.
    if facts.has_rules && !facts.is_virtual {
        let keeps_level = settings.is_restored && facts.is_on_by_wire && !facts.is_overridden;
        return Start::Rules(if keeps_level && !facts.has_limit { level } else { Level::OFF });
    }

    // 4. It continues its last command.
    if settings.is_restored {
        return Start::Resumed(level);
    }

    // 5. Any other output.
    Start::Initial(settings.initial)
}
