//! The *board part* of a full backup: everything about a board that is not in the store.
//!
//! ```text
//!   board --collect--> BoardPart --plan--> PartPlan --install--> another SD card
//!
//!   | `BoardPart` as one line of JSON | the content of each file, in order |
//! ```
//!
//! These bytes are stored in the snapshot's `envelope`.
//!
//! Root runs some of these files, so neither a client nor the service's user may choose them:
//!
//! - Root reads them from the local disk, and leaves out the content of rendered files.
//! - A directory of another user is read and written with that user's permissions (`entry`).
//! - What comes from the data directory goes only to the data directory (`record`).
//! - A backup that another user can change is rejected.

mod collect;
mod entry;
mod hostname;
mod install;
mod join_settings;
mod local_board;
mod plan;
mod record;
mod references;
mod relocation;
mod units;

use std::env;
use std::fs::{File, Metadata};
use std::io::{self, Read as _, Write};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use solder_cli_base::systemd::environment;
use solder_cli_base::systemd::settings::ENVIRONMENT_FILE;
use solder_cli_base::{CliError, CliResult, ErrorCode};
use solder_replica::snapshot::envelope;

use self::entry::{Entry, EntryKind, is_administrator};
pub use self::hostname::HostnameMismatch;
pub use self::install::Installation;
pub use self::local_board::LocalBoard;
pub use self::plan::{PartPlan, PartReport};
pub use self::record::{SavedRecord, Stage};
pub use self::references::JobParser;

#[derive(Serialize, Deserialize)]
pub struct BoardPart {
    pub record: SavedRecord,
    #[serde(default)]
    hostname: String,
    /// The board's settings rule out an invite URL.
    #[serde(default)]
    pub has_static_members: bool,
    config_dir: PathBuf,
    /// The main config file of a plain process. That of the service is `solder.toml`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    config_file: Option<PathBuf>,
    /// A directory comes before its files.
    entries: Vec<Entry>,
    /// The mode and owner of each rendered file, without its content. `solder render` keeps both,
    /// but would choose its own for a missing file.
    #[serde(default)]
    rendered: Vec<Entry>,
    /// Solder's optional units that are enabled.
    pub units: Vec<String>,
    pub not_saved: Vec<NotSaved>,
}

/// A file that the board needs, but that a restore does not bring back.
#[derive(Clone, PartialEq, Serialize, Deserialize, derive_more::Display)]
#[display("{path} ({reason})")]
pub struct NotSaved {
    path: String,
    reason: String,
}

impl NotSaved {
    fn new(path: &Path, reason: impl ToString) -> NotSaved {
        NotSaved { path: path.display().to_string(), reason: reason.to_string() }
    }
}

impl BoardPart {
    pub fn files(&self) -> Vec<&Path> {
        let files = self.entries.iter().filter(|entry| entry.kind != EntryKind::Directory);
        files.map(|entry| entry.path.as_path()).collect()
    }

    pub fn write(&self, out: &mut impl Write) -> io::Result<()> {
        let json = serde_json::to_string(self)? + "\n";
        let mut pieces = vec![json.as_bytes()];
        pieces.extend(self.entries.iter().map(|entry| entry.content.as_slice()));
        envelope::write(out, &pieces)
    }

    /// Reads the part of a full backup, to inspect it. Returns `None` for any other file.
    pub fn read(path: &Path) -> CliResult<Option<BoardPart>> {
        open_envelope(path).map(|file| BoardPart::read_envelope(file, path)).transpose()
    }

    /// Like `read`, for a part that is to be installed on `board`.
    pub fn read_for(board: &LocalBoard, path: &Path) -> CliResult<Option<BoardPart>> {
        let Some(file) = open_envelope(path) else { return Ok(None) };
        check_writers(path, &file.metadata()?)?;

        let mut part = BoardPart::read_envelope(file, path)?;
        part.relocate(board)?;
        Ok(Some(part))
    }

    /// Fails if the board needs an extension. A program without extensions would run it without
    /// its devices' limits, or without its services.
    pub(crate) fn reject_extensions(&self, path: &Path) -> CliResult {
        let needs_extensions = self.record.has_extension_data()
            || self.entries.iter().any(has_extension_settings)
            || self.units.iter().any(|unit| unit != units::BACKUP_TIMER);
        if !needs_extensions {
            return Ok(());
        }

        Err(CliError::other(format!(
            "{} contains devices, services or jobs, which this program does not support. Nothing \
             was changed\nUse `solder` instead",
            path.display()
        ))
        .with_code(ErrorCode::Unsupported))
    }

