//! Warns if the store is empty but another data directory is nearby. Changing --name, --data-dir or the user selects a
//! new directory, so the user may have meant the old one.

use std::{
    env, fs,
    path::{Path, PathBuf},
};

use solder_client::rpc::{Condition, conditions::OTHER_DATA_DIR};
use solder_node::member;

use crate::config::Settings;

/// The default for `--data-dir` is NAME.solder.
const ENDING: &str = "solder";

/// The data directory of the systemd unit.
const OF_THE_SYSTEM: &str = "/var/lib/solder";

/// The most directory entries to scan. This bounds the startup time in a directory with very many files.
const LISTED_MAX: usize = 1000;

/// The most directories that the warning lists.
const TOLD_MAX: usize = 3;

/// Returns the warning, or `None` if this store has been used or no other data directory was found.
pub(super) fn look(settings: &Settings) -> Option<Condition> {
    let dir = &settings.data_dir;
    let others = others(dir);
    if others.is_empty() || (member::has_data(dir) && !is_unused(dir)) {
        return None;
    }
    let told = others.iter().take(TOLD_MAX).map(|(path, name)| {
        let path = path.display();
        format!("{path} has the data of member {name}: to serve it, start with --data-dir={path}")
    });
    let details = format!("the store in {} was empty when this board started", dir.display());
    Some(OTHER_DATA_DIR.with(details, told.collect::<Vec<_>>().join("; ")))
}

fn is_unused(dir: &Path) -> bool {
    matches!(member::use_of(dir, ""), Ok(None))
}

/// Used data directories that no process has open, with the names of their members.
fn others(dir: &Path) -> Vec<(PathBuf, String)> {
    let here = env::current_dir().ok();
    let mut places: Vec<PathBuf> = dir.parent().into_iter().chain(here.as_deref()).flat_map(listed).collect();
    places.push(OF_THE_SYSTEM.into());
    let own = fs::canonicalize(dir).ok();
    let mut found = Vec::new();
    for place in places.iter().filter_map(|place| fs::canonicalize(place).ok()) {
        let is_known = Some(&place) == own.as_ref() || found.iter().any(|(known, _)| *known == place);
        let Some(name) = member::resident(&place).filter(|_| !is_known) else { continue };
        if !member::is_in_use(&place) && !is_unused(&place) {
            found.push((place, name));
        }
    }
    found.sort();
    found
}

fn listed(dir: &Path) -> Vec<PathBuf> {
    let files = fs::read_dir(dir).into_iter().flatten().take(LISTED_MAX).filter_map(Result::ok);
    let paths = files.map(|file| file.path());
    paths.filter(|path| path.extension().is_some_and(|ending| ending == ENDING)).collect()
}
