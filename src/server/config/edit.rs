//! Changes one setting in the text of a config file. Everything else is preserved, including
//! comments.

use solder_base::input;

use super::file::{self, FileEntry, FileError, LineError};

/// Returns the file's text with `key = "value"` set. It replaces the line that sets the key. If
/// there is none, the setting goes below a commented-out example of the key, or else at the end of
/// the top-level settings.
pub fn with_setting(file: &[u8], key: &str, value: &str) -> Result<String, FileError> {
    let is_key = |entry: &&FileEntry| entry.table.is_none() && entry.key.eq_ignore_ascii_case(key);
    let entries = file::parse_entries(file)?;
    let text = input::decode_text(file)?;
    let mut lines: Vec<&str> = text.lines().collect();
    let setting = format!("{key} = {}", toml::Value::from(value));
    let index = entries.iter().find(is_key).map(|entry| entry.line - 1);
    match index {
        Some(index) => lines[index] = &setting,
        None => {
            // Everything after the first table header belongs to a table, so insert before it.
            let end = lines
                .iter()
                .position(|line| line.trim_start().starts_with('['))
                .unwrap_or(lines.len());
            let example = lines[..end].iter().rposition(|line| is_example_of(line, key));
            lines.insert(example.map_or(end, |example| example + 1), &setting);
        }
    }
    let changed = lines.join("\n") + "\n";
    // Only the first line of a multi-line value was replaced. Parse the result to check that
    // nothing else changed.
    let others = |entries: Vec<FileEntry>| -> Vec<_> {
        let others = entries.into_iter().filter(|entry| !is_key(&entry));
        others.map(|entry| (entry.table, entry.key, entry.text)).collect()
    };
    let is_intact = file::parse_entries(changed.as_bytes()).is_ok_and(|new| {
        new.iter().find(is_key).is_some_and(|entry| entry.text == value)
            && others(new) == others(entries)
    });
    if is_intact {
        return Ok(changed);
    }
    let line = index.map_or(lines.len(), |index| index + 1);
    Err(LineError::NotEditable { key: key.into() }.at(line))
}

/// Returns true if `line` is a commented-out example of `key`, such as `#discovery = ..`.
fn is_example_of(line: &str, key: &str) -> bool {
    let setting = line.trim_start().strip_prefix('#').map(str::trim_start);
    setting
        .and_then(|line| line.strip_prefix(key))
        .is_some_and(|rest| rest.trim_start().starts_with('='))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_line_changes() {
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
            assert_eq!(
                with_setting(file.as_bytes(), "discovery", "u").unwrap(),
                expected,
                "{file:?}"
            );
        }
    }

    #[test]
    fn a_file_that_would_mean_something_else_is_refused() {
        let error = with_setting(b"a = 1\ndiscovery = '''\nold'''\n", "discovery", "u")
            .expect_err("two lines");
        assert!(error.to_string().starts_with("line 2: cannot change `discovery`"), "{error}");

        let error = with_setting(b"a = 1\na = 2", "discovery", "u").unwrap_err();
        assert_eq!(error.line(), Some(2));
    }
}
