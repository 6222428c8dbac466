//! Decides the level of an output while no server controls it, and what the next server may assume
//! about its hardware. Both that server and `solder fail-safe` collect an [`OutputMemory`].

use crate::{Level, OutputRules};

/// What a board remembers of one output.
#[derive(Clone, Copy, Debug, Default)]
pub struct OutputMemory {
    /// The level that was saved last. `None`: it is unknown.
    pub level: Option<Level>,
    /// A deadline or an automation was going to switch the output off.
    pub is_timed: bool,
    /// The same was true when the output was last on.
    pub was_last_run_timed: bool,
    pub has_limit: bool,
    /// `off for`, `off keep` or a rest is running.
    pub is_kept_off: bool,
    /// Its program has not confirmed "off" since it was last on.
    pub is_left_on: bool,
    /// Its driver had failed when the process stopped.
    pub has_failed: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StartLevel {
    /// The level for as long as no server controls the output.
    pub safe: Level,
    /// Without a server, the output must be driven to `safe`. Otherwise it keeps its level.
    pub is_unsafe: bool,
    /// With `run-at-startup = false`, the level that the hardware is assumed to have still.
    pub assumed: Option<Level>,
}

pub fn start_level(settings: &OutputRules, memory: &OutputMemory) -> StartLevel {
    let is_guarded = memory.has_limit || memory.is_kept_off;
    let safe = if is_guarded { Level::OFF } else { settings.safe_level() };

    // An output with a limit is always saved as "off". But a momentary output does rest at "off",
    // and an extra run of its program could trigger it.
    let is_momentary = settings.pulse.is_some();
    let is_off_unconfirmed = memory.is_left_on && memory.level == Some(Level::OFF);
    let is_in_doubt = memory.is_timed
        || memory.has_failed
        || is_off_unconfirmed
        || (memory.has_limit && !is_momentary);
    let assumed = memory.level.filter(|_| !settings.runs_at_startup && !is_in_doubt);

    // The end of a timer is saved before the hardware has followed.
    let may_be_timed = memory.was_last_run_timed && !memory.level.is_some_and(Level::is_on);
    let needs_server = settings.needs_supervision()
        || is_guarded
        || memory.is_timed
        || may_be_timed
        || is_off_unconfirmed;

    StartLevel { safe, is_unsafe: needs_server && assumed != Some(safe), assumed }
}
