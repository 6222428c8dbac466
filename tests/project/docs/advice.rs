//! Checks that every command and flag that a message recommends exists, for all messages at once.
//!
//! The string literals of the source cover every message, but have placeholders. The golden files
//! cover the messages that the tests have seen, with their real arguments. The spellings of
//! conditions and rules are checked in `src/devices/logic/tests/advice.rs`.

use std::collections::BTreeSet;
use std::path::PathBuf;

use super::names::{long_flags, man_pages};
use super::pasting::check_arguments;
use super::shell_words;
use crate::project::files::{files_with_extension, read, sources_without_tests};

/// A message may name a command without its arguments, as in "use `solder gpio set`".
const INCOMPLETE: [&str; 3] =
    ["required arguments were not provided", "requires a subcommand", "a value is required"];

/// A literal that contains one of these texts names a flag of another program, or a flag to omit.
const OTHER_FLAGS: [&str; 5] = ["systemctl", "curl ", "--format=%", "this is etcd", "omit --"];

#[test]
fn recommended_commands_are_accepted() {
    let mut texts = messages();
    for path in files_with_extension("tests", "golden") {
        texts.extend(read(&path).lines().map(|line| (path.clone(), line.to_owned())));
    }

    let mut checked = BTreeSet::new();
    let mut failures = Vec::new();
    for (path, text) in &texts {
        for command in recommended_commands(text) {
            if checked.insert(command.clone())
                && let Err(error) = check_command(&command)
            {
                failures.push(format!("{}: solder {command:?}: {error}", path.display()));
            }
        }
    }

    assert!(checked.len() > 200, "found only {} commands", checked.len());
    assert!(failures.is_empty(), "{} problems:\n{}", failures.len(), failures.join("\n"));
}

#[test]
fn recommended_flags_exist() {
    let man_pages = man_pages();
    let known = long_flags(&man_pages);

    let mut failures = Vec::new();
    for (path, text) in messages() {
        // A literal without a space is an argument, and not a message.
        if text.contains(' ') && !OTHER_FLAGS.iter().any(|name| text.contains(name)) {
            let unknown: Vec<&str> = long_flags(&text).difference(&known).copied().collect();
            if !unknown.is_empty() {
                failures.push(format!("{}: {unknown:?} in {text:?}", path.display()));
            }
        }
    }
    assert!(failures.is_empty(), "{} problems:\n{}", failures.len(), failures.join("\n"));
}

#[test]
fn finds_a_wrong_recommendation() {
    for (text, is_valid) in [
        ("run `solder gpio set {output} auto`", true),
        ("use `solder member remove`", true),
        ("run `sudo solder relaod`", false),
        ("run `solder member remove {name} --now`", false),
        ("run `solder get a b c`", false),
    ] {
        let [command] = &recommended_commands(text)[..] else { panic!("{text}") };
        assert_eq!(check_command(command).is_ok(), is_valid || !cfg!(feature = "gpio"), "{text}");
    }
}

/// Returns the arguments of each `solder` command between backticks.
fn recommended_commands(text: &str) -> Vec<Vec<String>> {
    let spans = text.split('`').skip(1).step_by(2).filter(|span| span.contains("solder "));
    let commands = spans.flat_map(|span| shell_words::commands(&fill_placeholders(span)));
    commands.filter(|words| words[0] == "solder").map(|words| words[1..].to_vec()).collect()
}

/// A placeholder that is a word becomes `PLACEHOLDER`. One at the end of a word may hold more
/// arguments, and is dropped.
fn fill_placeholders(span: &str) -> String {
    let mut filled = String::new();
    let mut rest = span;
    while let Some((before, after)) = rest.split_once('{') {
        filled += before;
        if filled.ends_with([' ', '=', '\'', '/']) {
            filled += "PLACEHOLDER";
        }
        rest = after.split_once('}').map_or("", |(_, rest)| rest);
    }
    filled + rest
}

fn check_command(args: &[String]) -> Result<(), String> {
    let Err(error) = check_arguments(args) else { return Ok(()) };
    let summary = error.split("\n\n").next().unwrap().replace('\n', " ");

    // Only the running program knows what a placeholder holds. It may be a subcommand or flags.
    let is_about_placeholder = summary.contains("PLACEHOLDER");
    let is_incomplete = INCOMPLETE.iter().any(|text| summary.contains(text));
    if is_about_placeholder || is_incomplete {
        return Ok(());
    }
    Err(summary)
}

/// Returns the string literals of the product, with their files.
fn messages() -> Vec<(PathBuf, String)> {
    let mut messages = Vec::new();
    for (path, code) in sources_without_tests("src") {
        if !path.components().any(|part| part.as_os_str() == "tests") {
            messages.extend(string_literals(&code).into_iter().map(|text| (path.clone(), text)));
        }
    }
    messages
}

fn string_literals(code: &str) -> Vec<String> {
    let lines = code.lines().filter(|line| !line.trim_start().starts_with("//"));
    let code = lines.collect::<Vec<_>>().join("\n").replace("'\"'", "' '").replace("'\\\"'", "' '");

    let mut literals = Vec::new();
    let mut rest = code.as_str();
    while let Some((before, after)) = rest.split_once('"') {
        let literal;
        (literal, rest) = if before.ends_with("r#") {
            after.split_once("\"#").map_or((String::new(), ""), |(raw, rest)| (raw.into(), rest))
        } else {
            unescape(after)
        };

        // `remedy::Setup` makes a command from these arguments.
        let call = before.trim_end_matches("format_args!(");
        let is_command = call.ends_with(".command(") || call.ends_with(".command_line(");
        literals.push(if is_command {
            format!("`solder {literal} --data-dir DIR`")
        } else {
            literal
        });
    }
    literals
}

/// Reads a literal up to its closing quote. Also returns the code after it.
fn unescape(text: &str) -> (String, &str) {
    let mut literal = String::new();
    let mut chars = text.chars();
    loop {
        match chars.next() {
            None | Some('"') => return (literal, chars.as_str()),
            Some('\\') => match chars.next() {
                Some('\n') => chars = chars.as_str().trim_start().chars(),
                Some('n') => literal.push('\n'),
                escaped => literal.extend(escaped),
            },
            Some(other) => literal.push(other),
        }
    }
}
