//! The state that a board persists before it is a member, in a file next to its key.
//!
//! ```text
//!   tls/origin.toml
//!     board = "89ab.."                            the hardware on which the key was made
//!     token = "0123.."                            the discovery token that the key registered with
//!     others = ["hall=https://10.0.0.2:2380"]     the other boards that have registered
//! ```
//!
//! - An SD card may be cloned before its board is a member. The clone has the same key, so a board
//!   that detects different hardware creates a new key. Otherwise a discovery service would see
//!   both boards as one, and both would found the cluster.
//! - The list of other boards lets this board find them when the discovery service is unreachable.
//!
//! A member's data is never deleted here, because it may have been moved to another board on
//! purpose.

use std::path::Path;
use std::{fs, io};

use serde::{Deserialize, Serialize};
use solder_base::system::{if_exists, sync_directory};
use solder_base::types::hex;
use solder_datadir::board::Hardware;
use solder_datadir::board::record::{CheckedFile, FileError};
use solder_peer::PeerUrl;

use super::decision::RegisteredBoard;
use super::error::JoinFileError;

const FILE: &str = "origin.toml";

/// The key that identifies a board: see `solder_peer::tls::identity`.
const KEY_FILE: &str = "member.key";

/// The contents of `origin.toml`: the hardware that created the key, and the board's discovery
/// registration.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct KeyOrigin {
    board: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    token: String,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    others: Vec<String>,
}

impl KeyOrigin {
    /// Deletes the key directory if it was copied from another board. Only for a board without
    /// data.
    pub fn discard_if_cloned(dir: &Path, hardware: &Hardware) -> Result<(), JoinFileError> {
        let stored = KeyOrigin::read(dir)?;
        if !stored.is_from_other_hardware(&hardware_id(hardware)) {
            return Ok(());
        }

        log::warn!(
            "{} was copied from another board, and this board has no data. Generating a new key",
            dir.display()
        );
        remove_key_dir(dir).map_err(|error| JoinFileError::Remove { path: dir.to_owned(), error })
    }

    /// Warns if a member's data came from another board, and returns the URLs of the other boards
    /// that registered. Errors with this file never stop a member. It also records the current
    /// hardware in the file, so that the warning is not repeated at the next start.
    pub fn check_member_data(dir: &Path, hardware: &Hardware) -> Vec<PeerUrl> {
        let mut stored = KeyOrigin::read(dir).unwrap_or_else(|error| {
            log::warn!(
                "cannot tell whether this board's data was copied from another board: {error}"
            );
            KeyOrigin::default()
        });

        let current_id = hardware_id(hardware);
        if stored.is_from_other_hardware(&current_id) {
            log::warn!(
                "this board has the data of a member that ran on another board. Two boards must \
                 not run as the same member. If the other board is still running with this data, \
                 stop one of the two boards now and clear its whole data directory"
            );
        }

        if !current_id.is_empty() && stored.board != current_id {
            stored.board = current_id;
            if let Err(error) = stored.save(dir) {
                log::warn!("cannot record that the data belongs to this board: {error}");
            }
        }

        stored.parse_others().into_iter().flat_map(|board| board.urls).collect()
    }

    /// Reads the file, and records this board's hardware if it names none yet. The key must be new
    /// or this board's own.
    pub(super) fn open(dir: &Path, hardware: &Hardware) -> Result<KeyOrigin, JoinFileError> {
        let stored = KeyOrigin::read(dir)?;
        if !stored.board.is_empty() {
            return Ok(stored);
        }

        let origin = KeyOrigin { board: hardware_id(hardware), ..stored };
        origin.save(dir)?;
        Ok(origin)
    }

    /// Returns the discovery token that the board registered with, or an empty string if none is
    /// known.
    pub fn token(dir: &Path) -> String {
        KeyOrigin::read(dir).unwrap_or_default().token
    }

