//! Random settings for the *boiler*, the output whose level a model predicts in the `priorities`
//! tests.
//!
//! A *named rule* is a list of [conditions](condition). The older forms of a rule switch the boiler
//! by an input (a *wire*), a sensor (a *threshold*) or the time of day (a *schedule*). The real
//! controller gets a setting as text, which the `Display` implementations produce. The model gets
//! these types, so the two do not even share a parser.

mod condition;

use std::fmt::{self, Display, Formatter};
use std::time::Duration;

use fastrand::Rng;
use solder_device_logic::{Failsafe, Interlock, Level, OutputRules};

pub(crate) use self::condition::{Comparison, Condition, Source, Test, Timer};
use crate::sim::board::HOLD_TIME;
use crate::sim::{BoardId, one_in, pick};
use crate::time::{millis, secs};

/// The output that the model predicts. Each board has one.
pub(crate) const BOILER: &str = "boiler";
/// An output that only commands switch, and that rules read.
pub(crate) const MANUAL_OUTPUT: &str = "mode";
/// The other member of a boiler's *interlock*, a group of outputs of which only one may be on.
pub(crate) const INTERLOCK_PARTNER: &str = "rival";
/// Reads `COLD`, `MILD` or `WARM`.
pub(crate) const SENSOR: &str = "cellar";
pub(crate) const COLD: u8 = 0;
/// This is between the two bounds of a fixed comparison, which then keeps its last result.
pub(crate) const MILD: u8 = 1;
pub(crate) const WARM: u8 = 2;
pub(crate) const INPUTS: [&str; 2] = ["float", "motion"];
/// The `min-on` and `min-off` of the thresholds that have them.
pub(crate) const MINIMUM_TIME: Duration = secs(2);
/// A virtual number that keeps its value.
pub(crate) const SET_POINT: &str = "target";
/// A virtual number with `max-age`.
pub(crate) const PROBE: &str = "probe";
/// The `gap` of both virtual numbers.
pub(crate) const GAP: i64 = 1;
/// With so few names, a new rule often replaces an existing rule.
const RULE_NAMES: [&str; 3] = ["day", "night", "frost"];

/// The forms of rules that a run uses.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Forms {
    /// Wires, thresholds and schedules, without `for`, `within`, virtual numbers or the output's
    /// minimum times. Tests of single seeds rely on the order of the random draws in these runs.
    Older,
    /// Only named rules, and no combine mode.
    Named,
    Mixed,
    /// Only named rules that an outage affects, on outputs without safety settings. Other runs
    /// rarely reach those cases.
    Outages,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum RuleKind {
    Named(&'static str),
    /// A wire that copies its input.
    Follow,
    /// A wire that stays on for `HOLD_TIME` after its input has gone off.
    Hold,
    /// A comparison of the sensor, optionally with `MINIMUM_TIME` in each state.
    Threshold {
        has_minimum: bool,
    },
    Schedule,
    /// A wire that gives a command at each press: `toggle`, `set on` or `set off`.
    Button(&'static str),
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Rule {
    pub(crate) kind: RuleKind,
    /// What makes the rule want "on". For a named rule, this is its first condition.
    pub(crate) trigger: Condition,
    /// The `while` conditions, which must also be true.
    pub(crate) conditions: Vec<Condition>,
    /// `None` omits the option.
    pub(crate) if_unknown: Option<Fallback>,
}

/// What a rule wants while one of its devices is unknown, and no condition is false.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Fallback {
    Off,
    On,
    Hold,
}

/// Which of several rules decides.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) enum CombineMode {
    Any,
    All,
    #[default]
    Latest,
}

/// The meaning of one key of a boiler.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Setting {
    Rule(Rule),
    Paused(Rule),
    /// Keeps the boiler off unless all conditions are known to be true.
    Limit(Vec<Condition>),
    /// A limit that the controller cannot parse, which always keeps the boiler off.
    InvalidLimit,
    Combine(CombineMode),
}

/// There are two boards.
pub(crate) fn other_board(board_id: BoardId) -> BoardId {
    1 - board_id
}

pub(crate) fn limit_key(board_id: BoardId) -> String {
    format!("devices/b{board_id}/{BOILER}/limit")
}

