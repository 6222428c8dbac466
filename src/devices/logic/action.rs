//! What a command asks an output to do, and its text form in the key `set`.

use std::time::Duration;

use solder_base::input;
use solder_base::input::DurationError;

use super::Level;

/// The maximum number of characters of a client's value that an error message quotes.
const EXCERPT_CHARS_MAX: usize = 40;

/// The maximum number of characters of a duration's error, which quotes the whole input.
const DURATION_ERROR_CHARS_MAX: usize = 160;

/// A text that is not a valid level or action.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ActionError {
    #[error("{excerpt:?} is not a valid level. Use on, off or a percentage such as 40%")]
    InvalidLevel { excerpt: String },
    /// The start of the parser's message. The parser's error holds the whole input, which is too
    /// large to keep with each outcome.
    #[error("{message}")]
    InvalidDuration { message: String },
    #[error("only a level can have a duration: write for example on for 10min")]
    DurationWithoutLevel,
    #[error("the duration is zero: write for example on for 10min")]
    ZeroDuration,
    #[error("only a level without a duration can be kept: write for example off keep")]
    KeepWithoutLevel,
}

impl From<DurationError> for ActionError {
    fn from(error: DurationError) -> ActionError {
        let message = truncated(&error.to_string(), DURATION_ERROR_CHARS_MAX);
        ActionError::InvalidDuration { message }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, derive_more::Display)]
pub enum Action {
    Level(Level),
    /// Hold the level for this time. Then the rules decide. Without rules, "on" ends in "off", and
    /// "off" returns to the level that it has interrupted.
    #[display("{_0} for {}", input::write_duration(*_1))]
    Timed(Level, Duration),
    /// Trigger a momentary output.
    #[display("pulse")]
    Pulse,
    /// Hold the level until the next command, whatever the rules want.
    #[display("{_0} keep")]
    Keep(Level),
    /// End any override, so that the rules decide.
    #[display("auto")]
    Auto,
}

impl Action {
    /// Parses `on`, `40%`, `on for 10min`, `off keep`, `auto` or `pulse`.
    pub fn parse(raw: &str) -> Result<Action, ActionError> {
        let text = input::unquote(raw).to_ascii_lowercase();
        if text == "pulse" {
            return Ok(Action::Pulse);
        }
        if text == "auto" {
            return Ok(Action::Auto);
        }
        if let Some((level, "keep" | "--keep")) = text.rsplit_once(' ') {
            return parse_level(level).map(Action::Keep).map_err(|_| ActionError::KeepWithoutLevel);
        }

        let Some((level, duration)) = text.split_once(" for") else {
            return parse_level(raw).map(Action::Level);
        };

        let duration = input::parse_duration(duration, input::SECOND)?;
        match level {
            "pulse" | "toggle" | "auto" => Err(ActionError::DurationWithoutLevel),
            _ if duration.is_zero() => Err(ActionError::ZeroDuration),
            level => Ok(Action::Timed(parse_level(level)?, duration)),
        }
    }

    /// Tells whether this is certain to leave an output at its safe level.
    pub fn is_safe(self, safe_level: Level) -> bool {
        match self {
            Action::Level(level) => level == safe_level,
            Action::Timed(level, _) | Action::Keep(level) => level == safe_level && !level.is_on(),
            Action::Pulse | Action::Auto => false,
        }
    }

    /// Returns the requested level. `Auto` requests no level, and returns "off".
    pub fn level(self) -> Level {
        match self {
            Action::Level(level) | Action::Timed(level, _) | Action::Keep(level) => level,
            Action::Pulse => Level::ON,
            Action::Auto => Level::OFF,
        }
    }
}

/// Parses `on`, `off`, `1`, `high` or `40%`.
pub fn parse_level(raw: &str) -> Result<Level, ActionError> {
    let text = input::unquote(raw);
    let level = match text.to_ascii_lowercase().as_str() {
        "high" | "active" => Some(Level::ON),
        "low" | "inactive" => Some(Level::OFF),
        _ => input::parse_bool(text).map(Level::from).or_else(|| parse_percent(text)),
    };
    level.ok_or_else(|| ActionError::InvalidLevel { excerpt: excerpt(text) })
}

fn parse_percent(text: &str) -> Option<Level> {
    let percent = text.strip_suffix('%')?.trim().parse().ok()?;
    Level::from_percent(percent)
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
    fn parses_levels_and_explains_invalid_ones() {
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

        assert!(parse_level(&"x".repeat(1000)).is_err_and(|error| error.to_string().len() < 120));

        for text in ["", "maybe", "101%", "-1%", "NaN%", "40"] {
            assert!(
                parse_level(text).is_err_and(|error| error.to_string().contains("Use on, off")),
                "{text}"
            );
        }
    }

    #[test]
    fn off_keep_is_safe_and_auto_is_not() {
        assert!(Action::Keep(Level::OFF).is_safe(Level::OFF));
        assert!(!Action::Keep(Level::OFF).is_safe(Level::ON));
        assert!(!Action::Auto.is_safe(Level::OFF));
    }

    #[test]
    fn errors_do_not_keep_long_inputs() {
        let error = Action::parse(&format!("on for {}", "x".repeat(10_000))).unwrap_err();
        assert!(format!("{error:?}").len() < 2 * DURATION_ERROR_CHARS_MAX, "{error:?}");
    }

    #[test]
    fn parses_actions_and_explains_invalid_ones() {
        for text in [
            "on",
            "40%",
            "on for 10m",
            "off for 2h",
            "40% for 1s500ms",
            "pulse",
            "40% keep",
            "auto",
        ] {
            assert_eq!(Action::parse(text).map(|action| action.to_string()).as_deref(), Ok(text));
        }

        assert_eq!(Action::parse(" ON For 10 min\n"), Action::parse("on for 600"));
        assert_eq!(Action::parse("OFF  --keep"), Ok(Action::Keep(Level::OFF)));

        for text in [
            "on for 0",
            "on for ever",
            "on for",
            "toggle for 5s",
            "auto for 1h",
            "auto keep",
            "off for 1h keep",
        ] {
            assert!(
                Action::parse(text).is_err_and(|error| error.to_string().contains("write")),
                "{text}"
            );
        }
    }
}
