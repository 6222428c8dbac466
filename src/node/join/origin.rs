//! The state that a board persists before it is a member, in a file next to its key.
//!
//! ```text
//!   tls/origin.toml
//!     board = "89ab.."                            identifies the hardware on which the key was made
//!     token = "0123.."                            the discovery token with which this board has registered, by its key
//!     others = ["hall=https://10.0.0.2:2380"]     the other boards that have registered
//! ```
//!
//! - An SD card may be cloned before its board is a member. The clone has the same key, so a board that detects
//!   different hardware creates a new key. Otherwise a discovery service would see both boards as one, and both would
//!   found the cluster.
//! - The list of other boards lets this board find them when the discovery service is unreachable.
//!
//! A member's data is never deleted here, because it may have been moved to another board on purpose.

use std::{fs, io, path::Path};

use serde::{Deserialize, Serialize};
use solder_base::{system::sync_directory, types::hex};

use super::Board;
use crate::{
    member::{Hardware, file, unless_missing},
    peer::PeerUrl,
};

const FILE: &str = "origin.toml";

/// The key that identifies a board: see `peer::tls::identity`.
const KEY_FILE: &str = "member.key";

/// The contents of `origin.toml`: the hardware that created the key, and the board's discovery registration.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Origin {
    board: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    token: String,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    others: Vec<String>,
}

impl Origin {
    /// Deletes the key directory if it was copied from another board. Only for a board without data. All errors of this
    /// type are one line that names the file.
    pub fn of_blank(folder: &Path, hardware: &Hardware) -> Result<(), String> {
        let (kept, here) = (Origin::read(folder)?, mark(hardware));
        if kept.is_of_another(&here) {
            log::warn!(
                "{} was copied from another board, and this board has no data: it makes a new key",
                folder.display()
            );
            clear(folder).map_err(|error| format!("{} cannot be removed: {error}", folder.display()))?;
        }
        Ok(())
    }

    /// Warns if a member's data came from another board, and returns the URLs of the other boards that registered.
    /// Errors with this file never stop a member.
    pub fn of_member(folder: &Path, hardware: &Hardware) -> Vec<PeerUrl> {
        let kept = Origin::read(folder).unwrap_or_else(|why| {
            log::warn!("cannot tell whether this board's data was copied from another board: {why}");
            Origin::default()
        });
        let here = mark(hardware);
        if kept.is_of_another(&here) {
            log::warn!(
                "this board has the data of a member that ran on another board: if that board still runs with the same data, \
                 stop one of the two now and clear its whole data directory: two boards must not run as one member"
            );
        }
        let places =
            kept.others.iter().flat_map(|value| Board::of_value(String::new(), value).urls).collect();
        if !here.is_empty() && kept.board != here {
            let noted = Origin { board: here, ..kept }.keep(folder);
            noted
                .unwrap_or_else(|why| log::warn!("cannot record that the data belongs to this board: {why}"));
        }
        places
    }

    /// Reads the file, and records this board's hardware if it names none yet. The key must be new or this board's own.
    pub(super) fn open(folder: &Path, hardware: &Hardware) -> Result<Origin, String> {
        let kept = Origin::read(folder)?;
        if !kept.board.is_empty() {
            return Ok(kept);
        }
        let origin = Origin { board: mark(hardware), ..kept };
        origin.keep(folder)?;
        Ok(origin)
    }

    /// Returns the discovery token that the board registered with, or an empty string if none is known.
    pub fn token(folder: &Path) -> String {
        Origin::read(folder).unwrap_or_default().token
    }

    fn read(folder: &Path) -> Result<Origin, String> {
        let Some(text) = file::read(folder, FILE)? else { return Ok(Origin::default()) };
        toml::from_str(&text).map_err(|_| {
            let path = folder.join(FILE);
            format!("{} is damaged: remove it if this board has never been another", path.display())
        })
    }

    /// Whether the file was written on other hardware. Returns false if either hardware ID is unknown.
    fn is_of_another(&self, here: &str) -> bool {
        !self.board.is_empty() && !here.is_empty() && self.board != here
    }

    fn keep(&self, folder: &Path) -> Result<(), String> {
        file::keep(folder, FILE, self)
    }

    pub(super) fn has_registered(&self, token: &str) -> bool {
        self.token == token
    }

    /// Persists that this board has registered, along with the other registered boards.
    pub(super) fn note(&mut self, folder: &Path, token: &str, others: &[&Board]) -> Result<(), String> {
        let line =
            |board: &&Board| board.urls.iter().map(|url| format!("{}={url}", board.name)).collect::<Vec<_>>();
        let others = others.iter().map(|board| line(board).join(",")).filter(|line| !line.is_empty());
        let noted = Origin { board: self.board.clone(), token: token.into(), others: others.collect() };
        if noted != *self {
            noted.keep(folder)?;
            *self = noted;
        }
        Ok(())
    }

    /// Undoes `note`: the registration was not made by this board.
    pub(super) fn take_back(&mut self, folder: &Path) -> Result<(), String> {
        *self = Origin { board: std::mem::take(&mut self.board), ..Origin::default() };
        self.keep(folder)
    }

