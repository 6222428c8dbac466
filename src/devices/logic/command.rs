//! Commands for devices, and their text forms.
//!
//! A client's text is parsed into a [`Command`] where it enters the server. A command for this
//! board reaches the controller as a value. A command for another board is encoded as a
//! [`StoredCommand`] in the key `set`, and that board parses the key when it changes.

use std::fmt;
use std::time::Duration;

use solder_base::input::{self, DurationError};

use super::action::excerpt;
use super::{Action, ActionError, DeviceState, KeyPart, Level, ListedDevice, Number};

/// How long `press` holds a button by default.
const PRESS_DEFAULT: Duration = Duration::from_millis(200);

/// Longer presses are shortened, because the client's request waits for the release.
const PRESS_MAX: Duration = Duration::from_secs(60);

/// A client's command for a device of any board.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Command {
    Action(Action),
    Toggle,
    /// Makes a free line an input.
    Input(Bias),
    /// Presses a simulated input for this time.
    Press(Duration),
    /// Sets a virtual number.
    Number(Number),
}

/// A text that is not a valid command.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ParseCommandError {
    #[error("{0}, or auto, toggle or pulse")]
    UnknownWord(ActionError),
    #[error(transparent)]
    Action(#[from] ActionError),
    #[error(
        "{excerpt:?} is not a valid command. Use on, off, 40%, on for 10min, off keep, auto, \
         toggle or pulse"
    )]
    UnknownCommand { excerpt: String },
    #[error(transparent)]
    PressDuration(#[from] DurationError),
    #[error("{excerpt:?} is not a valid value. This device takes only a number from {range}")]
    NotANumber { excerpt: String, range: String },
    #[error("a set point cannot be changed by {excerpt}. Give its new value, without a plus sign")]
    RelativeSetPoint { excerpt: String },
}

impl Command {
    /// Parses a command for a device, whose state may be unavailable. The device decides whether
    /// `0` and `60%` are levels or numbers.
    pub fn parse_for(
        raw: &str,
        device: Option<&DeviceState>,
    ) -> Result<Command, ParseCommandError> {
        if device.is_some_and(|device| device.number.is_some()) {
            return StoredCommand::parse_for(raw, device).map(Command::from);
        }
        Command::parse(raw)
    }

    /// Parses an [`Action`], `toggle`, `input pull-up` or `press 2s`.
    pub fn parse(raw: &str) -> Result<Command, ParseCommandError> {
        if let Some(bias) = Bias::from_command(raw) {
            return Ok(Command::Input(bias));
        }

        let text = input::unquote(raw).to_ascii_lowercase();
        match text.split_once(' ').unwrap_or((&text, "")) {
            ("toggle", "") => Ok(Command::Toggle),
            ("press", "") => Ok(Command::Press(PRESS_DEFAULT)),
            ("press", duration) => {
                let duration = input::parse_duration(duration, input::SECOND)?;
                Ok(Command::Press(duration.min(PRESS_MAX)))
            }
            (_, "") => {
                Action::parse(raw).map(Command::Action).map_err(ParseCommandError::UnknownWord)
            }
            _ => Ok(Command::Action(Action::parse(raw)?)),
        }
    }

    /// Tells whether the command switches an output off, or puts it at its safe level. Such a
    /// command never waits for other commands, and is not dropped because of its age.
    pub fn makes_safe(self, safe_level: Level) -> bool {
        let Command::Action(action) = self else { return false };
        action.is_safe(Level::OFF) || action.is_safe(safe_level)
    }

    /// Returns the key that a client must be allowed to write in order to send this command.
    pub fn key_part(self) -> KeyPart {
        match self {
            Command::Press(_) => KeyPart::Press,
            Command::Action(_) | Command::Toggle | Command::Input(_) | Command::Number(_) => {
                KeyPart::Set
            }
        }
    }
}

impl fmt::Display for Command {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Command::Action(action) => action.fmt(f),
            Command::Toggle => f.write_str("toggle"),
            Command::Number(value) => StoredCommand::Number(*value).fmt(f),
            Command::Input(bias) => f.write_str(bias.as_command()),
            Command::Press(duration) => write!(f, "press {}ms", duration.as_millis()),
        }
    }
}

/// The value of the key `set`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, derive_more::Display)]
pub enum StoredCommand {
    Action(Action),
    /// The output's board resolves it to a level.
    #[display("toggle")]
    Toggle,
    /// Makes a free line an input.
    #[display("{}", _0.as_command())]
    Input(Bias),
    /// Sets a virtual number. It is written with a fraction, because `0` and `1` are also levels.
    #[display("{:?}", _0.0)]
    Number(Number),
}

