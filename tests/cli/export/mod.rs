//! `solder export` and `solder import`, with real servers.

#[cfg(feature = "gpio")]
mod devices;
mod failures;
mod round_trip;
mod validation;

use std::collections::BTreeMap;

use serde_json::Value;

use super::board::Board;

type Keys = BTreeMap<Vec<u8>, Vec<u8>>;

/// Builds a file whose first entry is on line 4.
fn file<K: AsRef<str>>(prefix: &str, entries: &[(K, &str)]) -> String {
    let mut text = format!("format = 1\nprefix = {prefix:?}\n[keys]\n");
    for (key, value) in entries {
        text += &format!("{:?} = {value:?}\n", key.as_ref());
    }
    text + "[end]\n"
}

/// Entries from `PREFIX0000` on, with the value "new".
fn numbered(prefix: &str, count: usize) -> Vec<(String, &'static str)> {
    (0..count).map(|index| (format!("{prefix}{index:04}"), "new")).collect()
}

fn stored(board: &Board, prefix: &str) -> Keys {
    let rows = board.0.client().prefix(prefix.as_bytes()).expect("a range").kvs;
    rows.into_iter().map(|row| (row.key, row.value)).collect()
}

fn value(board: &Board, key: &str) -> Option<String> {
    let value = stored(board, key).remove(key.as_bytes())?;
    Some(String::from_utf8(value).expect("UTF-8"))
}

/// The outcome of `solder import -w json`. A report or an error that was not printed is null.
struct Import {
    report: Value,
    error: Value,
}

impl Import {
    fn run(board: &Board, file: impl AsRef<[u8]>, flags: &[&str]) -> Import {
        let args = [&["import", "-", "-w", "json"], flags].concat();
        let (status, stdout, stderr) = board.feed(&args, file.as_ref());

        let parse = |line: &str| serde_json::from_str(line).unwrap_or_else(|_| panic!("{line}"));
        let report = if stdout.is_empty() { Value::Null } else { parse(&stdout) };
        let last_line = stderr.lines().last().unwrap_or_default();
        let error = if status == 0 { Value::Null } else { parse(last_line)["error"].take() };
        assert_eq!(status == 0, error.is_null(), "{stderr}");
        Import { report, error }
    }

    /// Asserts success, and returns the numbers of created, updated and deleted keys.
    #[track_caller]
    fn counts(&self) -> [u64; 3] {
        assert_eq!(self.error, Value::Null);
        ["created", "updated", "deleted"].map(|field| self.report[field].as_u64().expect("a count"))
    }

    /// Asserts a failure with this code, and returns its message.
    #[track_caller]
    fn failed(&self, code: &str) -> &str {
        assert_eq!(self.error["code"], code, "{} {}", self.error, self.report);
        self.error["message"].as_str().expect("a message")
    }
}
