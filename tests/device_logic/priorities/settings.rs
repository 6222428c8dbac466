//! Random settings for the *boiler*, the output whose level a model predicts in the `priorities`
//! tests.
//!
//! A *rule* switches the boiler by an input (a *wire*), a sensor (a *threshold*) or the time of day
//! (a *schedule*). The real controller gets a setting as text, which the `Display` implementations
//! produce. The model gets these types, so the two do not even share a parser.

use std::fmt::{self, Display, Formatter};
use std::time::Duration;

use fastrand::Rng;
use solder_device_logic::{Failsafe, Interlock, Level, OutputRules};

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
/// This is between the two bounds of every comparison, which then keeps its last result.
pub(crate) const MILD: u8 = 1;
pub(crate) const WARM: u8 = 2;
pub(crate) const INPUTS: [&str; 2] = ["float", "motion"];
/// The `min-on` and `min-off` of the thresholds that have them.
pub(crate) const MINIMUM_TIME: Duration = secs(2);

/// A device that a condition reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Source {
    pub(crate) board: BoardId,
    pub(crate) name: &'static str,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Condition {
    /// The device is on (`true`) or off (`false`).
    Level(Source, bool),
    /// True from when the sensor reads `COLD` until it reads `WARM`.
    Below(Source),
    /// True from when the sensor reads `WARM` until it reads `COLD`.
    Above(Source),
    /// A period of the day, in seconds after noon.
    Window { start_s: i64, end_s: i64 },
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum RuleKind {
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
    /// What makes the rule want "on".
    pub(crate) trigger: Condition,
    /// The `while` conditions, which must also be true.
    pub(crate) conditions: Vec<Condition>,
    /// Whether the rule wants "on" while its device is unknown. `None` omits the option.
    pub(crate) if_unknown: Option<bool>,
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
pub(crate) fn random_safety_settings(rng: &mut Rng) -> OutputRules {
    let mut rules = OutputRules::default();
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
    rules
}

impl Condition {
    /// Returns a condition for this board's boiler. A third of them read the other board.
    fn random(board_id: BoardId, rng: &mut Rng) -> Condition {
        let board = pick(rng, &[board_id, board_id, other_board(board_id)]);
        match rng.u8(..8) {
            0 | 1 => Condition::Below(Source { board, name: SENSOR }),
            2 => Condition::Above(Source { board, name: SENSOR }),
            3 => {
                let start_s = rng.i64(0..40);
                Condition::Window { start_s, end_s: start_s + rng.i64(10..70) }
            }
            // Only the second boiler reads the first, so there is no cycle.
            4 if board < board_id => Condition::Level(Source { board, name: BOILER }, rng.bool()),
            4 => Condition::Level(Source { board, name: MANUAL_OUTPUT }, rng.bool()),
            _ => Condition::Level(Source { board, name: pick(rng, &INPUTS) }, rng.bool()),
        }
    }

    /// Returns up to `count` conditions, which read different devices.
    fn random_list(count: usize, board_id: BoardId, rng: &mut Rng) -> Vec<Condition> {
        let mut conditions: Vec<_> = (0..count).map(|_| Condition::random(board_id, rng)).collect();
        conditions.dedup_by_key(|condition| condition.source());
        conditions
    }

    pub(crate) fn source(&self) -> Option<Source> {
        match *self {
            Condition::Level(source, _) | Condition::Below(source) | Condition::Above(source) => {
                Some(source)
            }
            Condition::Window { .. } => None,
        }
    }
}

impl Rule {
    pub(crate) fn random(board_id: BoardId, rng: &mut Rng) -> Rule {
        let trigger = Condition::random(board_id, rng);
        let kind = match trigger {
            Condition::Window { .. } => RuleKind::Schedule,
            Condition::Level(..) if one_in(rng, 10) => {
                RuleKind::Button(pick(rng, &["toggle", "set on", "set off"]))
            }
            Condition::Level(..) => {
                pick(rng, &[RuleKind::Follow, RuleKind::Follow, RuleKind::Hold])
            }
            _ => RuleKind::Threshold { has_minimum: one_in(rng, 5) },
        };
        let if_unknown = match kind {
            RuleKind::Follow | RuleKind::Threshold { .. } => {
                pick(rng, &[None, Some(false), Some(true)])
            }
            _ => None,
        };

        let condition_count = pick(rng, &[0, 0, 0, 0, 1, 1, 2]);
        let conditions = Condition::random_list(condition_count, board_id, rng);
        Rule { kind, trigger, conditions, if_unknown }
    }
}

impl Setting {
    pub(crate) fn random_limit(board_id: BoardId, rng: &mut Rng) -> Setting {
        match rng.u8(..16) {
            0 => Setting::InvalidLimit,
            1..=3 => Setting::Limit(Condition::random_list(2, board_id, rng)),
            _ => Setting::Limit(Condition::random_list(1, board_id, rng)),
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
            Setting::Rule(rule) | Setting::Paused(rule) => match rule.trigger.source() {
                Some(source) => &format!("wire/{source}"),
                None => "schedule",
            },
            Setting::Limit(_) | Setting::InvalidLimit => return limit_key(board_id),
            Setting::Combine(_) => "combine",
        };
        format!("devices/b{board_id}/{BOILER}/{part}")
    }

    /// Returns the devices that the board must read for this setting.
    pub(crate) fn sources(&self) -> Vec<Source> {
        match self {
            Setting::Rule(rule) => rule
                .conditions
                .iter()
                .chain([&rule.trigger])
                .filter_map(Condition::source)
                .collect(),
            Setting::Limit(conditions) => conditions.iter().filter_map(Condition::source).collect(),
            _ => Vec::new(),
        }
    }
}

impl Display for Source {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "b{}/{}", self.board, self.name)
    }
}

impl Display for Condition {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let time = |seconds: i64| format!("12:{:02}:{:02}", seconds / 60, seconds % 60);
        match *self {
            Condition::Level(source, is_on) => write!(f, "{source} {}", Level::from(is_on)),
            Condition::Below(source) => write!(f, "{source} below 1 until 2"),
            Condition::Above(source) => write!(f, "{source} above 1 until 0"),
            Condition::Window { start_s, end_s } => {
                write!(f, "{} to {}", time(start_s), time(end_s))
            }
        }
    }
}

impl Display for Rule {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match (self.kind, self.trigger) {
            (RuleKind::Follow, _) => write!(f, "follow")?,
            (RuleKind::Hold, _) => write!(f, "hold {HOLD_TIME:?}")?,
            (RuleKind::Button(command), _) => write!(f, "{command}")?,
            (RuleKind::Schedule, window) => write!(f, "{window}")?,
            (RuleKind::Threshold { .. }, Condition::Below(_)) => write!(f, "below 1 until 2")?,
            (RuleKind::Threshold { .. }, _) => write!(f, "above 1 until 0")?,
        }

        if let Condition::Level(_, false) = self.trigger {
            write!(f, " invert")?;
        }
        if let RuleKind::Threshold { has_minimum: true } = self.kind {
            write!(f, " min-on {MINIMUM_TIME:?} min-off {MINIMUM_TIME:?}")?;
        }
        if let Some(is_on) = self.if_unknown {
            write!(f, " if-unknown {}", Level::from(is_on))?;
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
