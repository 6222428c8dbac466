//! The rules of an output, which only the board's own settings can change.

use std::time::Duration;

use super::Level;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rules {
    /// The level after a start, unless the output is restored.
    pub initial: Level,
    /// After a start the output has the level that was wanted last.
    pub is_restored: bool,
    /// `None`: the output keeps its level without the majority.
    pub failsafe: Option<Failsafe>,
    /// The output goes off after this time.
    pub on_max: Option<Duration>,
    pub interlock: Option<Interlock>,
    /// While the board is cut off, it refuses commands from other machines: their right to it may have ended.
    pub is_shut_alone: bool,
    /// The output is momentary: "on" is a pulse of this length.
    pub pulse: Option<Duration>,
    /// The output is driven when Solder starts, even if its level has not changed.
    pub runs_at_startup: bool,
}

/// The level for when the board is cut off from the majority.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Failsafe {
    pub level: Level,
    pub after: Duration,
}

/// Only one output of the group may be on, for example of the two directions of a motor.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Interlock {
    pub group: String,
    /// The pause between one output going off and another coming on.
    pub pause: Duration,
}

impl Default for Rules {
    fn default() -> Rules {
        Rules {
            initial: Level::OFF,
            is_restored: true,
            failsafe: None,
            on_max: None,
            interlock: None,
            is_shut_alone: false,
            pulse: None,
            runs_at_startup: true,
        }
    }
}

impl Rules {
    /// The error is a sentence about rules that contradict each other.
    pub fn check(&self) -> Result<(), &'static str> {
        let (fails_on, starts_on) = (self.safe_level().is_on(), self.initial.is_on());
        Err(match (self.on_max, &self.interlock, self.pulse) {
            // It would go off after the longest time and on again by the failsafe, forever.
            (Some(_), ..) if fails_on => {
                "an output with a longest time on cannot have an 'on' as its failsafe"
            }
            (_, Some(_), _) if fails_on => "an output with an interlock cannot have an 'on' as its failsafe",
            (_, Some(_), _) if starts_on => "an output with an interlock cannot be on at the start",
            (.., Some(Duration::ZERO)) => "`pulse` is zero: write for example pulse = \"500ms\"",
            (.., Some(_)) if fails_on || starts_on => {
                "an output with `pulse` cannot have 'on' as its `initial` or `failsafe` level"
            }
            (Some(longest), _, Some(pulse)) if pulse > longest => "`pulse` is longer than `longest-on`",
            _ => return Ok(()),
        })
    }

    pub fn safe_level(&self) -> Level {
        self.failsafe.map_or(Level::OFF, |failsafe| failsafe.level)
    }

    /// Tells whether the output's safety always depends on a running process. It then goes to its safe level when Solder stops.
    pub fn is_guarded(&self) -> bool {
        self.failsafe.is_some() || self.on_max.is_some() || self.pulse.is_some()
    }

    /// Tells whether the output resumes its level after a restart. Other outputs never switch on by catching up.
    pub(super) fn restores(&self) -> bool {
        self.is_restored && self.on_max.is_none() && self.interlock.is_none() && self.pulse.is_none()
    }
}
