//! Checks that the identifiers, flags, error messages and condition codes in the documentation
//! exist in the code.
//!
//! A condition is a problem or state that `solder status` reports. A code span is text between
//! backticks in a Markdown page.

use std::collections::BTreeSet;
use std::path::Path;

use solder_client::rpc::conditions;
use tempfile::TempDir;
use test_support::{Cli, repo_path};

use super::{Page, all_pages, code_spans};
use crate::project::files::{all_files, files_with_extension, read};

const TROUBLESHOOTING: &str = "docs/operate/troubleshooting.md";

/// Identifiers that the pages for contributors cite from other projects.
const FOREIGN_IDENTIFIERS: [&str; 1] = ["mac80211_hwsim"];

/// A line that contains one of these texts is about the flags of another program.
const OTHER_PROGRAMS: &[&str] = &[
    "tar -",
    "apt ",
    "arm-toolchain ",
    "cargo ",
    "client-api ",
    "cross ",
    "exec curl ",
    "Start etcd with",
    "from etcd's",
    "docker ",
    "dpkg ",
    "dpkg-divert ",
    "podman ",
    "openapi-python-client ",
    "rustc ",
    "gpg ",
    "jq --unbuffered ",
    "nm -",
    "systemd-",
    "--etcd-",
    "maintenance/run.sh ",
    "prometheus.sh ",
    "--leader-elect-",
    "--providers.",
    "--swap-with-",
];

#[test]
fn identifiers_in_contributor_pages_exist() {
    let code = code_without_comments();
    let known = KnownNames::in_code(&code);

    let mut pages = files_with_extension("docs/internals", "md");
    pages.push(repo_path("CONTRIBUTING.md"));

    let mut missing = Vec::new();
    for page in pages {
        for span in code_spans(&read(&page)) {
            for name in identifiers(span) {
                if !known.has(name, span, &page) && !FOREIGN_IDENTIFIERS.contains(&name) {
                    missing.push(format!("{}: {name}", page.display()));
                }
            }
        }
    }
    assert!(missing.is_empty(), "the code has no such identifiers: {missing:#?}");
}

struct KnownNames<'a> {
    words: BTreeSet<&'a str>,
    traits: BTreeSet<&'a str>,
}

impl KnownNames<'_> {
    fn in_code(code: &str) -> KnownNames<'_> {
        let after_trait_keywords = code.split("trait ").skip(1);
        let traits = after_trait_keywords.filter_map(|rest| words(rest).next()).collect();
        KnownNames { words: words(code).collect(), traits }
    }

    /// Returns whether the code has a name that this code span of this page cites.
    fn has(&self, name: &str, span: &str, page: &Path) -> bool {
        if span.strip_prefix("impl ") == Some(name) {
            // A span such as `impl Disk` must name a trait, and not just any identifier.
            self.traits.contains(name)
        } else if page.ends_with("testing.md") {
            // This page lists filters for `cargo test`, which are parts of names.
            self.words.iter().any(|word| word.contains(name))
        } else {
            self.words.contains(name)
        }
    }
}

/// Returns the Rust code and the build scripts. Comment lines are omitted, because they can be as
/// outdated as a page.
fn code_without_comments() -> String {
    let mut paths = Vec::new();
    for dir in ["src", "tests"] {
        paths.extend(files_with_extension(dir, "rs"));
    }
    for dir in [".ci", ".github", "packaging"] {
        paths.extend(all_files(dir));
    }
    // This file lists names that the code does not define.
    paths.retain(|path| !path.ends_with(file!()));

    let mut code = String::new();
    for path in paths {
        // A crate is named after its folder.
        code += &format!("{}\n", path.display());
        for line in read(path).lines().map(str::trim_start) {
            if !line.starts_with("//") && !line.starts_with("# ") {
                code.push_str(line);
                code.push('\n');
            }
        }
    }

    // A scripted test of Raft is known by the name of its file.
    for script in all_files("tests/core/scripts/raft") {
        code.push_str(&format!("{}\n", script.display()));
    }
    code
}