    /// The boards that have registered with this token, as far as this board has seen.
    pub(super) fn others(&self, token: &str) -> Vec<Board> {
        let others = self.others.iter().filter(|_| self.has_registered(token));
        others.map(|value| Board::of_value(String::new(), value)).collect()
    }
}

/// Deletes the files that another board created. This may be interrupted at any point, so the order matters. The key is
/// deleted first, because this board must not use it. `origin.toml` is deleted last, because it marks the directory as
/// a copy.
fn clear(folder: &Path) -> io::Result<()> {
    unless_missing(fs::remove_file(folder.join(KEY_FILE)))?;
    sync_directory(folder)?;
    for entry in fs::read_dir(folder)? {
        let entry = entry?;
        match entry.file_type()?.is_dir() {
            _ if entry.file_name() == FILE => {}
            true => fs::remove_dir_all(entry.path())?,
            false => fs::remove_file(entry.path())?,
        }
    }
    sync_directory(folder)?;
    fs::remove_file(folder.join(FILE))?;
    fs::remove_dir(folder)
}

/// Returns the hardware ID in hexadecimal. It does not depend on the peer port.
fn mark(hardware: &Hardware) -> String {
    hex(hardware.mark(0))
}

#[cfg(test)]
mod tests {
    use super::*;

    const TOKEN: &str = "0123";

    fn is_there(folder: &Path) -> bool {
        folder.join("member.key").exists()
    }

    #[test]
    fn a_copied_card_gets_another_key() {
        let dir = tempfile::TempDir::new().expect("a temporary directory");
        let folder = dir.path().join("tls");
        let here = Hardware::called("here");
        Origin::of_blank(&folder, &here).expect("nothing is there");
        fs::create_dir(&folder).expect("room");
        fs::write(folder.join("member.key"), "").expect("room");
        Origin::open(&folder, &here).expect("room");
        for (hardware, stays) in [("here", true), ("", true), ("elsewhere", false)] {
            Origin::of_blank(&folder, &Hardware::called(hardware)).expect("it can be removed");
            assert_eq!(is_there(&folder), stays, "{hardware:?}");
        }
    }

    #[test]
    fn a_members_data_may_move() {
        let dir = tempfile::TempDir::new().expect("a temporary directory");
        let folder = dir.path();
        fs::write(folder.join("member.key"), "").expect("room");
        for hardware in ["here", "elsewhere", ""] {
            Origin::of_member(folder, &Hardware::called(hardware));
            assert!(is_there(folder));
        }
        assert_eq!(Origin::read(folder).expect("it is good").board, mark(&Hardware::called("elsewhere")));
    }

    #[test]
    fn an_unwritable_origin_stops_no_member() {
        let dir = tempfile::TempDir::new().expect("a temporary directory");
        let folder = dir.path();
        fs::write(folder.join(FILE), "board = 1").expect("room");
        Origin::of_member(folder, &Hardware::called("here"));
        fs::remove_file(folder.join(FILE)).expect("it is there");
        fs::create_dir(folder.join(FILE)).expect("room");
        Origin::of_member(folder, &Hardware::called("here"));
        Origin::of_member(&folder.join("missing"), &Hardware::called("here"));
    }

    /// After a power cut at any point, the remaining files are still marked as a copy. The key is deleted first.
    #[test]
    fn an_interrupted_clear_is_finished_later() {
        let dir = tempfile::TempDir::new().expect("a temporary directory");
        let folder = dir.path().join("tls");
        fs::create_dir(&folder).expect("room");
        Origin::open(&folder, &Hardware::called("elsewhere")).expect("room");
        fs::write(folder.join("ca.key"), "").expect("room");
        fs::create_dir(folder.join(KEY_FILE)).expect("room");
        let here = Hardware::called("here");
        Origin::of_blank(&folder, &here).expect_err("that is no file");
        assert!(folder.join("ca.key").exists() && folder.join(FILE).exists(), "the key goes first");
        fs::remove_dir(folder.join(KEY_FILE)).expect("it is there");
        Origin::of_blank(&folder, &here).expect("it can be removed");
        assert!(!folder.exists());
    }

    #[test]
    fn registered_boards_are_kept() {
        let dir = tempfile::TempDir::new().expect("a temporary directory");
        let folder = dir.path();
        let mut origin = Origin::open(folder, &Hardware::called("here")).expect("room");
        let other = Board::of_value("1".into(), "hall=https://10.0.0.2:2380,hall=https://[fd00::2]:2380");
        origin.note(folder, TOKEN, &[&other]).expect("room");
        let again = Origin::open(folder, &Hardware::called("here")).expect("it is good");
        assert!(again == origin && again.has_registered(TOKEN) && !again.has_registered("4567"));
        assert_eq!(again.others(TOKEN), [Board { id: String::new(), ..other.clone() }]);
        assert!(again.others("4567").is_empty());
        assert_eq!(Origin::of_member(folder, &Hardware::called("here")), other.urls);
        fs::write(folder.join(FILE), "board = 1").expect("room");
        assert!(Origin::of_blank(folder, &Hardware::called("here")).expect_err("damaged").contains(FILE));
    }
}
