//! Facts that keep outputs safe after a power cut, and that must be known without opening the
//! store.
//!
//! Each fact is an empty file, which needs no free block on the disk. The files are in the history
//! directory, because that is the only place where older versions accept files they do not know.

use std::fs::{self, DirBuilder};
use std::io;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

use solder_base::system::{create_private, sync_directory};

use super::history::HISTORY_DIR;

/// One fact, which is true if its file exists. All methods block.
pub struct Marker {
    dir: PathBuf,
    name: String,
}

impl Marker {
    /// The cluster has rejected this board, for example because the board was removed.
    pub fn rejected(data_dir: &Path) -> Marker {
        Marker { dir: data_dir.join(HISTORY_DIR), name: "rejected".to_owned() }
    }

    /// When this output was last on, a deadline or an automation was going to switch it off. The
    /// marker stays while the output is off, so a thermostat writes it only once.
    pub(super) fn timed(data_dir: &Path, output: &str) -> Marker {
        Marker { dir: data_dir.join(HISTORY_DIR), name: format!("{output}.timed") }
    }

    pub fn is_set(&self) -> bool {
        self.dir.join(&self.name).exists()
    }

    /// Durably sets or clears the marker. Writes nothing if it is unchanged.
    pub fn set(&self, is_set: bool) -> io::Result<()> {
        if self.is_set() == is_set {
            return Ok(());
        }

        let path = self.dir.join(&self.name);
        if is_set {
            DirBuilder::new().recursive(true).mode(0o700).create(&self.dir)?;
            create_private(&path)?.sync_all()?;
            sync_directory(&self.dir.join(".."))?;
        } else {
            fs::remove_file(path)?;
        }
        sync_directory(&self.dir)
    }
}
