//! A rule wants its output on while all of its conditions are true. It is the value of the output's
//! key `rule/<name>`:
//!
//! ```text
//!   on while 06:00 to 22:00 while office/temp below office/target
//!   paused 40% if-unknown on while yard/motion on within 2m
//! ```
//!
//! [`Automation::to_rule`](super::Automation::to_rule) translates the other forms into rules.

use std::fmt;
use std::time::Duration;

use super::action::excerpt;
use super::{AutomationError, IfUnknown, Level, RuleCondition, WiringError, parse_level};

/// Each rule has an entry in its output's report, which is written whenever one of them changes.
pub(super) const RULES_MAX: usize = 100;
/// The most rules, wires and schedules that clients can give one board. That many fit in 64 MiB.
pub const BOARD_RULES_MAX: usize = 10_000;
pub(super) const NAME_CHARS_MAX: usize = 40;
/// Reports call these safety settings `rule failsafe` and `rule longest-on`.
const RESERVED_NAMES: [&str; 2] = ["failsafe", "longest-on"];

#[derive(Clone, Debug, Default, PartialEq)]
pub struct Rule {
    pub options: RuleOptions,
    pub conditions: Vec<RuleCondition>,
    /// Only a threshold has its own minimum times. Otherwise they are settings of the output.
    pub min_on: Duration,
    pub min_off: Duration,
}

/// What precedes the conditions in the text of a rule.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RuleOptions {
    /// The level that the rule wants. It is never "off".
    pub level: Level,
    /// What the rule wants while no condition is false, and some are unknown.
    pub if_unknown: IfUnknown,
}

impl Rule {
    /// Checks the name of a new rule. Names appear in keys, in URLs and in suggested commands.
    pub fn check_name(name: &str) -> Result<(), AutomationError> {
        let is_valid = name.starts_with(char::is_alphanumeric)
            && name.chars().all(|char| char.is_alphanumeric() || matches!(char, '-' | '_' | '.'))
            && name.chars().count() <= NAME_CHARS_MAX;
        if !is_valid {
            return Err(AutomationError::InvalidRuleName { excerpt: excerpt(name) });
        }
        if RESERVED_NAMES.contains(&name) {
            return Err(AutomationError::ReservedRuleName { name: name.to_owned() });
        }
        Ok(())
    }
}

/// Checks a change in the number of a board's automations. A board that has too many already can
/// still replace and remove them.
pub fn check_rule_count(board: &str, before: usize, after: usize) -> Result<(), WiringError> {
    if after > before.max(BOARD_RULES_MAX) {
        return Err(WiringError::TooManyBoardRules { board: board.to_owned(), count: after });
    }
    Ok(())
}

impl Default for RuleOptions {
    fn default() -> RuleOptions {
        RuleOptions { level: Level::ON, if_unknown: IfUnknown::Off }
    }
}

impl RuleOptions {
    /// Parses a lowercase text such as `40% if-unknown on`. Both parts are optional.
    pub(super) fn parse(text: &str) -> Result<RuleOptions, AutomationError> {
        let mut options = RuleOptions::default();
        let mut level = text;
        if let Some((before, choice)) = text.split_once("if-unknown") {
            options.if_unknown = IfUnknown::parse(choice)?;
            level = before;
        }

        if !level.trim().is_empty() {
            options.level = parse_level(level)
                .map_err(|_| AutomationError::InvalidRule { excerpt: excerpt(text) })?;
        }
        if !options.level.is_on() {
            return Err(AutomationError::RuleForOff);
        }
        Ok(options)
    }
}

impl fmt::Display for RuleOptions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.level.fmt(f)?;
        if self.if_unknown != IfUnknown::Off {
            write!(f, " if-unknown {}", self.if_unknown)?;
        }
        Ok(())
    }
}
