//! The status of a board, and the report in which a board describes itself.

use std::cmp::Ordering;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::Value;
use solder_base::input::natural_order;
use solder_client::rpc::Condition;
use solder_client::rpc::conditions::{Code, STARTING};

/// One member of the cluster, as the responding board sees it.
#[derive(Clone, Default, PartialEq, Deserialize, Serialize)]
#[serde(default, rename_all = "camelCase")]
pub struct BoardStatus {
    /// The member ID in hexadecimal.
    pub id: String,
    pub name: String,
    pub role: BoardRole,
    /// Why the board has its role, if the cluster chooses its voters automatically.
    #[serde(rename = "why")]
    pub role_reason: Option<String>,
    /// When the board got its role, in UTC.
    #[serde(rename = "since")]
    pub role_since: Option<String>,
    pub state: BoardState,
    /// A *stale* board misses changes although it is online, for example because its disk is full.
    pub is_stale: bool,
    /// This is the responding board.
    pub is_here: bool,
    /// The hosts at which the other boards reach this board. Its client URL is often `localhost`.
    pub addresses: Vec<String>,
    #[serde(rename = "peerURLs")]
    pub peer_urls: Vec<String>,
    #[serde(rename = "clientURLs")]
    pub client_urls: Vec<String>,
    #[serde(flatten)]
    pub details: BoardDetails,
    /// Why an online board has no `details`.
    #[serde(rename = "unknown")]
    pub poll_failure: Option<String>,
    /// Why an offline board cannot be reached.
    #[serde(rename = "unreached")]
    pub offline_reason: Option<String>,
    pub conditions: Vec<Condition>,
}

#[derive(Clone, Default, PartialEq, Deserialize, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum BoardRole {
    Leader,
    #[default]
    Voter,
    Learner,
    /// A role that only a newer version knows.
    #[serde(untagged)]
    Other(String),
}

#[derive(Clone, Copy, Default, PartialEq, Deserialize, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum BoardState {
    Good,
    /// The board is online, and has a condition that needs attention.
    Warning,
    #[serde(rename = "away")]
    Offline,
    /// The board has not responded to a new leader yet, or only a newer version knows its state.
    #[default]
    #[serde(rename = "awaited", other)]
    Unknown,
}

/// What only a board itself knows. A field is `None` unless the board has reported a valid value.
#[derive(Clone, Default, PartialEq, Deserialize, Serialize)]
#[serde(default, rename_all = "camelCase")]
pub struct BoardDetails {
    #[serde(deserialize_with = "or_default")]
    pub version: Option<String>,
    #[serde(deserialize_with = "or_default")]
    pub arch: Option<String>,
    /// The four sizes below, as a sentence.
    #[serde(deserialize_with = "or_default")]
    pub disk: Option<String>,
    #[serde(deserialize_with = "or_default")]
    pub disk_free_bytes: Option<u64>,
    #[serde(deserialize_with = "or_default")]
    pub disk_size_bytes: Option<u64>,
    #[serde(deserialize_with = "or_default")]
    pub db_used_bytes: Option<u64>,
    #[serde(deserialize_with = "or_default")]
    pub db_quota_bytes: Option<u64>,
    /// The rate of disk writes.
    #[serde(rename = "written", deserialize_with = "or_default")]
    pub write_rate: Option<String>,
    /// The estimated lifetime of the SD card.
    #[serde(rename = "card", deserialize_with = "or_default")]
    pub card_lifetime: Option<String>,
}

/// A board's description of itself: the response of `/page/board`. Read another board's report with
/// [`BoardReport::from_json`].
#[derive(Default, Deserialize, Serialize)]
#[serde(default)]
pub(crate) struct BoardReport {
    pub(crate) id: String,
    #[serde(flatten)]
    pub(crate) details: BoardDetails,
    #[serde(deserialize_with = "or_default")]
    pub(crate) conditions: Vec<Condition>,
    #[serde(deserialize_with = "or_default", skip_serializing_if = "Vec::is_empty")]
    pub(crate) alerts: Vec<UnelectedAlert>,
}

/// An alert that a board sends without being elected, such as `no-quorum`.
#[derive(Clone, Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct UnelectedAlert {
    pub(crate) code: String,
    /// Otherwise, the board is waiting for the alert's delay.
    pub(crate) is_sent: bool,
}

impl BoardReport {
    /// Reads another board's report. Whatever is invalid counts as not reported.
    pub(crate) fn from_json(json: &Value) -> BoardReport {
        BoardReport::deserialize(json).unwrap_or_default()
    }
}

impl BoardRole {
    pub fn as_str(&self) -> &str {
        match self {
            BoardRole::Leader => "leader",
            BoardRole::Voter => "voter",
            BoardRole::Learner => "learner",
            BoardRole::Other(name) => name,
        }
    }
}

impl BoardStatus {
    pub(crate) fn is_offline(&self) -> bool {
        self.state == BoardState::Offline
    }

    pub(crate) fn has_condition(&self, code: Code) -> bool {
        self.conditions.iter().any(|condition| condition.is(code))
    }

    /// A board is silent while it is offline, has not responded to a new leader yet, or is starting.
    pub(crate) fn is_silent(&self) -> bool {
        matches!(self.state, BoardState::Offline | BoardState::Unknown)
            || self.has_condition(STARTING)
    }

    /// Tells whether the board is silent, or has the condition `not_running` for a subsystem.
    pub fn cannot_report(&self, not_running: Code) -> bool {
        self.is_silent() || self.has_condition(not_running)
    }

    /// Orders offline boards first, then boards that need attention, and otherwise by name.
    pub(super) fn display_order(&self, other: &BoardStatus) -> Ordering {
        let rank = |board: &BoardStatus| match board.state {
            BoardState::Offline => 0,
            BoardState::Warning => 1,
            BoardState::Good | BoardState::Unknown => 2,
        };
        rank(self).cmp(&rank(other)).then_with(|| natural_order(&self.name, &other.name))
    }
}

/// Finds a board by name. A board that has joined again shares its name with the offline member
/// that it was before, so an online board takes precedence.
pub fn board_named<'a>(boards: &'a [BoardStatus], name: &str) -> Option<&'a BoardStatus> {
    boards.iter().filter(|board| board.name == name).min_by_key(|board| board.is_offline())
}

pub fn is_board_offline(boards: &[BoardStatus], name: &str) -> bool {
    board_named(boards, name).is_some_and(BoardStatus::is_offline)
}

/// Reads a field that comes from another board. An invalid value must not hide the other fields.
fn or_default<'de, D: Deserializer<'de>, T: DeserializeOwned + Default>(
    field: D,
) -> Result<T, D::Error> {
    Ok(T::deserialize(&Value::deserialize(field)?).unwrap_or_default())
}
