//! Random rules, limits and safety settings. The controller gets their text and the model gets
//! these types, so the two do not even share a parser.

use std::fmt::{self, Display, Formatter};
use std::time::Duration;

use fastrand::Rng;
use solder_control::device::{Failsafe, Interlock, Level, OutputRules};

use crate::board::HOLD;
use crate::world::{ms, s};

pub(super) const BOARDS: usize = 2;
/// The output that the model predicts. Each board has one.
pub(super) const BOILER: &str = "boiler";
/// An output that only commands switch, and that rules read.
pub(super) const MODE: &str = "mode";
/// The other member of a boiler's interlock.
pub(super) const RIVAL: &str = "rival";
/// Reads 0, 1 or 2. The value 1 is inside the hysteresis of every comparison.
pub(super) const SENSOR: &str = "cellar";
pub(super) const INPUTS: [&str; 2] = ["float", "motion"];
/// The `min-on` and `min-off` of the thresholds that have them.
pub(super) const MINIMUM_TIME: Duration = s(2);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Source {
    pub(super) board: usize,
    pub(super) name: &'static str,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Condition {
    Level(Source, bool),
    Below(Source),
    Above(Source),
    /// The start and the end, in seconds after noon.
    Window(i64, i64),
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Kind {
    Follow,
    Hold,
    Threshold {
        has_minimum: bool,
    },
    Schedule,
    /// A wire that gives commands, with its trigger.
    Button(&'static str),
}

#[derive(Clone, Debug, PartialEq)]
pub(super) struct Rule {
    pub(super) kind: Kind,
    pub(super) trigger: Condition,
    pub(super) gates: Vec<Condition>,
    pub(super) if_unknown: Option<bool>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(super) enum Mode {
    Any,
    All,
    #[default]
    Latest,
}

/// The meaning of one key of an output.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Setting {
    Rule(Rule),
    Paused(Rule),
    Limit(Vec<Condition>),
    UnreadableLimit,
    Combine(Mode),
}

pub(super) fn pick<T: Copy>(rng: &mut Rng, choices: &[T]) -> T {
    choices[rng.usize(..choices.len())]
}

pub(super) fn draw_safety(rng: &mut Rng) -> OutputRules {
    let mut rules = OutputRules::default();
    match rng.u8(..10) {
        0 => rules.longest_on = Some(s(6)),
        1 | 2 => {
            rules.longest_on = Some(s(6));
            rules.rest = Some(s(4));
        }
        3 => {
            rules.interlock = Some(Interlock { group: "heat".into(), pause: ms(300) });
            rules.follows_rules = rng.bool();
            rules.is_restored = !rules.follows_rules;
        }
        _ => {}
    }

    if rng.u8(..3) == 0 {
        let level = Level::from(rules == OutputRules::default() && rng.bool());
        rules.failsafe =
            Some(Failsafe { level, after: pick(rng, &[None, Some(s(4)), Some(s(4))]) });
    }
    rules
}

impl Condition {
    /// Draws a condition for the boiler of the board `at`.
    fn draw(at: usize, rng: &mut Rng) -> Condition {
        let board = pick(rng, &[at, at, 1 - at]);
        match rng.u8(..8) {
            0 | 1 => Condition::Below(Source { board, name: SENSOR }),
            2 => Condition::Above(Source { board, name: SENSOR }),
            3 => {
                let start_s = rng.i64(0..40);
                Condition::Window(start_s, start_s + rng.i64(10..70))
            }
            // Only the second boiler reads the first, so there is no cycle.
            4 if board < at => Condition::Level(Source { board, name: BOILER }, rng.bool()),
            4 => Condition::Level(Source { board, name: MODE }, rng.bool()),
            _ => Condition::Level(Source { board, name: pick(rng, &INPUTS) }, rng.bool()),
        }
    }

    fn draw_several(count: usize, at: usize, rng: &mut Rng) -> Vec<Condition> {
        let mut conditions: Vec<_> = (0..count).map(|_| Condition::draw(at, rng)).collect();
        conditions.dedup_by_key(|condition| condition.source());
        conditions
    }

    pub(super) fn source(&self) -> Option<Source> {
        match *self {
            Condition::Level(source, _) | Condition::Below(source) | Condition::Above(source) => {
                Some(source)
            }
            Condition::Window(..) => None,
        }
    }
}

impl Rule {
    pub(super) fn draw(at: usize, rng: &mut Rng) -> Rule {
        let trigger = Condition::draw(at, rng);
        let kind = match trigger {
            Condition::Window(..) => Kind::Schedule,
            Condition::Level(..) if rng.u8(..10) == 0 => {
                Kind::Button(pick(rng, &["toggle", "set on", "set off"]))
            }
            Condition::Level(..) => pick(rng, &[Kind::Follow, Kind::Follow, Kind::Hold]),
            _ => Kind::Threshold { has_minimum: rng.u8(..5) == 0 },
        };
        let if_unknown = match kind {
            Kind::Follow | Kind::Threshold { .. } => pick(rng, &[None, Some(false), Some(true)]),
            _ => None,
        };

        let gates = Condition::draw_several(pick(rng, &[0, 0, 0, 0, 1, 1, 2]), at, rng);
        Rule { kind, trigger, gates, if_unknown }
    }
}

impl Setting {
    pub(super) fn draw_limit(at: usize, rng: &mut Rng) -> Setting {
        match rng.u8(..16) {
            0 => Setting::UnreadableLimit,
            1..=3 => Setting::Limit(Condition::draw_several(2, at, rng)),
            _ => Setting::Limit(Condition::draw_several(1, at, rng)),
        }
    }

    pub(super) fn draw_combine(rng: &mut Rng) -> Setting {
        Setting::Combine(pick(rng, &[Mode::Any, Mode::Any, Mode::Any, Mode::All, Mode::Latest]))
    }

    pub(super) fn key(&self, at: usize) -> String {
        let part = match self {
            Setting::Rule(rule) | Setting::Paused(rule) => match rule.trigger.source() {
                Some(source) => &format!("wire/{source}"),
                None => "schedule",
            },
            Setting::Limit(_) | Setting::UnreadableLimit => "limit",
            Setting::Combine(_) => "combine",
        };
        format!("devices/b{at}/{BOILER}/{part}")
    }

    pub(super) fn sources(&self) -> Vec<Source> {
        match self {
            Setting::Rule(rule) => {
                rule.gates.iter().chain([&rule.trigger]).filter_map(Condition::source).collect()
            }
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
            Condition::Window(start_s, end_s) => write!(f, "{} to {}", time(start_s), time(end_s)),
        }
    }
}

impl Display for Rule {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match (self.kind, self.trigger) {
            (Kind::Follow, _) => write!(f, "follow")?,
            (Kind::Hold, _) => write!(f, "hold {HOLD:?}")?,
            (Kind::Button(trigger), _) => write!(f, "{trigger}")?,
            (Kind::Schedule, window) => write!(f, "{window}")?,
            (Kind::Threshold { .. }, Condition::Below(_)) => write!(f, "below 1 until 2")?,
            (Kind::Threshold { .. }, _) => write!(f, "above 1 until 0")?,
        }

        if let Condition::Level(_, false) = self.trigger {
            write!(f, " invert")?;
        }
        if let Kind::Threshold { has_minimum: true } = self.kind {
            write!(f, " min-on {MINIMUM_TIME:?} min-off {MINIMUM_TIME:?}")?;
        }
        if let Some(is_on) = self.if_unknown {
            write!(f, " if-unknown {}", Level::from(is_on))?;
        }
        for gate in &self.gates {
            write!(f, " while {gate}")?;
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
            Setting::UnreadableLimit => write!(f, "while it is safe"),
            Setting::Combine(Mode::Any) => write!(f, "any"),
            Setting::Combine(Mode::All) => write!(f, "all"),
            Setting::Combine(Mode::Latest) => write!(f, "latest"),
        }
    }
}
