//! `solder export` writes keys to a TOML or JSON file, and `solder import` applies such a file.
//! With `--prune`, an import also deletes the keys below the file's prefix that the file lacks.

#[cfg(feature = "gpio")]
mod devices;
mod failures;
mod pasted;
mod plain;
mod round_trip;
mod validation;
mod values;

use std::collections::BTreeMap;

use serde_json::Value;
use test_support::{Cli, Server};

type Keys = BTreeMap<Vec<u8>, Vec<u8>>;

/// Builds an export file. Its first entry is on line 4. The last line, `[end]`, shows that the file
/// is complete.
fn export_file<K: AsRef<str>>(prefix: &str, entries: &[(K, &str)]) -> String {
    let mut text = format!("format = 1\nprefix = {prefix:?}\n[keys]\n");
    for (key, value) in entries {
        text += &format!("{:?} = {value:?}\n", key.as_ref());
    }
    text + "[end]\n"
}

/// Builds an export file without entries.
fn empty_export_file(prefix: &str) -> String {
    export_file::<&str>(prefix, &[])
}

/// Returns entries with the keys `PREFIX0000`, `PREFIX0001` and so on, and the value "new".
fn numbered_entries(prefix: &str, count: usize) -> Vec<(String, &'static str)> {
    (0..count).map(|index| (format!("{prefix}{index:04}"), "new")).collect()
}

fn stored_keys(server: &Server, prefix: &str) -> Keys {
    let kvs = server.client().get_prefix(prefix.as_bytes()).unwrap().kvs;
    kvs.into_iter().map(|kv| (kv.key, kv.value)).collect()
}

fn stored_value(server: &Server, key: &str) -> Option<String> {
    let kv = server.client().get(key.as_bytes()).unwrap().kvs.pop()?;
    Some(String::from_utf8(kv.value).unwrap())
}

/// Runs `solder import` with `file` as its standard input, whatever the result.
#[track_caller]
fn run_import(cli: &Cli, file: impl AsRef<[u8]>) -> ImportResult {
    run_import_with_flags(cli, file, "")
}

#[track_caller]
fn run_import_with_flags(cli: &Cli, file: impl AsRef<[u8]>, flags: &str) -> ImportResult {
    let output = cli.clone().stdin(file).run(format!("import - -w json {flags}"));

    let report = if output.stdout.is_empty() { Value::Null } else { output.json() };
    if output.is_success() {
        return ImportResult { report, error: Value::Null };
    }

    let last_line = output.stderr.lines().last().unwrap_or_default();
    let mut failure: Value = serde_json::from_str(last_line).expect(&output.stderr);
    assert!(failure["error"].is_object(), "{output:?}");
    ImportResult { report, error: failure["error"].take() }
}

/// The JSON that an import has printed. An import that fails halfway has a report and an error.
struct ImportResult {
    /// Null if the import was rejected before it had worked out which keys to change.
    report: Value,
    /// Null if the import has succeeded.
    error: Value,
}

impl ImportResult {
    #[track_caller]
    fn assert_ok(&self) {
        assert_eq!(self.error, Value::Null);
    }

    /// Asserts that the import has succeeded and changed this many keys.
    #[track_caller]
    fn assert_changes(&self, expected: Changes) {
        self.assert_ok();
        let count = |field: &str| self.report[field].as_u64().unwrap() as usize;
        let actual = Changes {
            created: count("created"),
            updated: count("updated"),
            deleted: count("deleted"),
        };
        assert_eq!(actual, expected);
    }

    /// Asserts that the import has failed with this code, and returns the error message.
    #[track_caller]
    fn assert_error(&self, code: &str) -> &str {
        assert_eq!(self.error["code"], code, "{} {}", self.error, self.report);
        self.error["message"].as_str().unwrap()
    }
}

/// The numbers of keys that an import has changed.
#[derive(Clone, Copy, Debug, PartialEq)]
struct Changes {
    created: usize,
    updated: usize,
    deleted: usize,
}

const NO_CHANGES: Changes = Changes { created: 0, updated: 0, deleted: 0 };