    fn read_envelope(mut file: File, path: &Path) -> CliResult<BoardPart> {
        let mut bytes = Vec::new();
        envelope::read(&mut file, path, |piece| bytes.extend_from_slice(piece))?;

        BoardPart::decode(&bytes).ok_or_else(|| {
            let path = path.display();
            CliError::other(format!("the board's files in {path} are invalid. Use another backup"))
                .with_code(ErrorCode::Corrupt)
        })
    }

    fn decode(bytes: &[u8]) -> Option<BoardPart> {
        let (json, mut contents) = bytes.split_at(memchr::memchr(b'\n', bytes)? + 1);
        let mut part: BoardPart = serde_json::from_slice(json).ok()?;

        for entry in &mut part.entries {
            if let EntryKind::File { size_bytes } = entry.kind {
                entry.content = contents.split_off(..size_bytes)?.to_vec();
            }
        }
        let is_valid = contents.is_empty()
            && part.record.is_valid()
            && part.units.iter().all(|unit| units::is_optional(unit));
        is_valid.then_some(part)
    }
}

fn has_extension_settings(entry: &Entry) -> bool {
    if entry.path == Path::new(ENVIRONMENT_FILE) {
        let variables = environment::parse_file(&entry.content).unwrap_or_default();
        return variables.keys().any(|name| solder_config::is_extension_variable(name));
    }

    let is_toml = entry.path.extension().is_some_and(|extension| extension == "toml");
    is_toml && solder_config::has_extension_settings(&entry.content)
}

/// Opens a full backup, and skips its magic number. The snapshot's reader reports any error.
pub(super) fn open_envelope(path: &Path) -> Option<File> {
    // Reading from a pipe would take the bytes away from that reader.
    if !path.is_file() {
        return None;
    }

    let mut file = File::open(path).ok()?;
    let mut magic = [0; envelope::MAGIC.len()];
    file.read_exact(&mut magic).ok()?;
    (magic == *envelope::MAGIC).then_some(file)
}

/// The file may also belong to the user who runs `sudo`, as it does after `scp`.
fn check_writers(path: &Path, file: &Metadata) -> CliResult {
    let sudo_user = env::var("SUDO_UID").ok().and_then(|uid| uid.parse::<u32>().ok());
    let is_own = is_administrator(file.uid()) || sudo_user == Some(file.uid());
    if is_own && file.mode() & 0o022 == 0 {
        return Ok(());
    }

    Err(CliError::other(format!(
        "other users can change {0}, and a full backup has files that root runs. If you trust the \
         file, use a private copy:\n  sudo install -m 600 '{0}' /root/solder.backup",
        path.display()
    ))
    .with_code(ErrorCode::PermissionDenied))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    /// Returns the part of a board with one file, after `edit` has changed its JSON.
    fn part(path: &str, content: &str, edit: fn(&mut Value)) -> BoardPart {
        let kind = json!({ "file": { "size_bytes": content.len() } });
        let mut part = json!({
            "record": { "id": "1", "name": "shed", "member": 1, "services": [], "files": {} },
            "config_dir": "/etc/solder",
            "entries": [{ "path": path, "user": "root", "group": "root", "mode": 0, "kind": kind }],
            "units": [units::BACKUP_TIMER],
            "not_saved": [],
        });
        edit(&mut part);
        BoardPart::decode(format!("{part}\n{content}").as_bytes()).unwrap()
    }

    #[test]
    fn a_program_without_extensions_rejects_devices_and_services() {
        const CONFIG: &str = "/etc/solder/solder.toml";
        let backup = Path::new("shed.backup");

        part(CONFIG, "name = 'shed'", |_| {}).reject_extensions(backup).unwrap();
        part(ENVIRONMENT_FILE, "SOLDER_VOTERS=3", |_| {}).reject_extensions(backup).unwrap();

        for part in [
            part(CONFIG, "[devices.pump]\nline = 'GPIO17'", |_| {}),
            part(CONFIG, "mqtt = 'mqtt://broker'", |_| {}),
            part(ENVIRONMENT_FILE, "SOLDER_GPIO_ALL=1", |_| {}),
            part(CONFIG, "", |part| part["record"]["services"] = json!(["web"])),
            part(CONFIG, "", |part| part["record"]["files"] = json!({ "past/pump.on": "" })),
            part(CONFIG, "", |part| part["units"] = json!(["solder-singleton@web.service"])),
        ] {
            let error = part.reject_extensions(backup).unwrap_err();
            assert!(error.to_string().ends_with("Use `solder` instead"), "{error}");
        }
    }
}