    fn read(dir: &Path) -> Result<KeyOrigin, JoinFileError> {
        match CheckedFile::at(dir.join(FILE)).load_toml() {
            Err(FileError::Damaged { path }) => Err(JoinFileError::DamagedOrigin { path }),
            saved => Ok(saved?.unwrap_or_default()),
        }
    }

    /// Whether the file was written on other hardware. Returns false if either hardware ID is
    /// unknown.
    fn is_from_other_hardware(&self, current_id: &str) -> bool {
        !self.board.is_empty() && !current_id.is_empty() && self.board != current_id
    }

    fn save(&self, dir: &Path) -> Result<(), JoinFileError> {
        Ok(CheckedFile::at(dir.join(FILE)).store_toml(self)?)
    }

    pub(super) fn has_registered(&self, token: &str) -> bool {
        self.token == token
    }

    /// Persists that this board has registered, along with the other registered boards.
    pub(super) fn save_registration(
        &mut self,
        dir: &Path,
        token: &str,
        others: &[&RegisteredBoard],
    ) -> Result<(), JoinFileError> {
        let others = others
            .iter()
            .filter(|board| !board.urls.is_empty())
            .map(|board| format_registration(board))
            .collect();
        let updated = KeyOrigin { board: self.board.clone(), token: token.into(), others };

        if updated != *self {
            updated.save(dir)?;
            *self = updated;
        }
        Ok(())
    }

    /// Undoes `save_registration`: the registration was not made by this board.
    pub(super) fn clear_registration(&mut self, dir: &Path) -> Result<(), JoinFileError> {
        self.token.clear();
        self.others.clear();
        self.save(dir)
    }

    /// The boards that have registered with this token, as far as this board has seen.
    pub(super) fn others(&self, token: &str) -> Vec<RegisteredBoard> {
        if !self.has_registered(token) {
            return Vec::new();
        }
        self.parse_others()
    }

    /// The file does not store registration IDs, so they are empty.
    fn parse_others(&self) -> Vec<RegisteredBoard> {
        self.others.iter().map(|value| RegisteredBoard::parse(String::new(), value)).collect()
    }
}

/// Returns `NAME=URL,NAME=URL`, as `RegisteredBoard::parse` expects.
fn format_registration(board: &RegisteredBoard) -> String {
    let pairs: Vec<String> = board.urls.iter().map(|url| format!("{}={url}", board.name)).collect();
    pairs.join(",")
}

/// Deletes the files that another board created. This may be interrupted at any point, so the order
/// matters. The key is deleted first, because this board must not use it. `origin.toml` is deleted
/// last, because it marks the directory as a copy.
fn remove_key_dir(dir: &Path) -> io::Result<()> {
    if_exists(fs::remove_file(dir.join(KEY_FILE)))?;
    sync_directory(dir)?;

    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        let is_directory = entry.file_type()?.is_dir();
        if entry.file_name() == FILE {
            continue;
        }

        if is_directory {
            fs::remove_dir_all(entry.path())?;
        } else {
            fs::remove_file(entry.path())?;
        }
    }
    sync_directory(dir)?;

    fs::remove_file(dir.join(FILE))?;
    fs::remove_dir(dir)
}

/// Returns a hash of the hardware ID, in hexadecimal, or an empty string if the board has no ID.
/// The hash also covers a peer port. Passing 0 keeps a changed port from looking like other
/// hardware.
fn hardware_id(hardware: &Hardware) -> String {
    hex(hardware.fingerprint(0))
}

#[cfg(test)]
mod tests {
    use super::*;

    const TOKEN: &str = "0123";

    fn has_key(dir: &Path) -> bool {
        dir.join("member.key").exists()
    }

    #[test]
    fn discards_a_key_that_was_made_on_other_hardware() {
        let dir = tempfile::TempDir::new().expect("a temporary directory");
        let folder = dir.path().join("tls");
        let here = Hardware::with_id("here");
        KeyOrigin::discard_if_cloned(&folder, &here).expect("nothing is there");

        fs::create_dir(&folder).expect("free space");
        fs::write(folder.join("member.key"), "").expect("free space");
        KeyOrigin::open(&folder, &here).expect("free space");

        for (hardware, stays) in [("here", true), ("", true), ("elsewhere", false)] {
            KeyOrigin::discard_if_cloned(&folder, &Hardware::with_id(hardware))
                .expect("it can be removed");
            assert_eq!(has_key(&folder), stays, "{hardware:?}");
        }
    }

