//! The two files that hold the state of outputs. `solder_device_logic::controller::storage`
//! explains when they are written.
//!
//! `devices.toml` in the data directory is synced. It exists only while the board has state that
//! the cluster lacks, or a set point:
//!
//! ```toml
//! [outputs.lamp]
//! millionths = 1000000    # on
//! seen = 17               # the revision of the last command that has a result
//! version = 4             # increases with each change
//! ```
//!
//! `devices.live` has a checksum, and one line of JSON with all outputs. It is in systemd's
//! `RUNTIME_DIRECTORY` if there is one, and otherwise in the data directory. It is overwritten in
//! place and never synced, so it is valid only until the machine reboots.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, OpenOptions};
use std::io::Write as _;
use std::mem;
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, Once, PoisonError};

use rustix::process::geteuid;
use serde::{Deserialize, Serialize};
use solder_base::blocking::unblock;
use solder_base::system::runtime_directory;
use solder_datadir::board;
use solder_datadir::board::record::{CheckedFile, FileError, OUTPUTS, with_checksum};
use solder_device_logic::controller::{Changes, LeftOnOutputs, SavedOutputs, SavedState};

use super::encoded_map::{EncodedMap, json_with};
use super::markers::Marker;

const LIVE_FILE: &str = "devices.live";
const BOOT_ID_PATH: &str = "/proc/sys/kernel/random/boot_id";

/// The content of `devices.toml`.
#[derive(Default, Serialize, Deserialize)]
struct DurableFile {
    outputs: SavedOutputs,
}

/// The content of `devices.live`.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct LiveFile {
    /// The kernel's ID of the boot in which the file was written.
    boot: String,
    /// The ID of the member that wrote the file. Another member does not restore its outputs.
    member: String,
    /// The server has stopped, and all outputs that need it are at their safe level.
    /// `systemd/gpio.conf` reads this field too.
    pub(super) is_safe: bool,
    /// The outputs whose driver had failed when the server stopped.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) failed: Vec<String>,
    /// See `StateFiles::lacks_store`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    lacks_store: bool,
    pub(super) outputs: SavedOutputs,
}

impl LiveFile {
    fn to_json(&self) -> String {
        serde_json::to_string(self).expect("strings and numbers always serialize")
    }
}

/// Whether each marker must exist, by the name of its output.
#[derive(Default)]
struct Markers {
    left_on: BTreeMap<String, bool>,
    timed: BTreeMap<String, bool>,
}

/// The state of the outputs, as read from both files at startup.
pub(super) struct RestoredOutputs {
    /// The newest state of each output, under its current name.
    pub(super) newest: SavedOutputs,
    /// The content of `devices.toml`.
    pub(super) durable: SavedOutputs,
    /// `devices.toml` is damaged or unreadable.
    pub(super) is_durable_lost: bool,
    /// The outputs whose programs have not confirmed "off".
    pub(super) left_on: BTreeSet<String>,
    /// No server has recorded an output since the machine booted.
    pub(super) has_rebooted: bool,
    /// The previous server since the boot ran without its store.
    pub(super) lacked_store: bool,
}

/// Reads and writes both files. The methods block, unless they are async.
#[derive(Clone)]
pub(super) struct StateFiles {
    data_dir: PathBuf,
    live_path: PathBuf,
    boot: String,
    member: String,
    /// The server has started with failed storage, so its versions do not continue the store's.
    pub(super) lacks_store: bool,
    unwritten_markers: Arc<Mutex<Markers>>,
}

impl StateFiles {
    pub(super) fn new(data_dir: &Path, member: &str) -> StateFiles {
        let live_dir = runtime_directory().unwrap_or_else(|| data_dir.to_owned());
        let boot_id = fs::read_to_string(BOOT_ID_PATH).unwrap_or_default();

        StateFiles {
            data_dir: data_dir.to_owned(),
            live_path: live_dir.join(LIVE_FILE),
            boot: boot_id.trim().to_owned(),
            member: member.to_owned(),
            lacks_store: false,
            unwritten_markers: Arc::default(),
        }
    }

