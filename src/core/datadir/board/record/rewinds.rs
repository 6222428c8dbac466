//! Counts the *rewinds* of a data directory: the times that it has continued with a store that may
//! lack writes, as after a recovery or a salvage. Devices distrust their keys after each rewind.
//!
//! The count is the length of a file without data, so it changes atomically even on a full disk.

use std::fs::OpenOptions;
use std::io;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;

use solder_base::system::sync_directory;

use super::{REWINDS, create_dir};

pub fn rewinds(data_dir: &Path) -> u64 {
    REWINDS.file(data_dir).path().metadata().map_or(0, |file| file.len())
}

/// This must be durable before the older store can be opened.
pub fn count_rewind(data_dir: &Path) -> io::Result<()> {
    let dir = create_dir(data_dir)?;
    let mut options = OpenOptions::new();
    options.write(true).create(true).truncate(false).mode(0o600);

    let file = options.open(REWINDS.file(data_dir).path())?;
    file.set_len(file.metadata()?.len() + 1)?;
    file.sync_all()?;
    sync_directory(&dir)
}
