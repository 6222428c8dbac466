//! The safety and startup rules of an output. Only the board's own config can change them.
//!
//! An output's *safe level* is the level of its failsafe, or else "off". To *catch up* is to act on
//! a change of unknown age, such as one that happened while the board was offline.

use std::time::Duration;

use super::Level;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OutputRules {
    /// The level after a start, unless the output is restored.
    pub initial: Level,
    /// After a start, the output returns to the level that was last requested.
    pub is_restored: bool,
    /// With `None`, the output keeps its level when the board loses the quorum.
    pub failsafe: Option<Failsafe>,
    /// The output goes off after this time.
    pub longest_on: Option<Duration>,
    pub interlock: Option<Interlock>,
    /// While the board is cut off, the output rejects commands from other machines. Their
    /// permissions may have been revoked.
    pub wires_only_when_cut_off: bool,
    /// The output is momentary: "on" is a pulse of this length.
    pub pulse: Option<Duration>,
    /// The output is driven when Solder starts, even if its level has not changed.
    pub runs_at_startup: bool,
}

/// The level that an output takes once its board has had no quorum for the time `after`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Failsafe {
    pub level: Level,
    pub after: Duration,
}

/// Only one output of the group may be on at a time. An example is the two directions of a motor.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Interlock {
    pub group: String,
    /// The pause between one output going off and another coming on.
    pub pause: Duration,
}

/// Rules that contradict each other.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RulesError {
    /// `longest-on` would switch the output off and the failsafe would switch it on again, forever.
    #[error("an output with `longest-on` cannot have 'on' as its `failsafe` level")]
    LongestOnFailsOn,
    #[error("an output with an interlock cannot have 'on' as its `failsafe` level")]
    InterlockFailsOn,
    #[error("an output with an interlock cannot have 'on' as its `initial` level")]
    InterlockStartsOn,
    #[error("`pulse` is zero: write for example pulse = \"500ms\"")]
    ZeroPulse,
    #[error("an output with `pulse` cannot have 'on' as its `initial` or `failsafe` level")]
    PulseRestsOn,
    #[error("`pulse` is longer than `longest-on`")]
    PulseTooLong,
}

impl Default for OutputRules {
    fn default() -> OutputRules {
        OutputRules {
            initial: Level::OFF,
            is_restored: true,
            failsafe: None,
            longest_on: None,
            interlock: None,
            wires_only_when_cut_off: false,
            pulse: None,
            runs_at_startup: true,
        }
    }
}

impl OutputRules {
    /// Checks that the rules do not contradict each other.
    pub fn validate(&self) -> Result<(), RulesError> {
        let fails_on = self.safe_level().is_on();
        let starts_on = self.initial.is_on();

        if self.longest_on.is_some() && fails_on {
            return Err(RulesError::LongestOnFailsOn);
        }
        if self.interlock.is_some() && fails_on {
            return Err(RulesError::InterlockFailsOn);
        }
        if self.interlock.is_some() && starts_on {
            return Err(RulesError::InterlockStartsOn);
        }

        if let Some(pulse) = self.pulse {
            if pulse.is_zero() {
                return Err(RulesError::ZeroPulse);
            }
            if fails_on || starts_on {
                return Err(RulesError::PulseRestsOn);
            }
            if self.longest_on.is_some_and(|longest| pulse > longest) {
                return Err(RulesError::PulseTooLong);
            }
        }
        Ok(())
    }

    pub fn safe_level(&self) -> Level {
        self.failsafe.map_or(Level::OFF, |failsafe| failsafe.level)
    }

    /// Tells whether the output's safety always depends on a running process. It then goes to its
    /// safe level when Solder stops.
    pub fn needs_supervision(&self) -> bool {
        self.failsafe.is_some() || self.longest_on.is_some() || self.pulse.is_some()
    }

    /// Tells whether the output resumes its level after a restart. Other outputs never switch on by
    /// catching up.
    pub(super) fn resumes_level(&self) -> bool {
        self.is_restored
            && self.longest_on.is_none()
            && self.interlock.is_none()
            && self.pulse.is_none()
    }
}