    pub(super) fn data_dir(&self) -> &Path {
        &self.data_dir
    }

    /// Reads both files. `renamed` maps the old names of outputs to their current names.
    pub(super) fn read(&self, renamed: &BTreeMap<String, String>) -> RestoredOutputs {
        let loaded = OUTPUTS.file(&self.data_dir).load_toml::<DurableFile>();
        let is_durable_lost = loaded.is_err();
        let durable = loaded.ok().flatten().unwrap_or_default().outputs;
        let live = self.read_live().filter(|live| live.member == self.member).unwrap_or_default();
        let has_rebooted = live.outputs.is_empty();

        let mut newest = SavedOutputs::new();
        let files = [durable.clone(), live.outputs];
        for (name, saved) in files.into_iter().flat_map(|file| with_new_names(file, renamed)) {
            if newest.get(&name).is_none_or(|other| other.version <= saved.version) {
                newest.insert(name, saved);
            }
        }
        RestoredOutputs {
            newest,
            durable,
            is_durable_lost,
            left_on: Marker::all_left_on(&self.data_dir),
            has_rebooted,
            lacked_store: live.lacks_store,
        }
    }

    /// Reads `devices.live`. `None`: it is missing, damaged, or from before the last reboot.
    pub(super) fn read_live(&self) -> Option<LiveFile> {
        let live: LiveFile = CheckedFile::at(self.live_path.clone()).load_unsynced()?;
        if live.boot.is_empty() || live.boot != self.boot {
            return None;
        }
        Some(live)
    }

    /// Applies changes to `live`, and returns the work that writes `devices.live`.
    pub(super) fn save(
        &self,
        live: &mut EncodedMap,
        changes: &Changes<SavedState>,
        left_on: LeftOnOutputs,
    ) -> impl Future<Output = ()> + use<> {
        live.update(changes, |saved| Some(saved));
        let outputs = live.to_json();
        let has_outputs = !live.is_empty();
        self.queue_markers(changes, left_on);

        let files = self.clone();
        unblock(move || {
            let empty = LiveFile { lacks_store: files.lacks_store, ..files.empty_live() };
            files.write_live_json(json_with(&empty, "outputs", &outputs), has_outputs);
        })
    }

    /// Writes the markers that `save` has queued, and then `devices.toml`, if there are `outputs`.
    /// An empty map deletes that file. Only errors of that file are returned.
    pub(super) fn save_durable(&self, outputs: Option<SavedOutputs>) -> Result<(), FileError> {
        self.write_markers();

        let Some(outputs) = outputs else { return Ok(()) };
        let file = OUTPUTS.file(&self.data_dir);
        if outputs.is_empty() { file.remove() } else { file.store_toml(&DurableFile { outputs }) }
    }

    /// Records that a server controls the outputs, so that they are not safe if it crashes.
    pub(super) fn mark_running(&self) {
        if let Some(live) = self.read_live() {
            self.write_live(&LiveFile { is_safe: false, ..live });
        }
    }

    /// Creates `devices.live` unless it exists, before a reload adds the first output.
    pub(super) fn create_live(&self) {
        // Appending cannot overwrite the lines of a concurrent `write`.
        let file =
            OpenOptions::new().append(true).create_new(true).mode(0o600).open(&self.live_path);

        // If this fails, so does the next `write`, which logs the error.
        if let Ok(mut file) = file {
            let _ = file.write_all(with_checksum(&(self.empty_live().to_json() + "\n")).as_bytes());
        }
    }

    /// Records the outputs that have failed. If there are none, `solder fail-safe` has nothing to
    /// do.
    pub(super) fn mark_stopped(&self, failed: Vec<String>) {
        if let Some(live) = self.read_live() {
            self.write_live(&LiveFile { is_safe: failed.is_empty(), failed, ..live });
        }
    }

