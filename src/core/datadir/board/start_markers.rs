//! Records the starts that `member.toml` lacks because the disk is full. Each is an empty file,
//! which needs no free block:
//!
//! ```text
//!   data-dir/db/start-1f-9c0e5d2b7a41f386      the start's number and mark, as in `member.toml`
//! ```
//!
//! The files are not in `past/`, because a restart loop must not use up the directory entries that
//! the markers of outputs need.

use std::path::{Path, PathBuf};
use std::{fs, io};

use solder_base::system::{create_private, if_exists, sync_directory};
use solder_base::types::{ProcessStart, StartHistory};

use super::identity::{format_start, parse_start};

const PREFIX: &str = "start-";

/// Returns `saved`, followed by the later starts that have a marker in `dir`.
pub(super) fn complete(dir: &Path, saved: &StartHistory) -> io::Result<StartHistory> {
    let mut later = list(dir)?;
    later.retain(|start| start.number > saved.last().number);
    later.sort_by_key(|start| start.number);
    Ok(StartHistory::new(saved.iter().chain(later)))
}

/// Returns once the marker is durable.
pub(super) fn create(dir: &Path, start: ProcessStart) -> io::Result<()> {
    create_private(&path(dir, start))?.sync_all()?;
    sync_directory(dir)
}

/// Removes the markers of all starts other than `needed`. A marker that a power cut brings back is
/// harmless, so this does not sync.
pub(super) fn retain(dir: &Path, needed: &[ProcessStart]) -> io::Result<()> {
    for start in list(dir)? {
        if !needed.contains(&start) {
            fs::remove_file(path(dir, start))?;
        }
    }
    Ok(())
}

fn list(dir: &Path) -> io::Result<Vec<ProcessStart>> {
    let mut starts = Vec::new();
    for entry in if_exists(fs::read_dir(dir))?.into_iter().flatten() {
        let name = entry?.file_name();
        starts.extend(name.to_string_lossy().strip_prefix(PREFIX).and_then(parse_start));
    }
    Ok(starts)
}

fn path(dir: &Path, start: ProcessStart) -> PathBuf {
    dir.join(format!("{PREFIX}{}", format_start(start)))
}
