//! Reads the files in `days/`. Each line has a time, an [`Event`], and the outputs that must
//! change:
//!
//! ```text
//! 14:00  | gpio set office/heater on --for 20m | heater on
//! 14:20  |                                     | heater off
//! 15:00  | temp reads 23                       |
//! ~16:06 |                                     | lamp on, fan off
//! ```
//!
//! All outputs start off, and must keep their level until a line names them. A change may take
//! [`PROMPT`]. It may take [`SLOW`] after a reading or a failure, and if the time starts with `~`.
//! A command that starts with `!` must fail.

use std::fs;
use std::time::Duration;

use jiff::civil::Time;
use solder_device_logic::{Level, parse_level};
use test_support::repo_path;

use crate::time::secs;

/// Covers a long press, and the `within 2s` of the master valve.
const PROMPT: Duration = secs(3);
/// Covers the next read of a sensor with its retries, and a rounded time of sunrise or sunset.
const SLOW: Duration = secs(180);

pub(super) struct Step {
    /// The time since midnight.
    pub(super) time: Duration,
    pub(super) event: Event,
    /// The names of outputs, and whether each must be on from now on.
    pub(super) levels: Vec<(String, bool)>,
    pub(super) allowed_delay: Duration,
}

pub(super) enum Event {
    Nothing,
    /// The board starts for the first time, and the owner runs the recipe's commands.
    Install,
    Command(String),
    RejectedCommand(String),
    /// An input takes this level. If the input has failed, it works again.
    Input(String, Level),
    /// A sensor measures this value. If the sensor has failed, it works again.
    Reading(String, f64),
    DeviceFails(String),
    ClockFails,
    ClockRecovers,
    Stop,
    Crash,
    PowerCut,
    Start,
}

pub(super) fn read_day(name: &str) -> Vec<Step> {
    let path = format!("tests/devices/logic/recipes/days/{name}.txt");
    let text = fs::read_to_string(repo_path(&path))
        .unwrap_or_else(|error| panic!("every recipe needs a day: {path}: {error}"));

    let lines = text.lines().filter(|line| !line.is_empty() && !line.starts_with('#'));
    lines.map(|line| Step::parse(line).unwrap_or_else(|| panic!("{path}: {line}"))).collect()
}

impl Step {
    fn parse(line: &str) -> Option<Step> {
        let columns: Vec<&str> = line.split('|').map(str::trim).collect();
        let [time, event, changes] = columns[..] else { return None };
        let time_of_day: Time = time.trim_start_matches('~').parse().ok()?;
        let event = Event::parse(event)?;

        let mut levels = Vec::new();
        for change in changes.split_terminator(", ") {
            let (name, level) = change.split_once(' ')?;
            levels.push((name.to_owned(), parse_level(level).ok()?.is_on()));
        }

        let is_slow =
            time.starts_with('~') || matches!(event, Event::Reading(..) | Event::DeviceFails(_));
        Some(Step {
            time: time_of_day.duration_since(Time::midnight()).unsigned_abs(),
            event,
            levels,
            allowed_delay: if is_slow { SLOW } else { PROMPT },
        })
    }
}

impl Event {
    fn parse(text: &str) -> Option<Event> {
        let words: Vec<&str> = text.split_whitespace().collect();
        Some(match words[..] {
            [] => Event::Nothing,
            ["install"] => Event::Install,
            ["gpio", ..] => Event::Command(text.to_owned()),
            ["!", "gpio", ..] => Event::RejectedCommand(words[1..].join(" ")),
            ["clock", "fails"] => Event::ClockFails,
            ["clock", "recovers"] => Event::ClockRecovers,
            [name, "is", level] => Event::Input(name.to_owned(), parse_level(level).ok()?),
            [name, "reads", value] => Event::Reading(name.to_owned(), value.parse().ok()?),
            [name, "fails"] => Event::DeviceFails(name.to_owned()),
            ["stop"] => Event::Stop,
            ["crash"] => Event::Crash,
            ["power", "cut"] => Event::PowerCut,
            ["start"] => Event::Start,
            _ => return None,
        })
    }

    pub(super) fn command(&self) -> Option<&str> {
        if let Event::Command(line) = self { Some(line) } else { None }
    }
}