    /// Records that all outputs are safe, even if no server has written the file since the boot.
    pub(super) fn mark_safe(&self) {
        // The server could not write to a file that `sudo solder fail-safe` has created.
        let dir = self.live_path.parent().and_then(|dir| fs::metadata(dir).ok());
        let owns_dir = dir.is_some_and(|dir| dir.uid() == geteuid().as_raw());
        if !owns_dir {
            return;
        }

        let live = self.read_live().unwrap_or_else(|| self.empty_live());
        self.write_live(&LiveFile { is_safe: true, ..live });
    }

    /// The markers (durable empty files) tell after a power cut which outputs were `timed`, and
    /// which programs have not confirmed "off".
    fn queue_markers(&self, changes: &Changes<SavedState>, left_on: LeftOnOutputs) {
        let mut markers = self.unwritten_markers();
        markers.left_on.extend(left_on);

        for (name, saved) in &changes.entries {
            // An output that is off keeps the marker of its last run.
            if saved.timed || saved.level().is_on() {
                markers.timed.insert(name.clone(), saved.timed);
            }
        }
    }

    /// The next save tries again to write a marker that has failed.
    fn write_markers(&self) {
        let mut markers = mem::take(&mut *self.unwritten_markers());

        markers.left_on.retain(|name, &mut is_left_on| {
            let result = Marker::left_on(&self.data_dir, name).set(is_left_on);
            let Err(error) = result else { return false };
            static LOGGED: Once = Once::new();
            LOGGED.call_once(|| log::warn!("cannot record whether {name} may be on: {error}"));
            true
        });
        markers.timed.retain(|name, &mut is_timed| {
            let Err(error) = Marker::timed(&self.data_dir, name).set(is_timed) else {
                return false;
            };
            static LOGGED: Once = Once::new();
            LOGGED.call_once(|| log::warn!("cannot record whether {name} has a timer: {error}"));
            true
        });

        // Markers that were queued in the meantime are newer than those that have failed.
        let mut queued = self.unwritten_markers();
        markers.left_on.append(&mut queued.left_on);
        markers.timed.append(&mut queued.timed);
        *queued = markers;
    }

    fn unwritten_markers(&self) -> MutexGuard<'_, Markers> {
        self.unwritten_markers.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn empty_live(&self) -> LiveFile {
        LiveFile { boot: self.boot.clone(), member: self.member.clone(), ..LiveFile::default() }
    }

    fn write_live(&self, live: &LiveFile) {
        self.write_live_json(live.to_json(), true);
    }

    /// Writes `devices.live`. Creates the file only if it `is_needed`.
    fn write_live_json(&self, json: String, is_needed: bool) {
        if !is_needed && !self.live_path.exists() {
            return;
        }

        let result = CheckedFile::at(self.live_path.clone()).write_unsynced(json);
        if is_needed && let Err(error) = result {
            static LOGGED: Once = Once::new();
            LOGGED.call_once(|| log::warn!("{error}. After a crash, timed outputs may stay on"));

            // An outdated file would hide a running deadline.
            let _ = fs::remove_file(&self.live_path);
        }
    }
}

/// Returns the states that the server of `data_dir` has recorded in memory, where a failed disk
/// cannot affect them. `None`: there is no record that is known to have all commands.
pub fn states_in_memory(data_dir: &Path, service_runtime_dir: &Path) -> Option<SavedOutputs> {
    let member = board::member_id(data_dir).ok()?.to_string();
    let mut dirs = runtime_directory().into_iter().chain([service_runtime_dir.to_owned()]);
    dirs.find_map(|dir| complete_states(&dir, &member))
}

fn complete_states(runtime_dir: &Path, member: &str) -> Option<SavedOutputs> {
    // A reboot empties the directory. In a container, the server may see another boot ID.
    let live: LiveFile = CheckedFile::at(runtime_dir.join(LIVE_FILE)).load_unsynced()?;

    // A server that has started on the failed disk may have lost earlier commands in a reboot.
    (live.member == member && !live.lacks_store).then_some(live.outputs)
}

