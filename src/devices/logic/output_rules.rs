//! The safety and startup rules of an output. Only the board's own config can change them.
//!
//! The [crate's documentation](crate#terms) defines the safe level and catching up.

use std::time::Duration;

use super::Level;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OutputRules {
    /// The level after a start, unless the output is restored.
    pub initial: Level,
    /// After a start, the output returns to the level that was last requested.
    pub is_restored: bool,
    /// `restore = "rules"`: after a start, the output catches up with its automations.
    pub follows_rules: bool,
    /// With `None`, the output keeps its level when the board is cut off.
    pub failsafe: Option<Failsafe>,
    /// The output goes off after this time.
    pub longest_on: Option<Duration>,
    /// After `longest_on` has expired and after a restart, the output stays off for this time. Then
    /// it catches up.
    pub rest: Option<Duration>,
    /// Rules do not switch the output off before it has been on for this time.
    pub min_on: Duration,
    /// Rules do not switch the output on before it has been off for this time.
    pub min_off: Duration,
    pub interlock: Option<Interlock>,
    /// While the board is cut off, the output rejects commands from other machines. Their
    /// permissions may have been revoked.
    pub wires_only_when_cut_off: bool,
    /// The output is momentary: "on" is a pulse of this length.
    pub pulse: Option<Duration>,
    /// The output is driven when Solder starts, even if its level has not changed.
    pub runs_at_startup: bool,
}

/// The level that an output takes once its board has been cut off for the time `after`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Failsafe {
    pub level: Level,
    /// `None`: never. The level then applies only when Solder stops or crashes.
    pub after: Option<Duration>,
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
    #[error("`rest` needs `longest-on`: add for example longest-on = \"10m\"")]
    RestWithoutLongestOn,
    #[error("`rest` is zero: write for example rest = \"20m\"")]
    ZeroRest,
    #[error("an output with `pulse` cannot have `rest`")]
    PulseWithRest,
    #[error("an output with `pulse` cannot have restore = \"rules\"")]
    PulseFollowsRules,
    #[error("an output with `pulse` cannot have `min-on` or `min-off`")]
    PulseWithMinimumTime,
    #[error("`min-on` is longer than `longest-on`")]
    MinOnTooLong,
}

impl Default for OutputRules {
    fn default() -> OutputRules {
        OutputRules {
            initial: Level::OFF,
            is_restored: true,
            follows_rules: false,
            failsafe: None,
            longest_on: None,
            rest: None,
            min_on: Duration::ZERO,
            min_off: Duration::ZERO,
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
            if self.rest.is_some() {
                return Err(RulesError::PulseWithRest);
            }
            if self.follows_rules {
                return Err(RulesError::PulseFollowsRules);
            }
            if !self.min_on.is_zero() || !self.min_off.is_zero() {
                return Err(RulesError::PulseWithMinimumTime);
            }
        }

        if self.longest_on.is_some_and(|longest| self.min_on > longest) {
            return Err(RulesError::MinOnTooLong);
        }

        if self.rest.is_some() && self.longest_on.is_none() {
            return Err(RulesError::RestWithoutLongestOn);
        }
        if self.rest == Some(Duration::ZERO) {
            return Err(RulesError::ZeroRest);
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

    pub fn has_safety_settings(&self) -> bool {
        self.needs_supervision() || self.interlock.is_some()
    }

    /// Tells whether the output may switch on by catching up.
    pub fn catches_up(&self) -> bool {
        self.pulse.is_none() && (self.resumes_level() || self.rest.is_some() || self.follows_rules)
    }

    /// Names the reason why [`OutputRules::catches_up`] is false.
    pub fn setting_against_catching_up(&self) -> &'static str {
        if self.pulse.is_some() {
            "pulse"
        } else if self.longest_on.is_some() {
            "longest-on"
        } else if self.interlock.is_some() {
            "interlock"
        } else {
            "restore"
        }
    }

    /// Tells whether a setting keeps the output off after a start, until a command or its rules give
    /// a new reason to switch it on.
    pub fn waits_for_a_reason(&self) -> bool {
        self.longest_on.is_some() || self.interlock.is_some() || self.pulse.is_some()
    }

    /// Tells whether the output resumes its level after a restart.
    pub(super) fn resumes_level(&self) -> bool {
        self.is_restored && !self.waits_for_a_reason()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MINUTE: Option<Duration> = Some(Duration::from_secs(60));

    #[test]
    fn rejects_settings_that_contradict_catching_up() {
        let pump = || OutputRules { longest_on: MINUTE, rest: MINUTE, ..OutputRules::default() };
        let opener = OutputRules { pulse: MINUTE, ..OutputRules::default() };
        assert_eq!(pump().validate(), Ok(()));

        for (rules, expected) in [
            (OutputRules { longest_on: None, ..pump() }, RulesError::RestWithoutLongestOn),
            (OutputRules { rest: Some(Duration::ZERO), ..pump() }, RulesError::ZeroRest),
            (OutputRules { pulse: MINUTE, ..pump() }, RulesError::PulseWithRest),
            (OutputRules { follows_rules: true, ..opener }, RulesError::PulseFollowsRules),
        ] {
            assert_eq!(rules.validate(), Err(expected));
        }
    }
}
