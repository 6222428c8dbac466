//! Checks that the code has no history. Only the modules that read old data, or that talk to the
//! previous release, may name a version of Solder.

use std::path::Path;

use solder_datadir::board::DATA_FORMAT;
use test_support::{assert_contains, repo_path};

use super::files::{all_files, read};

/// A module with one of these names converts local files, decodes replicated data, or serves a
/// rolling upgrade.
const EXEMPT_MODULES: [&str; 3] = ["migrate", "legacy", "previous_version"];

/// This file decides which versions may share a cluster.
const PROTOCOL_VERSIONS: &str = "src/core/peer/protocol/version.rs";

/// A number such as 0.4 is a version if one of these words precedes it.
const LEADING_WORDS: [&str; 9] =
    ["version", "versions", "release", "solder", "early", "before", "since", "until", "v"];

const HISTORICAL_PHRASES: [&str; 6] = [
    "older version",
    "older release",
    "older client",
    "older server",
    "older member",
    "early build",
];

/// This field of `member.toml` is part of the format.
const STORED_NAME: &str = "\"follows_older_version\"";

/// The store has versions of keys, which the phrases may also mean.
const KEY_VERSIONS: [&str; 2] = ["src/core/mvcc", "src/web_ui/key.rs"];

#[test]
fn only_migrations_and_decoders_name_a_version() {
    let mut found = Vec::new();
    for path in all_files("src").into_iter().filter(|path| !is_exempt(path)) {
        let words = split_words(&read(&path).replace(STORED_NAME, ""));
        let has_key_versions = KEY_VERSIONS.iter().any(|dir| path.starts_with(repo_path(dir)));

        let mut mentions = find_versions(&words);
        if !has_key_versions {
            mentions.extend(find_phrases(&words));
        }
        found.extend(mentions.iter().map(|text| format!("{}: {text}", path.display())));
    }

    assert!(
        found.is_empty(),
        "state the fact without the version, or move the code to one of {EXEMPT_MODULES:?}:\n{}",
        found.join("\n")
    );
}

#[test]
fn finds_versions_but_not_other_numbers() {
    let count = |text| {
        let words = split_words(text);
        find_versions(&words).len() + find_phrases(&words).len()
    };

    for text in [
        "/// Version\n/// 0.4 omits it.",
        "absent before 0.3,",
        "a list of 0.1.0 has none",
        "fn runs_v0_1()",
        "fn reads_version_0_4()",
        "Older\n// versions ignore it",
    ] {
        assert_eq!(count(text), 1, "{text}");
    }
    for text in ["0.5 s", "until 0.5 s", "127.0.0.1", "version 3.6", "solder version", "10.0.1.0"] {
        assert_eq!(count(text), 0, "{text}");
    }
}

#[test]
fn the_package_knows_the_data_format() {
    assert_eq!(DATA_FORMAT, 2, "preinst must save a backup, and prerm must refuse a downgrade");
    assert_contains(&read("packaging/debian/prerm"), "oldest_version=0.5.0");
}

fn is_exempt(path: &Path) -> bool {
    let relative = path.strip_prefix(repo_path("")).unwrap().with_extension("");
    let is_source = path.extension().is_some_and(|it| it == "rs" || it == "js" || it == "txt");
    !is_source
        || path.ends_with(PROTOCOL_VERSIONS)
        || relative.iter().any(|name| EXEMPT_MODULES.iter().any(|exempt| name == *exempt))
}

/// Returns the words and numbers in lower case, also those inside identifiers. `v0_4` gives `v` and
/// `0.4`.
fn split_words(text: &str) -> Vec<String> {
    let text = text.to_lowercase().replace("v0_", "v 0.").replace("version_0_", "version 0.");
    let words = text.split(|c: char| !c.is_ascii_alphanumeric() && c != '.');
    words.map(|word| word.trim_matches('.').to_owned()).filter(|word| !word.is_empty()).collect()
}

fn find_versions(words: &[String]) -> Vec<String> {
    let is_version = |[before, word, after]: &&[String; 3]| {
        let numbers: Result<Vec<u8>, _> = word.split('.').map(str::parse).collect();
        match numbers.as_deref() {
            Ok([0, 1..=9, _]) => true,
            Ok([0, 1..=9]) => LEADING_WORDS.contains(&&**before) && after != "s",
            _ => false,
        }
    };

    let padded = [&[String::new()], words, &[String::new()]].concat();
    padded.array_windows().filter(is_version).map(|words| words.join(" ")).collect()
}

fn find_phrases(words: &[String]) -> Vec<String> {
    let pairs = words.windows(2).map(|pair| pair.join(" "));
    pairs.filter(|pair| HISTORICAL_PHRASES.contains(&pair.trim_end_matches('s'))).collect()
}
