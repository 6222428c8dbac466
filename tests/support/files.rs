//! Lists, copies and inspects files.

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

/// Copies a directory recursively.
#[track_caller]
pub fn copy_dir(from: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap();
    for name in file_names(from) {
        let source = from.join(&name);
        if source.is_dir() {
            copy_dir(&source, &to.join(name));
        } else {
            fs::copy(source, to.join(name)).unwrap();
        }
    }
}

/// Returns the sorted names of the entries in a directory.
#[track_caller]
pub fn file_names(dir: &Path) -> Vec<String> {
    let mut names = BTreeSet::new();
    for entry in fs::read_dir(dir).unwrap() {
        names.insert(entry.unwrap().file_name().into_string().unwrap());
    }
    names.into_iter().collect()
}

/// Returns the permission bits, such as `0o600`.
#[track_caller]
pub fn permissions(path: &Path) -> u32 {
    fs::metadata(path).unwrap().permissions().mode() & 0o777
}
