//! The files `past/OUTPUT.restarts`, by which the controller recognizes a restart loop.
//!
//! The length of a file is the output's count. The file has no data, so it changes atomically and
//! needs no free block on the disk. All functions block.

use std::fs::{self, OpenOptions};
use std::io;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use solder_base::system::sync_directory;
use solder_cluster::board::record;
use solder_device_logic::controller::RestartCounts;

const SUFFIX: &str = ".restarts";

pub(super) fn read(data_dir: &Path) -> io::Result<RestartCounts> {
    let mut counts = RestartCounts::new();
    for file in record::file_names(data_dir)? {
        let Some(output) = file.strip_suffix(SUFFIX) else { continue };
        let length = path(data_dir, output).metadata()?.len();
        counts.insert(output.to_owned(), u32::try_from(length).unwrap_or(u32::MAX));
    }
    Ok(counts)
}

/// Creates the directory of the files in advance, because a full disk would not allow that.
pub(super) fn prepare(data_dir: &Path) -> io::Result<()> {
    if !data_dir.join(record::DIR).exists() {
        record::create_dir(data_dir)?;
    }
    Ok(())
}

/// Durably replaces all counts.
pub(super) fn write(data_dir: &Path, counts: &RestartCounts) -> io::Result<()> {
    prepare(data_dir)?;
    let stored = read(data_dir)?;
    for output in stored.keys().filter(|output| !counts.contains_key(*output)) {
        fs::remove_file(path(data_dir, output))?;
    }

    let mut options = OpenOptions::new();
    options.write(true).create(true).truncate(false).mode(0o600);
    let mut changed = Vec::new();
    for (output, &count) in counts {
        if stored.get(output) != Some(&count) {
            let file = options.open(path(data_dir, output))?;
            file.set_len(count.into())?;
            changed.push(file);
        }
    }

    // The syncs come last, so that one commit of the file system's journal covers all files.
    for file in changed {
        file.sync_all()?;
    }
    sync_directory(&data_dir.join(record::DIR))
}

fn path(data_dir: &Path, output: &str) -> PathBuf {
    data_dir.join(record::DIR).join(format!("{output}{SUFFIX}"))
}
