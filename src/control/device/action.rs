//! What a command asks an output to do, and its text form in the key `set`.

use std::time::Duration;

use solder_base::input;

use super::Level;

/// The maximum number of characters of a client's value that an error message quotes.
const EXCERPT_CHARS_MAX: usize = 40;

#[derive(Clone, Copy, Debug, PartialEq, Eq, derive_more::Display)]
pub enum Action {
    Level(Level),
    /// Keep the level for this time. Then the output goes off, unless a threshold or a schedule
    /// wants it on.
    #[display("{_0} for {}", input::write_duration(*_1))]
    Timed(Level, Duration),
    /// Trigger a momentary output.
    #[display("pulse")]
    Pulse,
}

impl Action {
    /// Parses `on`, `40%`, `on for 10min` or `pulse`.
    pub fn parse(raw: &str) -> Result<Action, String> {
        let text = input::unquote(raw).to_ascii_lowercase();
        let Some((level, duration)) = text.split_once(" for") else {
            return if text == "pulse" {
                Ok(Action::Pulse)
            } else {
                parse_level(raw).map(Action::Level)
            };
        };
        let duration = input::parse_duration(duration, input::SECOND)
            .map_err(|error| truncated(&error, 160))?;
        match level {
            "pulse" | "toggle" => {
                Err("only a level can have a duration: write for example on for 10min".into())
            }
            _ if duration.is_zero() => {
                Err("the duration is zero: write for example on for 10min".to_owned())
            }
            level => Ok(Action::Timed(parse_level(level)?, duration)),
        }
    }

    /// Tells whether this leaves an output at its safe level. A timed "on" never does, because it
    /// ends in "off".
    pub fn is_safe(self, safe_level: Level) -> bool {
        self.level() == safe_level && (matches!(self, Action::Level(_)) || !safe_level.is_on())
    }

    pub fn level(self) -> Level {
        match self {
            Action::Level(level) | Action::Timed(level, _) => level,
            Action::Pulse => Level::ON,
        }
    }
}

/// Parses `on`, `off`, `1`, `high` or `40%`.
pub fn parse_level(raw: &str) -> Result<Level, String> {
    let text = input::unquote(raw);
    let is_on = match text.to_ascii_lowercase().as_str() {
        "high" | "active" => Some(true),
        "low" | "inactive" => Some(false),
        _ => input::parse_bool(text),
    };
    let percent = || Level::from_percent(text.strip_suffix('%')?.trim().parse().ok()?);
    let level = is_on.map(Level::from).or_else(percent);
    let valid = "on, off or a percentage such as 40%";
    level.ok_or_else(|| format!("{:?} is not a valid level. Use {valid}", excerpt(text)))
}

/// The pull resistor of a line.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Bias {
    #[default]
    AsIs,
    None,
    PullUp,
    PullDown,
}

impl Bias {
    /// Parses the command that makes a free line an input, such as `input` or `input pull-up`.
    pub fn from_command(command: &str) -> Option<Bias> {
        match input::unquote(command).to_ascii_lowercase().as_str() {
            "input" => Some(Bias::AsIs),
            "input none" => Some(Bias::None),
            "input pull-up" => Some(Bias::PullUp),
            "input pull-down" => Some(Bias::PullDown),
            _ => None,
        }
    }
}

/// Shortens a client's value for an error message, because such messages are stored with the
/// device's state.
pub(super) fn excerpt(text: &str) -> String {
    truncated(text, EXCERPT_CHARS_MAX)
}

fn truncated(text: &str, chars_max: usize) -> String {
    let mut chars = text.chars();
    let start: String = chars.by_ref().take(chars_max).collect();
    if chars.next().is_none() { start } else { start + ".." }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn levels() {
        for (text, millionths) in [
            ("on", 1_000_000),
            ("OFF\n", 0),
            ("1", 1_000_000),
            ("high", 1_000_000),
            ("“40 %”", 400_000),
            ("0.5%", 5000),
            ("100%", 1_000_000),
        ] {
            assert_eq!(parse_level(text).map(Level::as_millionths), Ok(millionths), "{text}");
        }
        assert!(parse_level(&"x".repeat(1000)).is_err_and(|error| error.len() < 120));
        for text in ["", "maybe", "101%", "-1%", "NaN%", "40"] {
            assert!(parse_level(text).is_err_and(|error| error.contains("Use on, off")), "{text}");
        }
    }

    #[test]
    fn actions() {
        for text in ["on", "40%", "on for 10m", "off for 2h", "40% for 1s500ms", "pulse"] {
            assert_eq!(Action::parse(text).map(|action| action.to_string()).as_deref(), Ok(text));
        }
        assert_eq!(Action::parse(" ON For 10 min\n"), Action::parse("on for 600"));
        for text in ["on for 0", "on for ever", "on for", "toggle for 5s"] {
            assert!(Action::parse(text).is_err_and(|error| error.contains("write")), "{text}");
        }
    }
}
