//! A summary of all boards and devices in one response, for the CLI and other programs.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{BoardList, DeviceRegistry, DeviceState, ListedLine};

#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(default)]
pub struct Overview {
    /// By `board/name`.
    pub devices: BTreeMap<String, DeviceState>,
    pub boards: BTreeMap<String, BoardOverview>,
    /// One message for each dangling reference, such as a wire to a removed device.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub notes: Vec<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(default)]
pub struct BoardOverview {
    /// The board's hostname, which users may give instead of the board's name.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub host: String,
    pub lines: Vec<ListedLine>,
    /// See `BoardList::PROTOCOL`.
    pub protocol: u64,
    /// The board has the setting `location`.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub located: bool,
    /// The sensors that the board's kernel provides.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub sensors: Vec<String>,
}

impl DeviceRegistry {
    pub fn overview(&self) -> Overview {
        let devices = self.devices().map(|(name, state)| (name.to_string(), state)).collect();

        let mut boards = BTreeMap::new();
        for (name, list) in self.boards() {
            let BoardList { host, lines, protocol, located, sensors, .. } =
                list.cloned().unwrap_or_default();
            let board = BoardOverview { host, lines, protocol, located, sensors };
            boards.insert(name.to_owned(), board);
        }

        Overview { devices, boards, notes: Vec::new() }
    }
}
