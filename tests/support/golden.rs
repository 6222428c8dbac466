//! Compares output with golden files, so that a change of wording is a diff to review and not a
//! test to edit. `UPDATE_GOLDENFILES=1` rewrites the files.
//!
//! Each source file has its own golden file. For example, the messages that a file `join.rs` checks
//! are in `join.golden`, each under its test and label:
//!
//! ```text
//! rejects_invalid_urls: no token
//!     Error: the URL has no token
//! ```

use std::collections::{BTreeMap, BTreeSet};
use std::panic::Location;
use std::path::Path;
use std::sync::{Mutex, PoisonError};
use std::{env, fs};

use crate::{failure, repo_path};

const INDENT: &str = "    ";

/// Asserts that a message has the wording in the golden file of the calling source file.
///
/// `label` tells apart the messages of one test. Temporary directories and the tests' ports are
/// replaced with placeholders. The caller must replace anything else that varies.
#[track_caller]
pub fn assert_message(label: &str, message: &str) {
    let path = repo_path(Location::caller().file()).with_extension("golden");
    // The test runner names each test's thread after the test.
    let full_name = failure::test_name().expect("only the test's own thread can check a message");
    let test = full_name.rsplit("::").next().unwrap_or_default();
    let heading = format!("{test}: {}", redact(label).replace('\n', "\\n"));
    let heading = heading.trim_end();
    let actual = redact(message).trim_end().to_owned();

    if should_update() {
        return update_message(&path, test, heading, actual);
    }

    let expected = read_messages(&path).remove(heading);
    assert!(
        expected.as_ref() == Some(&actual),
        "{heading:?} differs from {}.\nexpected:\n{}\nactual:\n{actual}\n\
         If the new message is right, run the test with UPDATE_GOLDENFILES=1.",
        path.display(),
        expected.as_deref().unwrap_or("(not recorded)"),
    );
}

/// Asserts that the output equals a whole file. `advice` is printed if they differ.
#[track_caller]
pub fn assert_file(path: impl AsRef<Path>, actual: &str, advice: &str) {
    let path = repo_path(path);
    if should_update() {
        return write(&path, actual);
    }
    compare_file(&path, actual, advice);
}

/// Like [`assert_file`], for what a released version wrote. Such a file is never updated.
#[track_caller]
pub fn assert_released_file(path: impl AsRef<Path>, actual: &str, advice: &str) {
    compare_file(&repo_path(path), actual, advice);
}

#[track_caller]
fn compare_file(path: &Path, actual: &str, advice: &str) {
    let expected =
        fs::read_to_string(path).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
    assert!(expected == actual, "{} differs:\n{}{advice}", path.display(), diff(&expected, actual));
}

/// Returns whether `UPDATE_GOLDENFILES=1` is set.
pub fn should_update() -> bool {
    env::var("UPDATE_GOLDENFILES").as_deref() == Ok("1")
}

/// Lists the lines that only one of the texts has.
fn diff(expected: &str, actual: &str) -> String {
    let mut diff = String::new();
    for (sign, text, other) in [('-', expected, actual), ('+', actual, expected)] {
        let other_lines: BTreeSet<&str> = other.lines().collect();
        for line in text.lines().filter(|line| !other_lines.contains(line)) {
            diff += &format!("{sign} {line}\n");
        }
    }
    diff
}

/// Replaces what differs between runs: the names of temporary directories, and five-digit ports on
/// the loopback address.
fn redact(text: &str) -> String {
    let temp_prefix = env::temp_dir().join(".tmp").display().to_string();
    // The `tempfile` crate names a directory `.tmp` plus six random characters.
    let text = replace_runs(text, &temp_prefix, 6, char::is_ascii_alphanumeric, "<tmp>");
    replace_runs(&text, "127.0.0.1:", 5, char::is_ascii_digit, "127.0.0.1:<port>")
}

/// Replaces each `prefix` that is followed by `length` matching characters, together with them.
fn replace_runs(
    text: &str,
    prefix: &str,
    length: usize,
    matches: fn(&char) -> bool,
    replacement: &str,
) -> String {
    let mut parts = text.split(prefix);
    let mut result = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        if part.chars().take_while(matches).count() >= length {
            result += replacement;
            result += &part[length..];
        } else {
            result += prefix;
            result += part;
        }
    }
    result
}

/// Returns the messages in a golden file by their heading.
fn read_messages(path: &Path) -> BTreeMap<String, String> {
    let text = fs::read_to_string(path).unwrap_or_default();
    let mut sections: Vec<(&str, Vec<&str>)> = Vec::new();
    for line in text.split('\n') {
        let is_heading = !line.is_empty() && !line.starts_with(INDENT);
        if is_heading {
            sections.push((line, Vec::new()));
        } else if let Some((_, lines)) = sections.last_mut() {
            lines.push(line.strip_prefix(INDENT).unwrap_or_default());
        }
    }

    let mut messages = BTreeMap::new();
    for (heading, lines) in sections {
        messages.insert(heading.to_owned(), lines.join("\n").trim_end().to_owned());
    }
    messages
}

fn update_message(path: &Path, test: &str, heading: &str, message: String) {
    // This set records the tests whose old messages have been deleted, which must happen only once
    // per test. Its lock also keeps two tests from rewriting one file at the same time.
    static UPDATED_TESTS: Mutex<BTreeSet<String>> = Mutex::new(BTreeSet::new());
    let mut updated_tests = UPDATED_TESTS.lock().unwrap_or_else(PoisonError::into_inner);

    let mut messages = read_messages(path);
    let is_first_message = updated_tests.insert(format!("{} {test}", path.display()));
    if is_first_message {
        messages.retain(|heading, _| !heading.starts_with(&format!("{test}:")));
    }
    if let Some(earlier) = messages.insert(heading.to_owned(), message.clone()) {
        assert_eq!(earlier, message, "{heading:?} is used for two different messages");
    }

    let mut sections = Vec::new();
    for (heading, message) in messages {
        let mut section = format!("{heading}\n");
        for line in message.split('\n') {
            section += &if line.is_empty() { "\n".to_owned() } else { format!("{INDENT}{line}\n") };
        }
        sections.push(section);
    }
    write(path, &sections.join("\n"));
}

fn write(path: &Path, text: &str) {
    fs::write(path, text).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
}
