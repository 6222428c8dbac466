//! Facts that keep outputs safe after a power cut, and that must be known without opening the
//! store. Each fact is an empty file, which needs no free block on the disk.

use std::collections::BTreeSet;
use std::fs::File;
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use rustix::fs::{AtFlags, Mode, OFlags, unlinkat};
use rustix::process::geteuid;
use solder_base::system::{create_private, sync_directory};
use solder_cluster::board::record;

/// One fact, which is true if its file exists. All methods block.
pub struct Marker {
    data_dir: PathBuf,
    name: String,
}

impl Marker {
    /// The cluster has rejected this board, for example because the board was removed.
    pub fn rejected(data_dir: &Path) -> Marker {
        Marker { data_dir: data_dir.to_owned(), name: "rejected".to_owned() }
    }

    /// When this output was last on, a deadline or an automation was going to switch it off. The
    /// marker stays while the output is off, so a thermostat writes it only once.
    pub(super) fn timed(data_dir: &Path, output: &str) -> Marker {
        Marker { data_dir: data_dir.to_owned(), name: format!("{output}{}", record::TIMED_SUFFIX) }
    }

    /// This output's program may have switched it on, and has not confirmed "off" since.
    pub fn left_on(data_dir: &Path, output: &str) -> Marker {
        Marker {
            data_dir: data_dir.to_owned(),
            name: format!("{output}{}", record::LEFT_ON_SUFFIX),
        }
    }

    /// Returns the outputs that have the marker `left_on`.
    pub(super) fn all_left_on(data_dir: &Path) -> BTreeSet<String> {
        let files = record::file_names(data_dir).unwrap_or_else(|error| {
            log::warn!("cannot read which outputs were left on: {error}");
            Vec::new()
        });
        let outputs = files.iter().filter_map(|file| file.strip_suffix(record::LEFT_ON_SUFFIX));
        outputs.map(str::to_owned).collect()
    }

    pub fn path(&self) -> PathBuf {
        self.data_dir.join(record::DIR).join(&self.name)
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
            return self.delete();
        }

        let dir = record::create_dir(&self.data_dir)?;
        create_private(&self.path())?.sync_all()?;
        sync_directory(&dir)
    }

    /// Root also does this, so nothing that the service's user controls may lead to another user's
    /// directory: neither a link, nor the name of an output in a state file.
    fn delete(&self) -> io::Result<()> {
        if self.name.contains('/') {
            return Err(io::ErrorKind::InvalidInput.into());
        }

        let dir = open_record_dir(&self.data_dir)?;
        unlinkat(&dir, &self.name, AtFlags::empty())?;
        dir.sync_all()
    }
}

/// Opens `past/`. It may be a link only if the data directory belongs to this user.
pub(super) fn open_record_dir(data_dir: &Path) -> io::Result<File> {
    let mut flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC;
    if data_dir.metadata()?.uid() != geteuid().as_raw() {
        flags |= OFlags::NOFOLLOW;
    }
    Ok(File::from(rustix::fs::open(data_dir.join(record::DIR), flags, Mode::empty())?))
}