/// Returns the settings that a boiler has in the config file. These never change during a run.
pub(crate) fn random_safety_settings(forms: Forms, rng: &mut Rng) -> OutputRules {
    let mut rules = OutputRules::default();
    if forms == Forms::Outages {
        return rules;
    }

    match rng.u8(..10) {
        // A maximum on time, without or with a pause after it.
        0 => rules.longest_on = Some(secs(6)),
        1 | 2 => {
            rules.longest_on = Some(secs(6));
            rules.rest = Some(secs(4));
        }
        3 => {
            rules.interlock = Some(Interlock { group: "heat".into(), pause: millis(300) });
            // Together, these two flags select `restore = "rules"` or the default.
            rules.follows_rules = rng.bool();
            rules.is_restored = !rules.follows_rules;
        }
        _ => {}
    }

    // A failsafe forces a level once the board has had no quorum for the time `after`.
    if one_in(rng, 3) {
        // The other safety settings do not allow a failsafe level of "on".
        let level = Level::from(rules == OutputRules::default() && rng.bool());
        let after = pick(rng, &[None, Some(secs(4)), Some(secs(4))]);
        rules.failsafe = Some(Failsafe { level, after });
    }

    if forms != Forms::Older {
        rules.min_on = random_minimum_time(rng);
        rules.min_off = random_minimum_time(rng);
    }
    rules
}

/// Returns a `min-on` or `min-off` for the config file.
fn random_minimum_time(rng: &mut Rng) -> Duration {
    secs(pick(rng, &[0, 0, 0, 3, 6]))
}

impl Rule {
    pub(crate) fn random(board_id: BoardId, forms: Forms, rng: &mut Rng) -> Rule {
        match forms {
            Forms::Named => Rule::random_named(board_id, rng),
            Forms::Outages => Rule {
                trigger: Condition::random_for_outages(board_id, rng),
                conditions: Vec::new(),
                ..Rule::random_named(board_id, rng)
            },
            Forms::Mixed if rng.bool() => Rule::random_named(board_id, rng),
            _ => Rule::random_older(board_id, forms, rng),
        }
    }

    fn random_named(board_id: BoardId, rng: &mut Rng) -> Rule {
        let kind = RuleKind::Named(pick(rng, &RULE_NAMES));
        let if_unknown = pick(rng, &[None, None, Some(Fallback::On), Some(Fallback::Hold)]);

        let condition_count = pick(rng, &[1, 1, 1, 1, 2, 2, 3]);
        let mut conditions = Condition::random_list(condition_count, board_id, Forms::Named, rng);
        Rule { kind, trigger: conditions.remove(0), conditions, if_unknown }
    }

    fn random_older(board_id: BoardId, forms: Forms, rng: &mut Rng) -> Rule {
        let trigger = Condition::random(board_id, Forms::Older, rng);
        let kind = match trigger.test {
            Test::Window { .. } => RuleKind::Schedule,
            Test::Level(..) if one_in(rng, 10) => {
                RuleKind::Button(pick(rng, &["toggle", "set on", "set off"]))
            }
            Test::Level(..) => pick(rng, &[RuleKind::Follow, RuleKind::Follow, RuleKind::Hold]),
            _ => RuleKind::Threshold { has_minimum: one_in(rng, 5) },
        };
        let if_unknown = match kind {
            RuleKind::Follow | RuleKind::Threshold { .. } => {
                pick(rng, &[None, Some(Fallback::Off), Some(Fallback::On)])
            }
            _ => None,
        };

        let condition_count = pick(rng, &[0, 0, 0, 0, 1, 1, 2]);
        let conditions = Condition::random_list(condition_count, board_id, forms, rng);
        Rule { kind, trigger, conditions, if_unknown }
    }

    /// Returns the trigger, followed by the other conditions.
    pub(crate) fn all_conditions(&self) -> impl Iterator<Item = &Condition> {
        [&self.trigger].into_iter().chain(&self.conditions)
    }

    pub(crate) fn is_named(&self) -> bool {
        matches!(self.kind, RuleKind::Named(_))
    }

    pub(crate) fn is_wire(&self) -> bool {
        matches!(self.kind, RuleKind::Follow | RuleKind::Hold | RuleKind::Button(_))
    }

    pub(crate) fn is_button(&self) -> bool {
        matches!(self.kind, RuleKind::Button(_))
    }