impl StoredCommand {
    /// Like [`Command::parse_for`].
    pub fn parse_for(
        raw: &str,
        device: Option<&DeviceState>,
    ) -> Result<StoredCommand, ParseCommandError> {
        let excerpt = excerpt(input::unquote(raw));
        if let Some(DeviceState { number: Some(range), unit, .. }) = device {
            if range.is_set_point() && excerpt.starts_with('+') {
                return Err(ParseCommandError::RelativeSetPoint { excerpt });
            }
            return match Number::parse_with_unit(raw, unit) {
                Some(value) => Ok(StoredCommand::Number(value)),
                None => Err(ParseCommandError::NotANumber { excerpt, range: range.describe(unit) }),
            };
        }

        match StoredCommand::parse(raw)? {
            StoredCommand::Number(_) => Err(ActionError::InvalidLevel { excerpt }.into()),
            command => Ok(command),
        }
    }

    /// Checks that the board of this device can read `raw` in the key `set`.
    pub fn check(raw: &str, device: &ListedDevice) -> Result<(), ParseCommandError> {
        let excerpt = excerpt(input::unquote(raw));
        if let Some(range) = device.number {
            let value = Number::parse_with_unit(raw, &device.unit);
            if value.is_some_and(|value| range.check(value).is_ok()) {
                return Ok(());
            }
            let range = range.describe(&device.unit);
            return Err(ParseCommandError::NotANumber { excerpt, range });
        }

        match StoredCommand::parse(raw) {
            Ok(StoredCommand::Number(_)) | Err(ActionError::InvalidLevel { .. }) => {
                Err(ParseCommandError::UnknownCommand { excerpt })
            }
            Ok(_) => Ok(()),
            Err(error) => Err(error.into()),
        }
    }

    /// Parses the key without knowing its device, so `0`, `1` and `60%` are levels.
    pub fn parse(raw: &str) -> Result<StoredCommand, ActionError> {
        if input::unquote(raw).eq_ignore_ascii_case("toggle") {
            return Ok(StoredCommand::Toggle);
        }

        match Bias::from_command(raw) {
            Some(bias) => Ok(StoredCommand::Input(bias)),
            None => Action::parse(raw)
                .map(StoredCommand::Action)
                .or_else(|error| Number::parse(raw).map(StoredCommand::Number).map_err(|_| error)),
        }
    }
}

impl From<StoredCommand> for Command {
    fn from(stored: StoredCommand) -> Command {
        match stored {
            StoredCommand::Action(action) => Command::Action(action),
            StoredCommand::Toggle => Command::Toggle,
            StoredCommand::Number(value) => Command::Number(value),
            StoredCommand::Input(bias) => Command::Input(bias),
        }
    }
}

/// What a command makes of a free line.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LineMode {
    Input(Bias),
    Output,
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
    /// Returns the command that makes a free line an input with this bias.
    fn as_command(self) -> &'static str {
        match self {
            Bias::AsIs => "input",
            Bias::None => "input none",
            Bias::PullUp => "input pull-up",
            Bias::PullDown => "input pull-down",
        }
    }

    fn from_command(raw: &str) -> Option<Bias> {
        let text = input::unquote(raw);
        [Bias::AsIs, Bias::None, Bias::PullUp, Bias::PullDown]
            .into_iter()
            .find(|bias| bias.as_command().eq_ignore_ascii_case(text))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_commands_and_their_text_form() {
        for (text, expected) in [
            ("ON\n", Command::Action(Action::Level(Level::ON))),
            ("Pulse", Command::Action(Action::Pulse)),
            (" Toggle ", Command::Toggle),
            ("input Pull-Up", Command::Input(Bias::PullUp)),
            ("press", Command::Press(PRESS_DEFAULT)),
            ("press 1.5s", Command::Press(Duration::from_millis(1500))),
            ("press 1h", Command::Press(PRESS_MAX)),
        ] {
            assert_eq!(Command::parse(text), Ok(expected), "{text}");
            assert_eq!(Command::parse(&expected.to_string()), Ok(expected), "{text}");
        }
    }

    #[test]
    fn rejects_invalid_commands() {
        for text in ["", "blink", "input sideways", "press hard"] {
            assert!(Command::parse(text).is_err(), "{text}");
        }

        let message = Command::parse("blink").unwrap_err().to_string();
        assert!(message.ends_with("such as 40%, or auto, toggle or pulse"), "{message}");
    }

    #[test]
    fn only_a_reading_may_have_a_plus_sign() {
        for max_age_ms in [None, Some(1000)] {
            let number = Some(crate::NumberRange { max_age_ms, ..Default::default() });
            let device = DeviceState { number, ..DeviceState::default() };
            assert_eq!(Command::parse_for("+6", Some(&device)).is_ok(), max_age_ms.is_some());
        }
    }

    #[test]
    fn stored_commands_keep_their_released_encoding() {
        let timed = Action::Timed(Level::ON, Duration::from_secs(600));
        for (command, text) in [
            (StoredCommand::Action(timed), "on for 10m"),
            (StoredCommand::Input(Bias::AsIs), "input"),
            (StoredCommand::Input(Bias::None), "input none"),
            (StoredCommand::Input(Bias::PullUp), "input pull-up"),
            (StoredCommand::Input(Bias::PullDown), "input pull-down"),
        ] {
            assert_eq!(command.to_string(), text);
            assert_eq!(StoredCommand::parse(text), Ok(command));
        }
    }
}