    #[test]
    fn a_member_keeps_its_key_on_other_hardware() {
        let dir = tempfile::TempDir::new().expect("a temporary directory");
        let folder = dir.path();
        fs::write(folder.join("member.key"), "").expect("free space");

        for hardware in ["here", "elsewhere", ""] {
            KeyOrigin::check_member_data(folder, &Hardware::with_id(hardware));
            assert!(has_key(folder));
        }

        let origin = KeyOrigin::read(folder).expect("a valid file");
        assert_eq!(origin.board, hardware_id(&Hardware::with_id("elsewhere")));
    }

    #[test]
    fn a_damaged_or_unwritable_file_does_not_stop_a_member() {
        let dir = tempfile::TempDir::new().expect("a temporary directory");
        let folder = dir.path();

        fs::write(folder.join(FILE), "board = 1").expect("free space");
        KeyOrigin::check_member_data(folder, &Hardware::with_id("here"));

        fs::remove_file(folder.join(FILE)).expect("the path exists");
        fs::create_dir(folder.join(FILE)).expect("free space");
        KeyOrigin::check_member_data(folder, &Hardware::with_id("here"));

        KeyOrigin::check_member_data(&folder.join("missing"), &Hardware::with_id("here"));
    }

    /// After a power cut at any point, the remaining files are still marked as a copy. The key is
    /// deleted first.
    #[test]
    fn an_interrupted_clear_is_finished_later() {
        let dir = tempfile::TempDir::new().expect("a temporary directory");
        let folder = dir.path().join("tls");
        fs::create_dir(&folder).expect("free space");
        KeyOrigin::open(&folder, &Hardware::with_id("elsewhere")).expect("free space");
        fs::write(folder.join("ca.key"), "").expect("free space");
        fs::create_dir(folder.join(KEY_FILE)).expect("free space");
        let here = Hardware::with_id("here");

        KeyOrigin::discard_if_cloned(&folder, &here).expect_err("the key is a directory");
        assert!(folder.join("ca.key").exists(), "the key is deleted first");
        assert!(folder.join(FILE).exists());

        fs::remove_dir(folder.join(KEY_FILE)).expect("the path exists");
        KeyOrigin::discard_if_cloned(&folder, &here).expect("it can be removed");
        assert!(!folder.exists());
    }

    #[test]
    fn registered_boards_are_kept() {
        let dir = tempfile::TempDir::new().expect("a temporary directory");
        let folder = dir.path();
        let mut origin = KeyOrigin::open(folder, &Hardware::with_id("here")).expect("free space");
        let other = RegisteredBoard::parse(
            "1".into(),
            "hall=https://10.0.0.2:2380,hall=https://[fd00::2]:2380",
        );

        origin.save_registration(folder, TOKEN, &[&other]).expect("free space");
        let reopened = KeyOrigin::open(folder, &Hardware::with_id("here")).expect("a valid file");

        assert_eq!(reopened, origin);
        assert!(reopened.has_registered(TOKEN));
        assert!(!reopened.has_registered("4567"));
        assert_eq!(
            reopened.others(TOKEN),
            [RegisteredBoard { id: String::new(), ..other.clone() }]
        );
        assert!(reopened.others("4567").is_empty());
        assert_eq!(KeyOrigin::check_member_data(folder, &Hardware::with_id("here")), other.urls);

        fs::write(folder.join(FILE), "board = 1").expect("free space");
        let error =
            KeyOrigin::discard_if_cloned(folder, &Hardware::with_id("here")).expect_err("damaged");
        assert!(error.to_string().contains(FILE));
    }
}
