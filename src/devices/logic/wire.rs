//! A wire: an input or output on any board that switches an output. Its text form is the value of a
//! `wire/` key.

use std::fmt;
use std::time::Duration;

use solder_base::input;

use super::action::excerpt;
use super::{AutomationError, Level, parse_level};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Wire {
    pub trigger: Trigger,
    /// What counts as a press for a toggle or set wire.
    pub gesture: Gesture,
    /// An input that is off counts as pressed.
    pub inverts: bool,
    /// After it has acted, the wire ignores the input for this time.
    pub debounce: Duration,
    /// `None`: a follow wire keeps its level, and a hold wire treats the input as released.
    pub if_unknown: Option<IfUnknown>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, derive_more::Display)]
#[display(rename_all = "lowercase")]
pub enum Trigger {
    /// The output is on as long as the input is.
    #[default]
    Follow,
    /// Each press toggles the output.
    Toggle,
    /// The output is on during a press, and for this time after it.
    #[display("hold {}", input::write_duration(*_0))]
    Hold(Duration),
    /// Each press sets this level.
    #[display("set {_0}")]
    Set(Level),
}

impl Trigger {
    /// Tells whether each press acts as a command. The other triggers want a level at all times.
    pub fn is_command(self) -> bool {
        matches!(self, Trigger::Toggle | Trigger::Set(_))
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Gesture {
    #[default]
    Press,
    /// Both edges, as for a rocker switch.
    Change,
    /// A press that is neither long nor part of a double press.
    Short,
    Long,
    Double,
}

const GESTURES: [(&str, Gesture); 5] = [
    ("press", Gesture::Press),
    ("change", Gesture::Change),
    ("short-press", Gesture::Short),
    ("long-press", Gesture::Long),
    ("double-press", Gesture::Double),
];

impl Gesture {
    pub fn parse(raw: &str) -> Result<Gesture, AutomationError> {
        let text = input::unquote(raw).to_ascii_lowercase().replace([' ', '_'], "-");
        match GESTURES.iter().find(|(name, _)| *name == text) {
            Some((_, gesture)) => Ok(*gesture),
            None => Err(AutomationError::UnknownGesture { excerpt: excerpt(raw) }),
        }
    }

    pub(super) fn names() -> [&'static str; GESTURES.len()] {
        GESTURES.map(|(name, _)| name)
    }

    /// Its index in `Report::gestures`, if the input's board has to time it.
    pub(super) fn counter_index(self) -> Option<usize> {
        match self {
            Gesture::Press | Gesture::Change => None,
            Gesture::Short => Some(0),
            Gesture::Long => Some(1),
            Gesture::Double => Some(2),
        }
    }
}

/// What a wire does while its input has failed or is offline.
#[derive(Clone, Copy, Debug, PartialEq, Eq, derive_more::Display)]
#[display(rename_all = "lowercase")]
pub enum IfUnknown {
    Off,
    On,
    Hold,
}

impl IfUnknown {
    pub fn parse(text: &str) -> Result<IfUnknown, AutomationError> {
        match input::unquote(text).to_ascii_lowercase().as_str() {
            "off" => Ok(IfUnknown::Off),
            "on" => Ok(IfUnknown::On),
            "hold" => Ok(IfUnknown::Hold),
            other => Err(AutomationError::InvalidIfUnknown { excerpt: excerpt(other) }),
        }
    }
}

impl Wire {
    /// Parses `follow`, `toggle`, `set off` or `hold 30s`, optionally followed by `on long-press`,
    /// `invert`, `debounce 20ms` and `if-unknown off`.
    pub fn parse(raw: &str) -> Result<Wire, AutomationError> {
        let text = input::unquote(raw).to_ascii_lowercase();
        let mut wire = Wire::default();
        let mut words = text.split([' ', ',']).filter(|word| !word.is_empty());

        while let Some(word) = words.next() {
            match word {
                "follow" => wire.trigger = Trigger::Follow,
                "toggle" => wire.trigger = Trigger::Toggle,
                "hold" => wire.trigger = Trigger::Hold(parse_duration_option(word, words.next())?),
                "set" => wire.trigger = parse_set(words.next().unwrap_or_default())?,
                "on" => wire.gesture = Gesture::parse(words.next().unwrap_or_default())?,
                "invert" => wire.inverts = true,
                "debounce" => wire.debounce = parse_duration_option(word, words.next())?,
                "if-unknown" => {
                    wire.if_unknown = Some(IfUnknown::parse(words.next().unwrap_or_default())?)
                }
                other => {
                    return Err(AutomationError::UnknownWireOption { excerpt: excerpt(other) });
                }
            }
        }

        if wire.trigger.is_command() && wire.if_unknown.is_some() {
            return Err(AutomationError::ToggleWithIfUnknown);
        }
        if wire.gesture != Gesture::Press && (!wire.trigger.is_command() || wire.inverts) {
            return Err(AutomationError::GestureWithoutToggle);
        }
        Ok(wire)
    }
}

fn parse_set(level: &str) -> Result<Trigger, AutomationError> {
    parse_level(level)
        .map(Trigger::Set)
        .map_err(|_| AutomationError::InvalidSetLevel { excerpt: excerpt(level) })
}

fn parse_duration_option(option: &str, value: Option<&str>) -> Result<Duration, AutomationError> {
    let Some(value) = value else {
        return Err(AutomationError::MissingDuration { option: option.to_owned() });
    };
    Ok(input::parse_duration(&excerpt(value), input::SECOND)?)
}

impl fmt::Display for Wire {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.trigger)?;

        if self.gesture != Gesture::default()
            && let Some((name, _)) = GESTURES.iter().find(|(_, gesture)| *gesture == self.gesture)
        {
            write!(f, " on {name}")?;
        }
        if self.inverts {
            f.write_str(" invert")?;
        }
        if !self.debounce.is_zero() {
            write!(f, " debounce {}", input::write_duration(self.debounce))?;
        }
        if let Some(if_unknown) = self.if_unknown {
            write!(f, " if-unknown {if_unknown}")?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_wires_and_explains_invalid_ones() {
        for text in
            ["follow", "toggle invert", "hold 1m30s invert debounce 20ms", "follow if-unknown off"]
        {
            assert_eq!(Wire::parse(text).map(|wire| wire.to_string()).as_deref(), Ok(text));
        }

        assert_eq!(Wire::parse("Toggle, debounce 1"), Wire::parse("toggle debounce 1s"));
        assert_eq!(Wire::parse(""), Ok(Wire::default()));

        for text in
            ["blink", "hold", "hold x", "toggle debounce", "if-unknown", "toggle if-unknown off"]
        {
            assert!(
                Wire::parse(text).is_err_and(|error| error.to_string().contains("write")),
                "{text}"
            );
        }
    }
}