/// The state of a renamed device replaces what a removed device has left under the new name.
pub(super) fn with_new_names<T>(
    mut outputs: BTreeMap<String, T>,
    renamed: &BTreeMap<String, String>,
) -> BTreeMap<String, T> {
    for (old, new) in renamed {
        if let Some(saved) = outputs.remove(old) {
            outputs.insert(new.clone(), saved);
        }
    }
    outputs
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lamp(version: u64) -> SavedOutputs {
        let wires = BTreeMap::from([("hall/switch".to_owned(), true)]).into();
        let state = SavedState { millionths: 1, seen: 17, version, wires, ..SavedState::default() };
        [("lamp".to_owned(), state)].into()
    }

    fn save(files: &StateFiles, all: SavedOutputs, durable: Option<SavedOutputs>) {
        let changes = Changes::complete(all);
        async_io::block_on(files.save(&mut EncodedMap::default(), &changes, LeftOnOutputs::new()));
        files.save_durable(durable).expect("free space");
    }

    #[test]
    fn a_marker_that_has_failed_is_written_with_the_change_of_another_output() {
        let dir = tempfile::TempDir::new().expect("a temporary directory");
        let files = StateFiles::new(dir.path(), "a");
        let obstacle = dir.path().join(board::record::DIR);
        fs::write(&obstacle, "").expect("free space");

        let pump = SavedState { timed: true, ..SavedState::default() };
        save(&files, [("pump".to_owned(), pump)].into(), None);
        assert!(!Marker::timed(dir.path(), "pump").is_set());

        fs::remove_file(obstacle).expect("the file exists");
        save(&files, lamp(1), None);
        assert!(Marker::timed(dir.path(), "pump").is_set());
    }

    #[test]
    fn reads_the_newest_valid_state() {
        let dir = tempfile::TempDir::new().expect("a temporary directory");
        let files = StateFiles::new(dir.path(), "a");
        let no_renames = BTreeMap::new();

        save(&files, lamp(1000), Some(lamp(3)));
        save(&files, lamp(4), None);

        let restored = files.read(&no_renames);
        assert_eq!(restored.newest, lamp(4));
        assert_eq!(restored.durable, lamp(3));

        let rebooted = StateFiles { boot: "after a reboot".into(), ..files.clone() };
        assert_eq!(rebooted.read(&no_renames).newest, lamp(3));

        let other_member = StateFiles::new(dir.path(), "another member");
        assert_eq!(other_member.read(&no_renames).newest, lamp(3));

        save(&files, lamp(4), Some(SavedOutputs::new()));
        assert!(!OUTPUTS.file(dir.path()).path().exists());
    }

    #[test]
    fn the_record_of_a_start_without_the_store_is_incomplete() {
        let dir = tempfile::TempDir::new().expect("a temporary directory");
        let mut files = StateFiles::new(dir.path(), "a");
        files.live_path = dir.path().join(LIVE_FILE);
        save(&files, lamp(1), None);
        assert_eq!(complete_states(dir.path(), "a"), Some(lamp(1)));

        files.lacks_store = true;
        save(&files, lamp(2), None);
        assert_eq!(complete_states(dir.path(), "a"), None);
    }

    #[test]
    fn missing_fields_have_their_defaults() {
        let text = "format = 1\n[outputs.lamp]\nmillionths = 1000000\nseen = 17\n";

        let dir = tempfile::TempDir::new().expect("a temporary directory");
        fs::write(dir.path().join("devices.toml"), text).expect("free space");

        let outputs = StateFiles::new(dir.path(), "a").read(&BTreeMap::new()).durable;

        let expected = SavedState { millionths: 1_000_000, seen: 17, ..SavedState::default() };
        assert_eq!(outputs["lamp"], expected);
    }
}
