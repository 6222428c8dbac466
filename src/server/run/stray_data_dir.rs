//! Warns if the store is empty but another data directory is nearby. Changing --name, --data-dir or
//! the user selects a new directory, so the user may have meant the old one.

use std::path::{Path, PathBuf};
use std::{env, fs};

use solder_client::rpc::Condition;
use solder_client::rpc::conditions::OTHER_DATA_DIR;
use solder_edge::DeviceKeyLayout;
use solder_node::board;
use solder_node::startup::find_store_use;

use crate::config::Settings;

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
    let dir = &settings.data_dir;
    let others = other_data_dirs(dir);
    if others.is_empty() || (board::has_data(dir) && !is_unused(dir)) {
        return None;
    }
    let hints = others.iter().take(REPORTED_MAX).map(|(path, name)| {
        let path = path.display();
        format!("to serve the data of member {name} in {path}, start with --data-dir={path}")
    });
    let details = format!("the store in {} was empty when this board started", dir.display());
    Some(OTHER_DATA_DIR.with(details, hints.collect::<Vec<_>>().join("; ")))
}

fn is_unused(dir: &Path) -> bool {
    let no_discovery_token = "";
    matches!(find_store_use(dir, no_discovery_token, &DeviceKeyLayout), Ok(None))
}

/// Used data directories that no process has open, with the names of their members.
fn other_data_dirs(dir: &Path) -> Vec<(PathBuf, String)> {
    let cwd = env::current_dir().ok();
    let nearby = dir.parent().into_iter().chain(cwd.as_deref()).flat_map(data_dirs_in);
    let candidates = nearby.chain([PathBuf::from(SYSTEM_DATA_DIR)]);
    let own = fs::canonicalize(dir).ok();
    let mut found = Vec::new();
    for path in candidates.filter_map(|path| fs::canonicalize(path).ok()) {
        let is_duplicate =
            Some(&path) == own.as_ref() || found.iter().any(|(seen, _)| *seen == path);
        let Some(name) = board::member_name(&path).filter(|_| !is_duplicate) else { continue };
        if !board::is_in_use(&path) && !is_unused(&path) {
            found.push((path, name));
        }
    }
    found.sort();
    found
}

fn data_dirs_in(dir: &Path) -> Vec<PathBuf> {
    let files = fs::read_dir(dir).into_iter().flatten().take(SCANNED_MAX).filter_map(Result::ok);
    let paths = files.map(|file| file.path());
    paths.filter(|path| path.extension().is_some_and(|extension| extension == EXTENSION)).collect()
}
