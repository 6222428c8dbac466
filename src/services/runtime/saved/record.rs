//! A *record* is one entry of `services.toml` with its checksum.
//!
//! ```text
//!   # + 5be0cd19137e2179      `+`, or `-` once the instance is removed; the entry's SHA-256
//!    [instances.web]          each line starts with a space, or with `#` if the record is hidden
//!    port = 8080
//!                             an empty line ends the record
//! ```
//!
//! The last record of an instance counts, hidden or not. Hiding keeps the file valid as plain TOML,
//! with exactly the current entries. It also distinguishes a torn append from a damaged record.
//!
//! The checksum covers neither the sign nor the first column. A change of state overwrites only
//! those bytes with other values, so a record is still valid if a power cut interrupts the change.

use solder_base::tls::sha256;
use solder_base::types::hex;

use super::entry::{SavedEntry, table_id};

const CHECKSUM_DIGITS: usize = 16;
const HEADER_BYTES: usize = "# + \n".len() + CHECKSUM_DIGITS;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum RecordState {
    Visible,
    /// The record is not synced yet, or a later record has replaced it.
    Hidden,
    Removed,
}

/// The result has the same length in every state.
pub(super) fn encode(entry: &SavedEntry, state: RecordState) -> String {
    let sign = if state == RecordState::Removed { '-' } else { '+' };
    let column = if state == RecordState::Visible { " " } else { "#" };

    let mut text = format!("# {sign} {}\n", checksum(entry.0.as_bytes()));
    for line in entry.0.split_inclusive('\n') {
        text.extend([column, line]);
    }
    text + "\n"
}

/// A record that is being read, and may be damaged.
#[derive(Default)]
pub(super) struct RawRecord {
    pub(super) is_removed: bool,
    pub(super) has_visible_lines: bool,
    pub(super) has_hidden_lines: bool,
    checksum: [u8; CHECKSUM_DIGITS],
    text: Vec<u8>,
}

impl RawRecord {
    /// Starts a record if `line` ends with a header. The line break before it may be damaged.
    pub(super) fn start(line: &[u8]) -> Option<RawRecord> {
        let [b'#', b' ', sign @ (b'+' | b'-'), b' ', checksum @ .., b'\n'] =
            *line.last_chunk::<HEADER_BYTES>()?
        else {
            return None;
        };

        let record = RawRecord { is_removed: sign == b'-', checksum, ..RawRecord::default() };
        checksum.iter().all(u8::is_ascii_hexdigit).then_some(record)
    }

    pub(super) fn push_line(&mut self, line: &[u8]) {
        let Some((&column, text)) = line.split_first() else { return };
        self.has_visible_lines |= column == b' ';
        self.has_hidden_lines |= column != b' ';
        self.text.extend(text);
    }

    /// Returns the instance's ID and entry, unless the record is damaged.
    pub(super) fn verify(&self) -> Option<(String, SavedEntry)> {
        if checksum(&self.text).as_bytes() != self.checksum {
            return None;
        }

        let text = str::from_utf8(&self.text).ok()?;
        let id = table_id(text.lines().next()?.as_bytes())?;
        Some((id, SavedEntry(text.into())))
    }
}

fn checksum(text: &[u8]) -> String {
    hex(&sha256(text)[..CHECKSUM_DIGITS / 2])
}
