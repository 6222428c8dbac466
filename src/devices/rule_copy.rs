//! The file `past/rules.json`: a copy of the rules of this board's outputs. A board that cannot
//! read its store when it starts runs these rules until it reaches the cluster.
//!
//! ```text
//!   2915743041
//!   {"incarnation":7,"lines":{"lamp":"GPIO17"},"rules":{"devices/hall/lamp/combine":[12,"any"]}}
//! ```
//!
//! The first line is a checksum of the second. The file exists only while there are rules.

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use solder_base::blocking::unblock;
use solder_base::system::{if_exists, write_atomic};
use solder_base::tls::sha256;
use solder_base::types::{Bytes, KeyRev, LeaseId};
use solder_cluster::board::record;
use solder_device_logic::{DeviceName, KeyPart, KeyRow};

use super::agent::DeviceAgent;

const FILE: &str = "rules.json";

/// The line of each configured device, by name.
type Lines = BTreeMap<String, String>;

#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct RuleCopy {
    incarnation: u64,
    lines: Lines,
    /// The mod revision and the value of each key.
    rules: BTreeMap<String, (i64, String)>,
}

impl RuleCopy {
    fn new<'a>(incarnation: u64, lines: &Lines, rows: impl Iterator<Item = &'a KeyRow>) -> Self {
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        let rules: BTreeMap<_, _> =
            rows.map(|row| (text(&row.key), (row.rev.main.0, text(&row.value)))).collect();

        if rules.is_empty() {
            return RuleCopy::default();
        }
        RuleCopy { incarnation, lines: lines.clone(), rules }
    }

    /// Returns `None` if the file is missing or damaged. Blocks.
    pub(super) fn read(data_dir: &Path) -> Option<RuleCopy> {
        let text = fs::read_to_string(path(data_dir)).ok()?;
        let (stored_checksum, json) = text.split_once('\n')?;
        if stored_checksum.parse() != Ok(checksum(json)) {
            return None;
        }
        serde_json::from_str(json).ok()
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
            key: key.as_str().into(),
            value: value.as_str().into(),
            lease: LeaseId::NONE,
            tombstone: false,
        });
        rows.collect()
    }

    pub(super) fn revisions(&self) -> impl Iterator<Item = (Bytes, i64)> {
        self.rules.iter().map(|(key, (revision, _))| (key.as_str().into(), *revision))
    }

    /// Deletes the old copy first, so that a full disk cannot leave outdated rules behind.
    fn write(&self, data_dir: &Path) -> io::Result<()> {
        if_exists(fs::remove_file(path(data_dir)))?;
        if self.rules.is_empty() {
            return Ok(());
        }

        let json = serde_json::to_string(self)?;
        record::create_dir(data_dir)?;
        write_atomic(&path(data_dir), &format!("{}\n{json}", checksum(&json)))
    }
}

fn path(data_dir: &Path) -> PathBuf {
    data_dir.join(record::DIR).join(FILE)
}

fn checksum(json: &str) -> u32 {
    u32::from_be_bytes(*sha256(json.as_bytes()).first_chunk().expect("SHA-256 has 32 bytes"))
}

/// Tells whether one of these changed keys belongs in the copy of `board`.
pub(super) fn edits_rules(rows: &[KeyRow], board: &str) -> bool {
    let mut keys = rows.iter().filter_map(|row| DeviceName::from_key(&row.key));
    keys.any(|(output, part)| {
        output.board == board && (part.is_automation() || part == KeyPart::Combine)
    })
}

impl DeviceAgent {
    /// Starts to write the file if the rules have changed. A failed write is not repeated.
    pub(super) fn copy_rules(&mut self) {
        if self.keys.is_copying {
            return;
        }

        let rows = self.controller.rule_rows();
        let copy = RuleCopy::new(self.cluster.incarnation(), self.guard_file.lines(), rows);
        if copy == self.keys.copy {
            return;
        }
        self.keys.copy = copy.clone();
        self.keys.is_copying = true;

        let data_dir = self.files.data_dir().to_owned();
        self.spawn(unblock(move || copy.write(&data_dir)), |agent, _, result| {
            if let Err(error) = result {
                log::warn!("cannot save a spare copy of the rules: {error}. Check the disk");
            }
            agent.keys.is_copying = false;
            agent.copy_rules();
        });
    }
}
