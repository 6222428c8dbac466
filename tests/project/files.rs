//! Lists and reads files. Relative paths start at the root of the repository.

use std::fs;
use std::path::{Path, PathBuf};

use test_support::repo_path;

/// Reads a file as text. Bytes that are not UTF-8 are replaced.
pub(super) fn read(path: impl AsRef<Path>) -> String {
    let path = repo_path(path);
    let bytes = fs::read(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
    String::from_utf8_lossy(&bytes).into_owned()
}

/// Returns the absolute paths of all files in a directory and its subdirectories, sorted.
pub(super) fn all_files(dir: impl AsRef<Path>) -> Vec<PathBuf> {
    let dir = repo_path(dir);
    let entries = fs::read_dir(&dir).unwrap_or_else(|error| panic!("{}: {error}", dir.display()));

    let mut files = Vec::new();
    for entry in entries {
        let path = entry.unwrap().path();
        if path.is_dir() {
            files.extend(all_files(path));
        } else {
            files.push(path);
        }
    }
    files.sort();
    files
}

/// Like [`all_files`], for the files with this extension.
pub(super) fn files_with_extension(dir: impl AsRef<Path>, extension: &str) -> Vec<PathBuf> {
    let mut files = all_files(dir);
    files.retain(|path| path.extension().is_some_and(|actual| actual == extension));
    files
}

/// Returns the path and the code of each Rust file in a directory, without the unit tests.
pub(super) fn sources_without_tests(dir: impl AsRef<Path>) -> Vec<(PathBuf, String)> {
    let mut sources = Vec::new();
    for path in files_with_extension(dir, "rs") {
        if !path.ends_with("tests.rs") {
            let code = strip_unit_tests(&read(&path)).to_owned();
            sources.push((path, code));
        }
    }
    sources
}

/// Removes the `tests` module, which is at the end of a file.
pub(super) fn strip_unit_tests(code: &str) -> &str {
    code.split_once("\nmod tests {").map_or(code, |(before, _)| before)
}
