//! Changes one setting in the text of a settings file. Everything else in it, comments included, stays as it is.

use super::file::{self, Entry};
use crate::input;

/// The text with `key = "value"`: in the place of the line that sets the key, else below the commented line that shows it, else at the
/// end. Errors: a sentence that names the line.
pub fn with_setting(file: &[u8], key: &str, value: &str) -> Result<String, String> {
    let is_key = |entry: &&Entry| entry.table.is_none() && entry.key.eq_ignore_ascii_case(key);
    let entries = file::entries(file)?;
    let text = input::text(file)?;
    let mut lines: Vec<&str> = text.lines().collect();
    let setting = format!("{key} = {}", toml::Value::from(value));
    let place = entries.iter().find(is_key).map(|entry| entry.line - 1);
    match place {
        Some(place) => lines[place] = &setting,
        None => {
            // What stands behind the first table belongs to a table.
            let end = lines.iter().position(|line| line.trim_start().starts_with('[')).unwrap_or(lines.len());
            let shown = lines[..end].iter().rposition(|line| shows(line, key));
            lines.insert(shown.map_or(end, |shown| shown + 1), &setting);
        }
    }
    let changed = lines.join("\n") + "\n";
    // A value may go on over several lines, of which the first alone was replaced.
    let others = |entries: Vec<Entry>| -> Vec<_> {
        let others = entries.into_iter().filter(|entry| !is_key(&entry));
        others.map(|entry| (entry.table, entry.key, entry.text)).collect()
    };
    let is_right = file::entries(changed.as_bytes()).is_ok_and(|new| {
        new.iter().find(is_key).is_some_and(|entry| entry.text == value) && others(new) == others(entries)
    });
    if is_right {
        return Ok(changed);
    }
    let line = place.map_or(lines.len(), |place| place + 1);
    Err(format!(
        "line {line}: `{key}` cannot be changed here without changing other settings: write it as one line"
    ))
}

/// `#discovery = ..`
fn shows(line: &str, key: &str) -> bool {
    let setting = line.trim_start().strip_prefix('#').map(str::trim_start);
    setting.and_then(|line| line.strip_prefix(key)).is_some_and(|rest| rest.trim_start().starts_with('='))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_line_changes() {
        for (file, expected) in [
            ("", "discovery = \"u\"\n"),
            ("name = 'x'", "name = 'x'\ndiscovery = \"u\"\n"),
            ("a = 1 # one\ndiscovery = 'old'\n\n# end\n", "a = 1 # one\ndiscovery = \"u\"\n\n# end\n"),
            ("DISCOVERY = old\r\nname = x\r\n", "discovery = \"u\"\nname = x\n"),
            (
                "# discovery: how\n#discovery = \"..\"\n\na = 1\n",
                "# discovery: how\n#discovery = \"..\"\ndiscovery = \"u\"\n\na = 1\n",
            ),
            ("a = 1\n[devices.lamp]\nline = 'x'\n", "a = 1\ndiscovery = \"u\"\n[devices.lamp]\nline = 'x'\n"),
            ("#discovery-public = true\n", "#discovery-public = true\ndiscovery = \"u\"\n"),
        ] {
            assert_eq!(with_setting(file.as_bytes(), "discovery", "u").as_deref(), Ok(expected), "{file:?}");
        }
    }

    #[test]
    fn a_file_that_would_mean_something_else_is_refused() {
        let error =
            with_setting(b"a = 1\ndiscovery = '''\nold'''\n", "discovery", "u").expect_err("two lines");
        assert!(error.starts_with("line 2: `discovery` cannot be changed here"), "{error}");
        assert!(
            with_setting(b"a = 1\na = 2", "discovery", "u").is_err_and(|error| error.starts_with("line 2: "))
        );
    }
}
