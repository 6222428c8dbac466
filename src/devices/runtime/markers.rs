//! Facts that keep outputs safe after a power cut, and that must be known without opening the
//! store. Each fact is an empty file, which needs no free block on the disk.

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};

use solder_base::system::{act_as_owner, create_private, sync_directory};
use solder_datadir::board::record::{self, CheckedFile, Kind};

/// One fact, which is true if its file exists. All methods block.
pub struct Marker {
    data_dir: PathBuf,
    file: CheckedFile,
}

impl Marker {
    fn new(kind: Kind, data_dir: &Path, output: &str) -> Marker {
        // Root also clears markers, with names from a state file of the service's user.
        let file = kind.device_file(data_dir, &output.replace('/', "%"));
        Marker { data_dir: data_dir.to_owned(), file }
    }

    /// The cluster has rejected this board, for example because the board was removed.
    pub fn rejected(data_dir: &Path) -> Marker {
        Marker { data_dir: data_dir.to_owned(), file: record::REJECTED.file(data_dir) }
    }

    /// When this output was last on, a deadline or an automation was going to switch it off. The
    /// marker stays while the output is off, so a thermostat writes it only once.
    pub(super) fn timed(data_dir: &Path, output: &str) -> Marker {
        Marker::new(record::TIMED, data_dir, output)
    }

    /// This output's program may have switched it on, and has not confirmed "off" since.
    pub fn left_on(data_dir: &Path, output: &str) -> Marker {
        Marker::new(record::LEFT_ON, data_dir, output)
    }

    /// Returns the outputs that have the marker `left_on`.
    pub(super) fn all_left_on(data_dir: &Path) -> BTreeSet<String> {
        let outputs = record::LEFT_ON.devices(data_dir).unwrap_or_else(|error| {
            log::warn!("cannot read which outputs were left on: {error}");
            Vec::new()
        });
        outputs.into_iter().collect()
    }

    pub fn path(&self) -> PathBuf {
        self.file.path().to_owned()
    }

    pub fn is_set(&self) -> bool {
        self.path().exists()
    }

    /// Durably sets or clears the marker. Writes nothing if it is unchanged. Only the server may
    /// set a marker.
    pub fn set(&self, is_set: bool) -> io::Result<()> {
        if self.is_set() == is_set {
            return Ok(());
        }
        if !is_set {
            let _owner = act_as_owner(&self.data_dir)?;
            return Ok(self.file.remove()?);
        }

        let dir = record::create_dir(&self.data_dir)?;
        create_private(&self.path())?.sync_all()?;
        sync_directory(&dir)
    }
}
