//! The two files that hold the state of outputs. `device::controller::saved` explains when they are
//! written.
//!
//! `devices.toml` in the data directory is synced. It exists only while the board has state that
//! the cluster lacks:
//!
//! ```toml
//! format = 1
//! [outputs.lamp]
//! millionths = 1000000    # on
//! seen = 17
//! version = 4
//! ```
//!
//! `devices.live` is one line of JSON with all outputs. It is in systemd's `RUNTIME_DIRECTORY` if
//! there is one, and otherwise in the data directory. It is overwritten in place and never synced,
//! so it is valid only until the machine reboots.

use std::collections::BTreeMap;
use std::env;
use std::fs::{self, OpenOptions};
use std::io::{self, Write as _};
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::sync::Once;

use serde::{Deserialize, Serialize};
use solder_base::system::write_atomic;
use solder_control::device::controller::SavedOutputs;
use solder_node::board::file::{self, FileError};

use super::markers::Marker;

const DURABLE_FILE: &str = "devices.toml";
const FORMAT_VERSION: u32 = 1;
const LIVE_FILE: &str = "devices.live";
const BOOT_ID_PATH: &str = "/proc/sys/kernel/random/boot_id";

/// A failure to read or write `devices.toml`.
#[derive(Debug, thiserror::Error)]
pub(super) enum StateFileError {
    #[error(transparent)]
    Read(#[from] FileError),
    /// `message` comes from the TOML parser.
    #[error("{path} is damaged: {message}")]
    Damaged { path: PathBuf, message: String },
    #[error("{path} was written by a newer version of Solder")]
    NewerFormat { path: PathBuf },
    #[error("cannot write {path}: {error}")]
    Write { path: PathBuf, error: io::Error },
}

/// The content of `devices.toml`.
#[derive(Serialize, Deserialize)]
struct DurableFile {
    format: u32,
    #[serde(default)]
    outputs: SavedOutputs,
}

/// The content of `devices.live`.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct LiveFile {
    boot: String,
    member: String,
    /// The server has stopped, and all outputs that need it are at their safe level.
    /// `systemd/gpio.conf` reads this field too.
    pub(super) is_safe: bool,
    /// The outputs whose driver had failed when the server stopped.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) failed: Vec<String>,
    pub(super) outputs: SavedOutputs,
}

/// Reads and writes both files. All methods block.
#[derive(Clone)]
pub(super) struct StateFiles {
    data_dir: PathBuf,
    live: PathBuf,
    boot: String,
    member: String,
}

impl StateFiles {
    pub(super) fn new(data_dir: &Path, member: &str) -> StateFiles {
        // The directory belongs to another service if systemd has started a program that has
        // started this server.
        let runtime = env::var_os("RUNTIME_DIRECTORY").map(PathBuf::from);
        let live = runtime
            .filter(|path| path.ends_with("solder"))
            .unwrap_or(data_dir.to_owned())
            .join(LIVE_FILE);
        let boot = fs::read_to_string(BOOT_ID_PATH).unwrap_or_default().trim().to_owned();
        StateFiles { data_dir: data_dir.to_owned(), live, boot, member: member.to_owned() }
    }

    /// Returns the newest state of each output under its current name, and the content of the
    /// durable file.
    pub(super) fn read(&self, renamed: &BTreeMap<String, String>) -> (SavedOutputs, SavedOutputs) {
        let durable = self.read_durable().unwrap_or_else(|error| {
            log::warn!("{error}. Outputs start with the state stored in the cluster");
            SavedOutputs::new()
        });
        let live = self.read_live().filter(|live| live.member == self.member).unwrap_or_default();
        let mut newest = SavedOutputs::new();
        for (name, saved) in durable.clone().into_iter().chain(live.outputs) {
            let name = renamed.get(&name).cloned().unwrap_or(name);
            if newest.get(&name).is_none_or(|known| known.version <= saved.version) {
                newest.insert(name, saved);
            }
        }
        (newest, durable)
    }

    fn read_durable(&self) -> Result<SavedOutputs, StateFileError> {
        let path = self.data_dir.join(DURABLE_FILE);
        let Some(text) = file::read(&self.data_dir, DURABLE_FILE)? else {
            return Ok(SavedOutputs::new());
        };
        let durable: DurableFile = toml::from_str(&text).map_err(|error| {
            StateFileError::Damaged { path: path.clone(), message: error.message().to_owned() }
        })?;
        if durable.format != FORMAT_VERSION {
            return Err(StateFileError::NewerFormat { path });
        }
        Ok(durable.outputs)
    }

    /// Reads `devices.live`. `None`: it is missing, damaged, or from before the last reboot.
    pub(super) fn read_live(&self) -> Option<LiveFile> {
        let live: LiveFile =
            serde_json::from_str(fs::read_to_string(&self.live).ok()?.lines().next()?).ok()?;
        (live.boot == self.boot && !live.boot.is_empty()).then_some(live)
    }

