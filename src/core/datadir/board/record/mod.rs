//! The board's *record*: what it must remember whatever happens to its store. The record is the
//! directory `past/`, which every swap carries over to the new data, together with `services.toml`.
//!
//! The table below lists each [`Kind`] of small file, with its response to damage. Each is a
//! [`CheckedFile`], so one flipped bit loses nothing. A kind outside `past/` describes one store or
//! one key, and ends with it.
//!
//! These files are not in the table:
//!
//! | file | why | response to damage |
//! |---|---|---|
//! | `member.toml`, keys, certificates | they can be rebuilt | see `certificates` |
//! | `services.toml` | operators edit it, and each entry has a checksum | the entry is skipped and reported |
//! | `devices.live` | it has a checksum, but is never synced | as after a reboot |
//! | `past/outputs.json` | likewise | only the store says which outputs were off |
//! | `past/DATE`, `past/service-health.jsonl` | logs, which switch nothing | an invalid line is skipped |

mod check;
mod checked_file;
mod name;
mod rewinds;

use std::fs::{self, DirBuilder};
use std::io;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

use solder_base::system::{if_exists, sync_directory};

use self::Scope::{Backup, Board, Member};
pub use self::check::check;
pub use self::checked_file::{CheckedFile, FileError, RememberedFile};
pub use self::name::BoardName;
pub use self::rewinds::{count_rewind, rewinds};
pub use super::checksum_line::prepend as with_checksum;
use crate::migrate;

pub const DIR: &str = "past";
pub const SERVICES_FILE: &str = "services.toml";

/// Declares each kind as a constant, and lists them all in `KINDS`.
macro_rules! kinds {
    ($($name:ident = $path:literal, $scope:ident, $if_lost:expr;)*) => {
        $(pub const $name: Kind = Kind { path: $path, scope: $scope, if_lost: $if_lost };)*
        const KINDS: &[Kind] = &[$($name),*];
    };
}

kinds! {
    GUARDS = "past/guards.json", Backup, Some("outputs stay off until this board has a quorum");
    PROGRAMS = "past/programs.json", Backup, Some("a renamed program counts as a new device");
    RENAMED = "past/*.renamed", Backup, Some("the renamed device may count as a new device");
    CHIPS = "past/chips.json", Backup, Some("a line may be taken for that of another chip");
    SETTINGS = "past/settings.json", Backup, Some("the server writes it again when it starts");
    LEFT_ON = "past/*.on", Backup, None;
    TIMED = "past/*.timed", Backup, None;

    NAME = "past/name.toml", Board, Some("the board may join under its hostname");
    JOINED = "past/joined.json", Board, Some("the board forgets the hosts and mDNS of its join URL");
    DEFINED = "past/defined.json", Board, Some("a deleted output's rules may not be paused");
    DRAINS = "past/drains.json", Board, Some("drains from before a restore or join end");
    EXPIRED = "past/expired-tokens", Board, Some("tokens that expire are rejected until a quorum");
    WEAR = "past/wear.json", Board, Some("the measurement of wear starts again");

    ACCESS = "past/saved-access", Member, Some("only an intact store admits clients");
    RULES = "past/rules.json", Member, Some("rules run only with an intact store");
    REPAIRS = "past/repair.toml", Member, Some("the count of repairs starts again");
    RESTORED = "past/restored", Member, Some("a repeated restore starts from the beginning");
    REMOVED = "past/removed.json", Member, Some("a purge warns as if the board were a member");
    PENDING_JOIN = "past/join.json", Member, Some("`solder join` must be repeated");
    UNFINISHED_RESTORE = "past/unfinished-restore", Member, None;
    REJECTED = "past/rejected", Member, None;
    REWINDS = "past/rewinds", Member, None;
    RESTARTS = "past/*.restarts", Member, None;

    OUTPUTS = "devices.toml", Member, Some("outputs in doubt start at their safe level");
    COMPACTION = "db/compaction.toml", Member, Some("automatic compaction is delayed");
    CONFLICTS = "db/conflicts.json", Member, Some("a conflict may go unnoticed for a while");
    FORMER_CLUSTER = "db/former-cluster.json", Member, Some("a split may go unnoticed");
    KEY_ORIGIN = "tls/origin.toml", Member, Some("a copied SD card may go unnoticed");
    FORMATION = "tls/formation.toml", Member, Some("the board does not found its cluster");
}

/// The kinds that restrict or switch an output. They exist only if the board has had an output.
/// `DRAINS` is not among them, because a restore writes it on a board without services too.
const OUTPUT_KINDS: [Kind; 5] = [GUARDS, LEFT_ON, TIMED, RULES, OUTPUTS];

