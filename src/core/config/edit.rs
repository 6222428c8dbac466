//! Changes one setting in the text of a config file. Everything else is preserved, including
//! comments.

use solder_base::input;

use crate::Sections;
use crate::file::{self, FileEntry, FileError, LineError};

/// Returns the file's text with `key = "value"` set. It replaces the line that sets the key. If
/// there is none, the setting goes below a commented-out example of the key, or else at the end of
/// the top-level settings.
pub fn with_setting(
    file: &[u8],
    sections: Sections,
    key: &str,
    value: &str,
) -> Result<String, FileError> {
    let entries = file::parse_entries(file, sections)?;
    let existing_line = entries.iter().find(|entry| sets_key(entry, key)).map(|entry| entry.line);

    let text = input::decode_text(file)?;

    // Only simple YAML can be mixed with a line of TOML.
    for separator in [" = ", ": "] {
        let setting = format!("{key}{separator}{}", toml::Value::from(value));
        let mut lines: Vec<&str> = text.lines().collect();
        match existing_line {
            Some(line) => lines[line - 1] = &setting,
            None => lines.insert(insertion_index(&lines, key), &setting),
        }

        // If the old value had several lines, only the first has been replaced.
        let edited = lines.join("\n") + "\n";
        let after = file::parse_entries(edited.as_bytes(), sections);
        if after.is_ok_and(|after| changes_only_key(&entries, &after, key, value)) {
            return Ok(edited);
        }
    }

    let line = existing_line.unwrap_or(text.lines().count() + 1);
    Err(LineError::NotEditable { key: key.into() }.at(line))
}

/// Returns true if `entry` is the top-level setting `key`.
fn sets_key(entry: &FileEntry, key: &str) -> bool {
    entry.table.is_none() && entry.key.eq_ignore_ascii_case(key)
}

/// Returns the index at which to insert a new line that sets `key`.
fn insertion_index(lines: &[&str], key: &str) -> usize {
    // Everything after the first table header belongs to a table.
    let first_table = lines.iter().position(|line| line.trim_start().starts_with('['));
    let top_level = &lines[..first_table.unwrap_or(lines.len())];

    match top_level.iter().rposition(|line| is_example_of(line, key)) {
        Some(example) => example + 1,
        None => top_level.len(),
    }
}

/// Returns true if `line` is a commented-out example of `key`, such as `#discovery = ..`.
fn is_example_of(line: &str, key: &str) -> bool {
    let Some(comment) = line.trim_start().strip_prefix('#') else { return false };
    let Some(after_key) = comment.trim_start().strip_prefix(key) else { return false };
    after_key.trim_start().starts_with('=')
}

/// Returns true if `after` sets `key` to `value`, and otherwise has the same settings as `before`.
fn changes_only_key(before: &[FileEntry], after: &[FileEntry], key: &str, value: &str) -> bool {
    let new_entry = after.iter().find(|entry| sets_key(entry, key));
    let has_new_value = new_entry.is_some_and(|entry| entry.text == value);
    has_new_value && other_settings(after, key) == other_settings(before, key)
}

/// Returns all entries except `key`. Clears their line numbers, which an inserted line shifts.
fn other_settings(entries: &[FileEntry], key: &str) -> Vec<FileEntry> {
    entries
        .iter()
        .filter(|entry| !sets_key(entry, key))
        .map(|entry| FileEntry { line: 0, ..entry.clone() })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::section::tests::SECTIONS;

    #[test]
    fn replaces_or_inserts_one_line() {
        for (file, expected) in [
            ("", "discovery = \"u\"\n"),
            ("name = 'x'", "name = 'x'\ndiscovery = \"u\"\n"),
            (
                "a = 1 # one\ndiscovery = 'old'\n\n# end\n",
                "a = 1 # one\ndiscovery = \"u\"\n\n# end\n",
            ),
            ("DISCOVERY = old\r\nname = x\r\n", "discovery = \"u\"\nname = x\n"),
            (
                "# discovery: how\n#discovery = \"..\"\n\na = 1\n",
                "# discovery: how\n#discovery = \"..\"\ndiscovery = \"u\"\n\na = 1\n",
            ),
            (
                "a = 1\n[devices.lamp]\nline = 'x'\n",
                "a = 1\ndiscovery = \"u\"\n[devices.lamp]\nline = 'x'\n",
            ),
            ("#discovery-public = true\n", "#discovery-public = true\ndiscovery = \"u\"\n"),
        ] {
            let edited = with_setting(file.as_bytes(), SECTIONS, "discovery", "u").unwrap();
            assert_eq!(edited, expected, "{file:?}");
        }
    }

    #[test]
    fn rejects_multi_line_values_and_invalid_files() {
        let error = with_setting(b"a = 1\ndiscovery = '''\nold'''\n", SECTIONS, "discovery", "u")
            .expect_err("two lines");
        assert!(error.to_string().starts_with("line 2: cannot change `discovery`"), "{error}");

        let error = with_setting(b"a = 1\na = 2", SECTIONS, "discovery", "u").unwrap_err();
        assert_eq!(error.line(), Some(2));
    }
}