fn words(text: &str) -> impl Iterator<Item = &str> {
    text.split(|c: char| !c.is_ascii_alphanumeric() && c != '_')
}

/// Returns the CamelCase and snake_case words in a code span, except in paths and file patterns.
fn identifiers(span: &str) -> impl Iterator<Item = &str> {
    let tokens = span.split_whitespace().filter(|token| !token.contains(['/', '*']));
    tokens.flat_map(words).filter(|word| is_camel_case(word) || word.contains('_'))
}

fn is_camel_case(word: &str) -> bool {
    word.starts_with(char::is_uppercase) && word.contains(char::is_lowercase)
}

/// Only the changelog may name these.
const REMOVED_FLAGS: &[&str] =
    &["--above", "--below", "--days", "--from", "--hold", "--no-while", "--until"];

#[test]
fn flags_in_pages_exist() {
    let man_pages = man_pages();
    let known = long_flags(&man_pages);

    for Page { path, text } in all_pages() {
        // The benchmarks have the flags of other programs, and the settings page lists etcd's.
        if path.ends_with("benchmarks.md") || path.ends_with("reference/settings.md") {
            continue;
        }

        for line in text.lines() {
            if OTHER_PROGRAMS.iter().any(|program| line.contains(program)) {
                continue;
            }
            // The generated pages of commands list aliases, which the man pages omit.
            let line = line.split_once(" Alias: `--").map_or(line, |(before, _)| before);
            let mut unknown: Vec<&str> = long_flags(line).difference(&known).copied().collect();
            if path.ends_with("CHANGELOG.md") {
                unknown.retain(|flag| !REMOVED_FLAGS.contains(flag));
            }
            assert!(unknown.is_empty(), "{}: no command has {unknown:?}: {line}", path.display());
        }
    }
}

/// Returns the man pages of all commands, without the roff escapes in and before flags.
pub(super) fn man_pages() -> String {
    let dir = TempDir::new().unwrap();
    Cli::new().ok(["man", dir.path().to_str().unwrap()]);

    let roff: String = files_with_extension(dir.path(), "1").iter().map(read).collect();
    roff.replace("\\-", "-").replace("\\fB", " ")
}

/// Returns the long flags in a text, such as `--data-dir` for `--data-dir=DIR`.
pub(super) fn long_flags(text: &str) -> BTreeSet<&str> {
    let words = text.split(|c: char| !c.is_ascii_alphanumeric() && c != '-');
    words
        .filter(|word| word.starts_with("--") && word[2..].starts_with(char::is_alphabetic))
        .collect()
}

/// The guide has tables whose first column quotes a message, with `..` for the parts that vary.
#[test]
fn error_messages_in_the_troubleshooting_guide_exist() {
    let code: String = files_with_extension("src", "rs").iter().map(read).collect();
    // Join the string literals that a backslash continues on the next line.
    let code: String = code.split("\\\n").map(str::trim_start).collect();

    let guide = read(TROUBLESHOOTING);
    let (_, tables) = guide.split_once("## Error messages").unwrap();
    let rows: Vec<&str> = tables.lines().filter(|line| line.starts_with("| `")).collect();
    assert!(!rows.is_empty(), "found no messages in {TROUBLESHOOTING}");

    for row in rows {
        let message = code_spans(row)[0];
        for part in message.split("..").map(str::trim) {
            assert!(code.contains(part), "no message in src/ contains {part:?}");
        }
    }
}

#[test]
fn troubleshooting_guide_has_one_entry_for_each_condition_code() {
    let guide = read(TROUBLESHOOTING);
    let mut entries: Vec<&str> =
        guide.lines().filter_map(|line| line.strip_prefix("### `")?.strip_suffix('`')).collect();
    entries.sort_unstable();

    let codes: BTreeSet<&str> = conditions::ALL.iter().map(|(code, _severity)| *code).collect();
    assert_eq!(entries, Vec::from_iter(codes));
}