/// How long a file applies.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Scope {
    /// Until the board becomes another member.
    Member,
    /// For as long as the board has this disk.
    Board,
    /// On a new disk too, so a full backup includes the file.
    Backup,
}

#[derive(Clone, Copy)]
pub struct Kind {
    /// Relative to the data directory. `*` stands for the name of a device.
    pub(crate) path: &'static str,
    scope: Scope,
    /// What happens if the content is lost. `None`: only the file's name and length count, so that
    /// writing it needs no free block.
    if_lost: Option<&'static str>,
}

impl Kind {
    pub fn file(self, data_dir: &Path) -> CheckedFile {
        CheckedFile::at(migrate::record::locate(data_dir, self.path))
    }

    pub fn device_file(self, data_dir: &Path, device: &str) -> CheckedFile {
        CheckedFile::at(data_dir.join(self.path.replace('*', device)))
    }

    /// Lists the devices that have a file of this kind.
    pub fn devices(self, data_dir: &Path) -> io::Result<Vec<String>> {
        let paths = list(data_dir)?;
        Ok(paths.iter().filter_map(|path| self.device(path)).map(str::to_owned).collect())
    }

    fn device(self, path: &Path) -> Option<&str> {
        let (prefix, suffix) = self.path.split_once('*')?;
        path.to_str()?.strip_prefix(prefix)?.strip_suffix(suffix)
    }

    pub fn matches(self, path: &Path) -> bool {
        path == Path::new(self.path) || self.device(path).is_some()
    }

    fn of(path: &Path) -> Option<&'static Kind> {
        KINDS.iter().find(|kind| kind.matches(path))
    }
}

/// Lists the files of the record, relative to `data_dir`.
pub fn list(data_dir: &Path) -> io::Result<Vec<PathBuf>> {
    let mut paths = Vec::new();
    if data_dir.join(SERVICES_FILE).exists() {
        paths.push(PathBuf::from(SERVICES_FILE));
    }
    for entry in if_exists(fs::read_dir(data_dir.join(DIR)))?.into_iter().flatten() {
        paths.push(Path::new(DIR).join(entry?.file_name()));
    }
    Ok(paths)
}

/// Lists the files that only a program with devices and services can honour, relative to `data_dir`
/// and sorted. Logs and other files that switch nothing are left out.
pub fn extension_files(data_dir: &Path) -> io::Result<Vec<PathBuf>> {
    let mut paths = list(data_dir)?;
    if data_dir.join(OUTPUTS.path).try_exists()? {
        paths.push(PathBuf::from(OUTPUTS.path));
    }

    paths.retain(|path| {
        path == Path::new(SERVICES_FILE) || OUTPUT_KINDS.iter().any(|kind| kind.matches(path))
    });
    paths.sort();
    Ok(paths)
}

/// Returns the scope of a path from [`list`].
pub fn scope(path: &Path) -> Scope {
    let default = if path == Path::new(SERVICES_FILE) { Backup } else { Board };
    Kind::of(path).map_or(default, |kind| kind.scope)
}

/// Returns whether a path from [`list`] has the format of a [`CheckedFile`].
pub fn is_checked(path: &Path) -> bool {
    Kind::of(path).is_some_and(|kind| kind.if_lost.is_some())
}

/// Durably creates [`DIR`] if it is missing, and returns its path.
pub fn create_dir(data_dir: &Path) -> io::Result<PathBuf> {
    let dir = data_dir.join(DIR);
    ensure_dir(&dir)?;
    Ok(dir)
}

fn ensure_dir(dir: &Path) -> io::Result<()> {
    if dir.exists() {
        return Ok(());
    }
    DirBuilder::new().recursive(true).mode(0o700).create(dir)?;
    sync_directory(dir.parent().unwrap_or(dir))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lists_only_the_files_that_bind_devices_or_services() {
        let temp = tempfile::TempDir::new().unwrap();
        let dir = temp.path();
        assert!(extension_files(&dir.join("missing")).unwrap().is_empty());

        create_dir(dir).unwrap();
        for path in ["devices.live", "past/outputs.json", "past/2027-01-02", NAME.path, DRAINS.path]
        {
            fs::write(dir.join(path), "").unwrap();
        }
        assert!(extension_files(dir).unwrap().is_empty());

        let binding = [
            "devices.toml",
            "past/guards.json",
            "past/pump.on",
            "past/pump.timed",
            "past/rules.json",
            "services.toml",
        ];
        for path in binding {
            fs::write(dir.join(path), "").unwrap();
        }
        assert_eq!(extension_files(dir).unwrap(), binding.map(PathBuf::from));
    }
}
