//! The file `past/rules.json`: a copy of the rules of this board's outputs. A board that cannot
//! read its store when it starts runs these rules until it reaches the cluster.
//!
//! ```text
//!   {"incarnation":7,"lines":{"lamp":"GPIO17"},"rules":{"devices/hall/lamp/combine":[12,"any"]}}
//! ```
//!
//! The file exists only while there are rules.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use async_io::Timer;
use log::Level;
use serde::{Deserialize, Serialize};
use solder_base::blocking::unblock;
use solder_base::types::{Bytes, KeyRev, LeaseId, scaled_timeout};
use solder_datadir::board::record::{FileError, RULES};
use solder_device_logic::{DeviceName, KeyPart, KeyRow, is_token_lease};

use super::agent::DeviceAgent;

/// Each attempt to write the file can wear a failing disk.
const RETRY_DELAY: Duration = Duration::from_secs(5);

/// The line of each configured device, by name.
type Lines = BTreeMap<String, String>;

#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct RuleCopy {
    incarnation: u64,
    lines: Lines,
    /// The mod revision and the value of each key.
    rules: BTreeMap<SharedText, (i64, SharedText)>,
}

/// UTF-8 that shares its memory with the controller's row.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(from = "String", into = "String")]
struct SharedText(Bytes);

impl SharedText {
    fn new(bytes: &Bytes) -> SharedText {
        match String::from_utf8_lossy(bytes) {
            Cow::Borrowed(_) => SharedText(bytes.clone()),
            Cow::Owned(repaired) => repaired.into(),
        }
    }
}

impl From<String> for SharedText {
    fn from(text: String) -> SharedText {
        SharedText(text.as_str().into())
    }
}

impl From<SharedText> for String {
    fn from(text: SharedText) -> String {
        String::from_utf8_lossy(&text.0).into_owned()
    }
}

impl RuleCopy {
    fn new<'a>(incarnation: u64, lines: &Lines, rows: impl Iterator<Item = &'a KeyRow>) -> Self {
        let text = SharedText::new;
        let rules: BTreeMap<_, _> =
            rows.map(|row| (text(&row.key), (row.rev.main.0, text(&row.value)))).collect();

        if rules.is_empty() {
            return RuleCopy::default();
        }
        RuleCopy { incarnation, lines: lines.clone(), rules }
    }

    /// Returns the rules, unless they are for another data directory or for other hardware.
    pub(super) fn rows(&self, incarnation: u64, lines: &Lines) -> Vec<KeyRow> {
        let has_moved =
            |(name, line)| self.lines.get::<String>(name).is_some_and(|old| old != line);
        if incarnation != self.incarnation || lines.iter().any(has_moved) {
            return Vec::new();
        }

        let rows = self.rules.iter().map(|(key, (revision, value))| KeyRow {
            rev: KeyRev::new(*revision, 0),
            key: key.0.clone(),
            value: value.0.clone(),
            lease: LeaseId::NONE,
            tombstone: false,
        });
        rows.collect()
    }

    pub(super) fn revisions(&self) -> impl Iterator<Item = (Bytes, i64)> {
        self.rules.iter().map(|(key, (revision, _))| (key.0.clone(), *revision))
    }

    /// Deletes the old copy first, so that a full disk cannot leave outdated rules behind.
    fn write(&self, data_dir: &Path) -> Result<(), FileError> {
        let file = RULES.file(data_dir);
        file.remove()?;
        if self.rules.is_empty() { Ok(()) } else { file.store(self) }
    }
}

/// Tells whether one of these changed keys belongs in the copy of `board`.
pub(super) fn edits_rules(rows: &[KeyRow], board: &str) -> bool {
    let mut keys = rows.iter().filter_map(|row| DeviceName::from_key(&row.key));
    keys.any(|(output, part)| {
        output.board == board && (part.is_automation() || part == KeyPart::Combine)
    })
}

impl DeviceAgent {
    /// Starts to write the file if the rules have changed.
    pub(super) fn copy_rules(&mut self) {
        if !self.keys.is_copying && self.update_copy() {
            self.write_copy(Level::Warn);
        }
    }

    /// Updates the copy in memory, and returns whether it has changed.
    fn update_copy(&mut self) -> bool {
        // The copy would outlive the token of such a rule.
        let rows = self.controller.rule_rows().filter(|row| !is_token_lease(row.lease));
        let copy = RuleCopy::new(self.cluster.incarnation(), self.guard_file.lines(), rows);
        // An equal copy is replaced too, because only the new one shares the rows' memory.
        std::mem::replace(&mut self.keys.copy, copy) != self.keys.copy
    }

    /// Retries until the file is written. Logs the first failure at `level`.
    fn write_copy(&mut self, level: Level) {
        self.keys.is_copying = true;

        let copy = self.keys.copy.clone();
        let data_dir = self.files.data_dir().to_owned();
        self.spawn(unblock(move || copy.write(&data_dir)), move |agent, _, result| {
            let Err(error) = result else {
                agent.keys.is_copying = false;
                return agent.copy_rules();
            };

            log::log!(level, "cannot save a spare copy of the rules: {error}. Check the disk");
            agent.spawn(Timer::after(scaled_timeout(RETRY_DELAY)), |agent, _, _| {
                agent.update_copy();
                agent.write_copy(Level::Debug);
            });
        });
    }
}
