//! All devices in one answer, for commands and programs.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{House, ListedLine, State};

#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(default)]
pub struct Overview {
    /// By `board/name`.
    pub devices: BTreeMap<String, State>,
    pub boards: BTreeMap<String, BoardOverview>,
    /// What points nowhere, such as a wire to a device that was removed: a sentence each.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub notes: Vec<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(default)]
pub struct BoardOverview {
    /// Another name by which people may know the board: that of its host.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub host: String,
    pub lines: Vec<ListedLine>,
    /// See `BoardList::PROTOCOL`.
    pub protocol: u64,
}

impl House {
    pub fn overview(&self) -> Overview {
        let devices = self.devices().map(|(name, state)| (name.to_string(), state)).collect();
        let board = |(name, list): (&str, Option<&super::BoardList>)| {
            let list = list.cloned().unwrap_or_default();
            (name.to_owned(), BoardOverview { host: list.host, lines: list.lines, protocol: list.protocol })
        };
        Overview { devices, boards: self.boards().map(board).collect(), notes: Vec::new() }
    }
}
