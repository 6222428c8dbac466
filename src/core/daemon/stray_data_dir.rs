//! Warns if the store is empty but another data directory is nearby. Changing --name, --data-dir or
//! the user selects a new directory, so the user may have meant the old one.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::{env, fs};

use solder_client::rpc::Condition;
use solder_client::rpc::conditions::OTHER_DATA_DIR;
use solder_config::{Sections, Settings};
use solder_datadir::board;
use solder_datadir::offline::find_store_use;

use crate::DEMO_PID_VAR;

/// The default for `--data-dir` is NAME.solder.
const EXTENSION: &str = "solder";

/// The data directory of the systemd unit.
const SYSTEM_DATA_DIR: &str = "/var/lib/solder";

/// The most directory entries to scan. This bounds the startup time in a directory with very many
/// files.
const SCANNED_MAX: usize = 1000;

/// The most directories that the warning lists.
const REPORTED_MAX: usize = 3;

/// Returns the warning, or `None` if this store has been used or no other data directory was found.
pub(super) fn warning(settings: &Settings) -> Option<Condition> {
    // A demo is meant to start empty, and its user does not choose the members' flags.
    if env::var_os(DEMO_PID_VAR).is_some() {
        return None;
    }

    let dir = &settings.data_dir;
    let others = other_data_dirs(dir, settings.sections);
    if others.is_empty() {
        return None;
    }
    if board::has_data(dir) && !is_unused(dir, settings.sections) {
        return None;
    }

    let mut fixes = Vec::new();
    for (path, name) in others.iter().take(REPORTED_MAX) {
        let path = path.display();
        fixes.push(format!(
            "to serve the data of member {name} in {path}, start with --data-dir={path}"
        ));
    }

    let details = format!("the store in {} was empty when this board started", dir.display());
    Some(OTHER_DATA_DIR.with(details, fixes.join("; ")))
}

fn is_unused(dir: &Path, sections: Sections) -> bool {
    let no_discovery_token = "";
    matches!(find_store_use(dir, no_discovery_token, sections.device_keys()), Ok(None))
}

/// Used data directories that no process has open, with the names of their members.
fn other_data_dirs(dir: &Path, sections: Sections) -> BTreeMap<PathBuf, String> {
    let own = fs::canonicalize(dir).ok();

    let mut found = BTreeMap::new();
    for candidate in candidates(dir) {
        let Ok(path) = fs::canonicalize(candidate) else { continue };
        if own.as_ref() == Some(&path) || found.contains_key(&path) {
            continue;
        }

        let Some(name) = board::member_name(&path) else { continue };
        if !board::is_in_use(&path) && !is_unused(&path, sections) {
            found.insert(path, name);
        }
    }
    found
}

/// Returns the paths next to `dir` or in the current directory that are named like data
/// directories, and the directory of the systemd unit.
fn candidates(dir: &Path) -> Vec<PathBuf> {
    let mut paths = Vec::new();
    if let Some(parent) = dir.parent() {
        paths.extend(data_dirs_in(parent));
    }
    if let Ok(current_dir) = env::current_dir() {
        paths.extend(data_dirs_in(&current_dir));
    }
    paths.push(PathBuf::from(SYSTEM_DATA_DIR));
    paths
}

fn data_dirs_in(dir: &Path) -> Vec<PathBuf> {
    let Ok(entries) = fs::read_dir(dir) else { return Vec::new() };

    let paths = entries.take(SCANNED_MAX).filter_map(Result::ok).map(|entry| entry.path());
    paths.filter(|path| path.extension().is_some_and(|extension| extension == EXTENSION)).collect()
}
