//! Why an output has its level: the table that `solder gpio why` and the web UI show.
//!
//! The output's board publishes the table in its report. It holds no countdowns or sensor values,
//! because every change of a report is a write to the store.

use serde::{Deserialize, Serialize};

/// The sources of an output's level, from the highest priority to the lowest.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Priority {
    /// The settings `interlock`, `longest-on`, `rest` and `failsafe`.
    Safety,
    Limit,
    /// A command that holds its level against the rules.
    Override,
    Rules,
    /// The last command, which stays if nothing else wants a level.
    #[default]
    Command,
}

/// What each priority wants for an output, and which priority decides.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(default)]
pub struct Control {
    /// The decided level. The hardware may not have it yet.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub level: String,
    pub decided_by: Priority,
    /// The priorities that have a level or a reason.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub rows: Vec<PriorityRow>,
    /// The value of the key `limit`, once the board enforces it and has saved it.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub limit: String,
    /// The conditions of the limit.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub limits: Vec<RuleConditionStatus>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub blocked: Option<Blocked>,
    /// A window is waiting for the board's clock to be set.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub needs_clock: bool,
    /// The rules want "off" only because a condition's `for` has begun again, after a restart, an
    /// edit or an outage. Its cause may never have ended, so this is no all-clear.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub provisional: bool,
    /// The setting `longest-on`, if it will switch the output off before its override's timer ends.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub longest_on_ms: Option<u64>,
}

impl Control {
    pub fn row(&self, priority: Priority) -> Option<&PriorityRow> {
        self.rows.iter().find(|row| row.priority == priority)
    }
}

/// What one priority wants.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(default)]
pub struct PriorityRow {
    pub priority: Priority,
    /// Empty if this priority leaves the decision to the lower ones.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub level: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub reason: String,
    /// The client or the rule that `reason` names. Only the output's own board has this and `note`.
    #[serde(skip_serializing)]
    pub by: String,
    /// Why that rule wants "off", or why it has to wait.
    #[serde(skip_serializing)]
    pub note: String,
    /// The event that ends the row, as a phrase that follows "until": `the next command`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub until: String,
    /// When the row ends at the latest, in RFC 3339 format.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub until_time: String,
    /// The override is a command with `keep`.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub keep: bool,
    /// The override is `off for` this long. After a restart, this is the time that was left.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub off_for_s: Option<u64>,
    /// What follows `off for`, as a phrase that follows "then": `on`, `40%`, `stays off`,
    /// `its rules decide` or `its failsafe decides`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub then: String,
}

impl PriorityRow {
    pub const STAYS_OFF: &str = "stays off";

    /// Describes the end as `until ...`, and what follows it. Empty if no end is known.
    pub fn end(&self) -> String {
        let end = match (self.until_time.as_str(), self.until.as_str()) {
            ("", "") => return String::new(),
            (end, "") | ("", end) => format!("until {end}"),
            (time, event) => format!("until {time}, or until {event}"),
        };
        if self.then.is_empty() { end } else { format!("{end}, then {}", self.then) }
    }
}

/// The state of one condition of a limit.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(default)]
pub struct RuleConditionStatus {
    pub condition: String,
    /// `None`: unknown.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub holds: Option<bool>,
}

/// Why an output needs a person before it can come on. In the messages, "it" is the output.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize, derive_more::Display)]
#[serde(rename_all = "kebab-case")]
pub enum Blocked {
    #[display(
        "its `longest-on`, `interlock` or `restore` keeps it off after a restart, an outage or a failed input"
    )]
    CatchUp,
    #[display("its `longest-on` time or its timer has expired")]
    LongestOn,
    #[display("its interlock has switched it off")]
    Interlock,
    #[display("its limit cannot be read")]
    UnreadableLimit,
    #[display("it was off, and its board has started with older rules")]
    Rewind,
    /// This ends without a person, once the board is stable.
    #[display("its board may be in a restart loop")]
    RestartLoop,
    #[display("its board gives a reason that this version of Solder does not know")]
    #[serde(other)]
    Other,
}

impl Blocked {
    /// Completes the phrase "it stays".
    pub(crate) fn level(self) -> &'static str {
        if self == Blocked::RestartLoop { "at its safe level" } else { "off" }
    }
}
