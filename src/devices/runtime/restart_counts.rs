//! The files `past/OUTPUT.restarts`, by which the controller recognizes a restart loop.
//!
//! The length of a file is the output's count. The file has no data, so it changes atomically and
//! needs no free block on the disk. All functions block.
//!
//! If the disk rejects a write, the files go to systemd's `RUNTIME_DIRECTORY`, which is in memory.
//! There they count restarts but not reboots, so the uptime must rule out a loop of reboots.

use std::fs::{self, OpenOptions};
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::{env, io};

use solder_base::system::{if_exists, sync_directory};
use solder_base::types::scaled_timeout;
use solder_datadir::board::record;
use solder_datadir::clock::uptime;
use solder_device_logic::controller::{RestartCounts, Restarts};

pub(super) fn read(data_dir: &Path) -> io::Result<RestartCounts> {
    let in_memory = memory_dir(data_dir).filter(|dir| dir.exists());
    read_files(in_memory.as_deref().unwrap_or(data_dir))
}

/// Replaces all counts.
pub(super) fn write(data_dir: &Path, counts: &RestartCounts) -> io::Result<()> {
    let result = write_files(data_dir, counts);
    let Some(in_memory) = memory_dir(data_dir) else { return result };

    match result {
        Ok(()) => if_exists(fs::remove_dir_all(in_memory)).map(drop),
        Err(_) if uptime() >= scaled_timeout(Restarts::UNSAVED_HOLD) => {
            write_files(&in_memory, counts)
        }
        Err(error) => Err(error),
    }
}

/// Returns the stand-in for `data_dir`. Several servers may have inherited one runtime directory.
fn memory_dir(data_dir: &Path) -> Option<PathBuf> {
    let runtime_dir = PathBuf::from(env::var_os("RUNTIME_DIRECTORY")?);
    let id = fs::metadata(data_dir).ok()?;
    Some(runtime_dir.join(format!("solder-restarts-{}-{}", id.dev(), id.ino())))
}

fn read_files(data_dir: &Path) -> io::Result<RestartCounts> {
    let mut counts = RestartCounts::new();
    for output in record::RESTARTS.devices(data_dir)? {
        let length = path(data_dir, &output).metadata()?.len();
        counts.insert(output, u32::try_from(length).unwrap_or(u32::MAX));
    }
    Ok(counts)
}

fn write_files(data_dir: &Path, counts: &RestartCounts) -> io::Result<()> {
    let dir = record::create_dir(data_dir)?;
    let stored = read_files(data_dir)?;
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
    sync_directory(&dir)
}

fn path(data_dir: &Path, output: &str) -> PathBuf {
    record::RESTARTS.device_file(data_dir, output).path().to_owned()
}