    pub(crate) fn has_minimum(&self) -> bool {
        self.kind == RuleKind::Threshold { has_minimum: true }
    }

    /// A named rule that compares a value counts as a threshold.
    pub(crate) fn is_threshold(&self) -> bool {
        match self.kind {
            RuleKind::Named(_) => {
                self.all_conditions().any(|condition| matches!(condition.test, Test::Value(..)))
            }
            kind => matches!(kind, RuleKind::Threshold { .. }),
        }
    }
}

impl Setting {
    pub(crate) fn random_limit(board_id: BoardId, forms: Forms, rng: &mut Rng) -> Setting {
        match rng.u8(..16) {
            0 => Setting::InvalidLimit,
            1..=3 => Setting::Limit(Condition::random_list(2, board_id, forms, rng)),
            _ => Setting::Limit(Condition::random_list(1, board_id, forms, rng)),
        }
    }

    pub(crate) fn random_combine(rng: &mut Rng) -> Setting {
        Setting::Combine(pick(
            rng,
            &[
                CombineMode::Any,
                CombineMode::Any,
                CombineMode::Any,
                CombineMode::All,
                CombineMode::Latest,
            ],
        ))
    }

    pub(crate) fn key(&self, board_id: BoardId) -> String {
        let part = match self {
            Setting::Rule(rule) | Setting::Paused(rule) => {
                match (rule.kind, rule.trigger.subject()) {
                    (RuleKind::Named(name), _) => &format!("rule/{name}"),
                    (_, Some(source)) => &format!("wire/{source}"),
                    (_, None) => "schedule",
                }
            }
            Setting::Limit(_) | Setting::InvalidLimit => return limit_key(board_id),
            Setting::Combine(_) => "combine",
        };
        format!("devices/b{board_id}/{BOILER}/{part}")
    }

    /// Returns the rule, even if it is paused.
    pub(crate) fn rule(&self) -> Option<&Rule> {
        match self {
            Setting::Rule(rule) | Setting::Paused(rule) => Some(rule),
            _ => None,
        }
    }

    /// Returns the devices that the board must read for this setting.
    pub(crate) fn sources(&self) -> Vec<Source> {
        match self {
            Setting::Rule(rule) => rule.all_conditions().flat_map(Condition::sources).collect(),
            Setting::Limit(conditions) => conditions.iter().flat_map(Condition::sources).collect(),
            _ => Vec::new(),
        }
    }
}

impl Display for Rule {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match (self.kind, self.trigger.test) {
            (RuleKind::Named(_), _) => write!(f, "on")?,
            (RuleKind::Follow, _) => write!(f, "follow")?,
            (RuleKind::Hold, _) => write!(f, "hold {HOLD_TIME:?}")?,
            (RuleKind::Button(command), _) => write!(f, "{command}")?,
            (_, Test::Value(_, comparison)) => write!(f, "{comparison}")?,
            (_, window) => write!(f, "{window}")?,
        }

        if self.is_wire() && matches!(self.trigger.test, Test::Level(_, false)) {
            write!(f, " invert")?;
        }
        if self.has_minimum() {
            write!(f, " min-on {MINIMUM_TIME:?} min-off {MINIMUM_TIME:?}")?;
        }
        match self.if_unknown {
            Some(Fallback::Off) => write!(f, " if-unknown off")?,
            Some(Fallback::On) => write!(f, " if-unknown on")?,
            Some(Fallback::Hold) => write!(f, " if-unknown hold")?,
            None => {}
        }

        if self.is_named() {
            write!(f, " while {}", self.trigger)?;
        }
        for condition in &self.conditions {
            write!(f, " while {condition}")?;
        }
        Ok(())
    }
}

impl Display for Setting {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Setting::Rule(rule) => write!(f, "{rule}"),
            Setting::Paused(rule) => write!(f, "paused {rule}"),
            Setting::Limit(conditions) => {
                let texts: Vec<_> = conditions.iter().map(Condition::to_string).collect();
                write!(f, "while {}", texts.join(" while "))
            }
            Setting::InvalidLimit => write!(f, "while it is safe"),
            Setting::Combine(CombineMode::Any) => write!(f, "any"),
            Setting::Combine(CombineMode::All) => write!(f, "all"),
            Setting::Combine(CombineMode::Latest) => write!(f, "latest"),
        }
    }
}
