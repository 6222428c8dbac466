//! What boards publish of their devices, as the fields of its JSON.
//!
//! Absent fields are empty or zero. Boards of released builds leave out those marked "new", and ignore them.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{DEVICES, Progress};
use crate::types::Bytes;

/// In place of a state that the board does not know.
pub const UNKNOWN: &str = "unknown";

/// `devices/<board>/<name>/info`, on a lease that ends with the board.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(default)]
pub struct Report {
    /// What the hardware has: `on`, `off`, a percentage, a measurement, or `unknown`.
    pub state: String,
    #[serde(flatten)]
    pub device: Listed,
    /// How often an input has come on since its board started.
    #[serde(skip_serializing_if = "is_zero")]
    pub presses: u64,
    /// New: counts the reports whose presses were old when they were published. Wires do not act on such presses.
    #[serde(skip_serializing_if = "is_zero")]
    pub late: u64,
    /// New: how many short, long and double presses there were. They are counted only while a wire uses one of them.
    #[serde(skip_serializing_if = "is_zero")]
    pub gestures: [u64; 3],
    /// New: the thresholds and the schedule of an output, by `Part::source`.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub progress: BTreeMap<String, Progress>,
    pub changes: u64,
    /// The newest revision of `set` that was taken into account.
    #[serde(skip_serializing_if = "is_zero")]
    pub set: u64,
    /// New: the results of commands, by their revision. Each result appears in at least one report.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub answers: BTreeMap<u64, Answer>,
    /// New: the level that is wanted, if the hardware has another one.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub wanted: String,
    /// New: why the hardware does not have it, if that is no error.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub why: String,
    /// New: since when the hardware has this state, if the board knows the time.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub since: String,
    /// New: what gave it this state: an access, a user, a wire, a rule, a program.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub by: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub cause: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub error: String,
    /// New: what is wrong beside the state, such as a wire that is ignored.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub note: String,
    /// New: it changes so often that its reports or its wires are delayed.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub throttled: bool,
    /// When the report was made, if the board knows the time.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub time: String,
}

impl Report {
    /// Returns `None` if another program has written the key, or if it was deleted.
    pub fn parse(value: &[u8]) -> Option<Report> {
        serde_json::from_slice(value).ok()
    }
}

/// The result of a command.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Answer {
    Done,
    /// The command will never take effect.
    Failed(String),
    /// The command may have taken effect, or may still do so.
    Unknown(String),
    /// The board cannot tell how old the command is, so it has dropped it. A client that still waits can send it again.
    Late,
}

impl From<Result<(), String>> for Answer {
    fn from(result: Result<(), String>) -> Answer {
        result.map_or_else(Answer::Failed, |()| Answer::Done)
    }
}

impl Answer {
    pub fn error(&self) -> Option<&str> {
        match self {
            Answer::Done => None,
            Answer::Failed(error) | Answer::Unknown(error) => Some(error),
            Answer::Late => Some("the command arrived late, so it was dropped"),
        }
    }
}

/// `devices/<board>`: what a board has. It is on no lease, so it tells a board that is away from one without devices.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(default)]
pub struct BoardList {
    pub lines: Vec<ListedLine>,
    /// New: the board's member id, in hexadecimal.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub member: String,
    /// New: the name of its host, if the board was named after the host and that has another name since.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub host: String,
    /// New. `None`: the board is of a released build, which does not list its devices.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub devices: Option<BTreeMap<String, Listed>>,
    /// New: [`BoardList::PROTOCOL`] of the board's version.
    #[serde(skip_serializing_if = "is_zero")]
    pub protocol: u64,
    /// New: the board has the setting `location`.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub located: bool,
    /// New: the sensors that the kernel had when Solder started.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub sensors: Vec<String>,
}

impl BoardList {
    /// 1: the board claims and answers commands, and supports timed commands, pulses and `if-unknown`.
    /// 2: it supports thresholds, schedules, gestures and pausing.
    pub const PROTOCOL: u64 = 2;

    pub fn parse(value: &[u8]) -> Option<BoardList> {
        serde_json::from_slice(value).ok()
    }

    pub fn key(board: &str) -> Bytes {
        format!("{DEVICES}{board}").into_bytes().into()
    }

    /// Returns the board if the key is that of a list.
    pub fn board_of(key: &[u8]) -> Option<&str> {
        let board = std::str::from_utf8(key).ok()?.strip_prefix(DEVICES)?;
        (!board.is_empty() && !board.contains('/')).then_some(board)
    }

    pub fn claims_commands(&self) -> bool {
        self.protocol >= 1
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(default)]
pub struct ListedLine {
    /// `GPIO17`; a line without a name is called by its place.
    pub name: String,
    /// The chip's label with the offset: `pinctrl-bcm2711:17`.
    pub place: String,
    pub direction: String,
    /// The program that has taken the line, as it calls itself. Empty: it is free.
    pub user: String,
}

impl ListedLine {
    /// The kernel keeps 31 bytes of `user`, so it truncates longer device names.
    pub const DEVICE_BYTES_MAX: usize = 24;

    /// The device that uses the line.
    pub fn device(&self) -> Option<&str> {
        self.user.strip_prefix("solder ").filter(|name| !name.is_empty())
    }
}

/// The properties of a device, which its reports and its board's list both have.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(default)]
pub struct Listed {
    #[serde(skip_serializing_if = "String::is_empty")]
    pub unit: String,
    /// `input` or `output`.
    pub direction: String,
    /// New: `sensor` for inputs that have a number in place of a level.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub kind: String,
    /// It has levels between off and on.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub dims: bool,
    /// New: it is an output that only pulses.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub momentary: bool,
    /// New: it is a sensor that counts pulses.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub counter: bool,
    /// New: what the device is in Home Assistant, such as `light` or `door`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub class: String,
    /// Empty in a report: there is no such device, and `error` says why.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub line: String,
}

/// As reports and lists have it.
pub fn direction(is_output: bool) -> String {
    if is_output { "output" } else { "input" }.to_owned()
}

pub(super) fn is_zero<T: Default + PartialEq>(number: &T) -> bool {
    *number == T::default()
}