    /// Writes `all` to `devices.live`, and `durable` to `devices.toml` if it is given. An empty
    /// `durable` deletes that file. Only errors of `devices.toml` are returned.
    pub(super) fn write(
        &self,
        all: SavedOutputs,
        durable: Option<SavedOutputs>,
    ) -> Result<(), StateFileError> {
        let live = LiveFile { outputs: all, ..self.empty_live() };
        self.write_live(&live, !live.outputs.is_empty());
        self.mark_timed_outputs(&live.outputs);

        let Some(outputs) = durable else { return Ok(()) };
        let path = self.data_dir.join(DURABLE_FILE);
        let written = if outputs.is_empty() {
            if path.exists() { fs::remove_file(&path) } else { Ok(()) }
        } else {
            let text = toml::to_string(&DurableFile { format: FORMAT_VERSION, outputs })
                .map_err(io::Error::other);
            text.and_then(|text| write_atomic(&path, &text))
        };
        written.map_err(|error| StateFileError::Write { path, error })
    }

    pub(super) fn mark_running(&self) {
        if let Some(live) = self.read_live() {
            self.write_live(&LiveFile { is_safe: false, ..live }, true);
        }
    }

    /// Records the outputs that have failed. If there are none, `solder fail-safe` has nothing to
    /// do.
    pub(super) fn mark_stopped(&self, failed: Vec<String>) {
        if let Some(live) = self.read_live() {
            self.write_live(&LiveFile { is_safe: failed.is_empty(), failed, ..live }, true);
        }
    }

    /// Records that all outputs are safe, even if no server has written the file since the boot.
    pub(super) fn mark_safe(&self) {
        // The server could not write to a file that `sudo solder fail-safe` has created.
        let dir = self.live.parent().and_then(|dir| fs::metadata(dir).ok());
        if dir.is_some_and(|dir| dir.uid() == rustix::process::geteuid().as_raw()) {
            let live = self.read_live().unwrap_or_else(|| self.empty_live());
            self.write_live(&LiveFile { is_safe: true, ..live }, true);
        }
    }

    fn mark_timed_outputs(&self, outputs: &SavedOutputs) {
        for (name, saved) in
            outputs.iter().filter(|(_, saved)| saved.timed || saved.level().is_on())
        {
            if let Err(error) = Marker::timed(&self.data_dir, name).set(saved.timed) {
                static LOGGED: Once = Once::new();
                LOGGED
                    .call_once(|| log::warn!("cannot record whether {name} has a timer: {error}"));
            }
        }
    }

    fn empty_live(&self) -> LiveFile {
        LiveFile { boot: self.boot.clone(), member: self.member.clone(), ..LiveFile::default() }
    }

    /// Creates the file only if it `is_needed`.
    fn write_live(&self, live: &LiveFile, is_needed: bool) {
        let line =
            serde_json::to_string(live).expect("strings and numbers always serialize") + "\n";
        // Truncating or renaming would make ext4 flush the file. Bytes after the first line are
        // ignored.
        let file = OpenOptions::new()
            .write(true)
            .create(is_needed)
            .truncate(false)
            .mode(0o600)
            .open(&self.live);
        if let Err(error) = file.and_then(|mut file| file.write_all(line.as_bytes()))
            && is_needed
        {
            static LOGGED: Once = Once::new();
            let path = self.live.display();
            LOGGED.call_once(|| {
                log::warn!("cannot write {path}: {error}. After a crash, timed outputs may stay on")
            });
            // An outdated file would hide a running deadline.
            drop(fs::remove_file(&self.live));
        }
    }
}

#[cfg(test)]
mod tests {
    use solder_control::device::controller::SavedState;

    use super::*;

    fn lamp(version: u64) -> SavedOutputs {
        let wires = [("hall/switch".to_owned(), true)].into();
        [(
            "lamp".to_owned(),
            SavedState { millionths: 1, seen: 17, version, wires, ..SavedState::default() },
        )]
        .into()
    }

    #[test]
    fn the_newest_state_is_read() {
        let dir = tempfile::TempDir::new().expect("a temporary directory");
        let files = StateFiles::new(dir.path(), "a");
        let read = |files: &StateFiles| files.read(&BTreeMap::new());
        files.write(lamp(1000), Some(lamp(3))).expect("free space");
        files.write(lamp(4), None).expect("free space");
        assert_eq!(read(&files), (lamp(4), lamp(3)));
        assert_eq!(read(&StateFiles { boot: "after a reboot".into(), ..files.clone() }).0, lamp(3));
        assert_eq!(read(&StateFiles::new(dir.path(), "another member")).0, lamp(3));
        files.write(lamp(4), Some(SavedOutputs::new())).expect("free space");
        assert!(!dir.path().join(DURABLE_FILE).exists());
    }

    #[test]
    fn a_file_of_an_older_version_is_read_and_a_damaged_one_is_named() {
        let dir = tempfile::TempDir::new().expect("a temporary directory");
        let read = |text: &str| {
            fs::write(dir.path().join(DURABLE_FILE), text).expect("free space");
            StateFiles::new(dir.path(), "a").read_durable()
        };
        let old = read("format = 1\n[outputs.lamp]\nmillionths = 1000000\nseen = 17\n")
            .expect("format 1");
        assert_eq!(
            old["lamp"],
            SavedState { millionths: 1_000_000, seen: 17, ..SavedState::default() }
        );
        for (text, expected) in
            [("format = ", "is damaged"), ("format = 2", "newer version"), ("", "is damaged")]
        {
            let error = read(text).unwrap_err().to_string();
            assert!(error.contains(DURABLE_FILE) && error.contains(expected), "{text}");
        }
    }
}
