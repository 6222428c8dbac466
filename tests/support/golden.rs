//! Golden files: a test's output is stored beside it, so that changes are visible in the diff.

use std::path::Path;
use std::{env, fs};

/// Compares the output with what a released version wrote, which never changes.
pub fn released(path: impl AsRef<Path>, actual: &str, advice: &str) {
    compare(&Path::new(env!("CARGO_MANIFEST_DIR")).join(path), actual, advice);
}

/// Compares the output with the file, or writes the file if `UPDATE_GOLDENFILES=1`. `advice` is
/// printed if they differ.
pub fn check(path: impl AsRef<Path>, actual: &str, advice: &str) {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join(path);
    if env::var("UPDATE_GOLDENFILES").as_deref() == Ok("1") {
        return fs::write(&path, actual)
            .unwrap_or_else(|error| panic!("{}: {error}", path.display()));
    }
    compare(&path, actual, advice);
}

fn compare(path: &Path, actual: &str, advice: &str) {
    let golden =
        fs::read_to_string(path).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
    let missing = golden.lines().filter(|line| !actual.lines().any(|other| other == *line));
    let added = actual.lines().filter(|line| !golden.lines().any(|other| other == *line));
    let changes: Vec<String> = missing
        .map(|line| format!("- {line}"))
        .chain(added.map(|line| format!("+ {line}")))
        .collect();
    assert!(golden == actual, "{} differs:\n{}\n{advice}", path.display(), changes.join("\n"));
}
