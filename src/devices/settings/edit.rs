//! Changes one setting of a device in the text of a config file. Everything else is preserved,
//! including comments and line endings.
//!
//! The file need not be strict TOML, so the parser decides: an edit counts only if the result has
//! the expected settings.

use std::borrow::Cow;

use solder_base::input;
use solder_config::{FileEntry, FileError, Item, LineError, Sections, parse_entries};

use super::TABLES;

/// Returns the keys and unparsed values of a device, in file order.
pub(crate) fn device_settings(
    file: &[u8],
    sections: Sections,
    device: &str,
) -> Result<Vec<(String, String)>, FileError> {
    let mut entries = parse_entries(file, sections)?;
    entries.retain(|entry| belongs_to(entry, device) && !entry.is_placeholder());
    Ok(entries.into_iter().map(|entry| (entry.key, entry.text)).collect())
}

/// Returns the file's text with a device's setting changed, or removed if `value` is `None`. A new
/// setting follows the device's last setting. Fails for an inline table or a multi-line value.
pub(crate) fn with_device_setting(
    file: &[u8],
    sections: Sections,
    device: &str,
    key: &str,
    value: Option<&toml::Value>,
) -> Result<String, FileError> {
    let entries = parse_entries(file, sections)?;
    let text = match str::from_utf8(file) {
        Ok(text) => Cow::Borrowed(text),
        Err(_) => Cow::Owned(input::decode_text(file)?),
    };
    let edit = DeviceEdit { text: &text, entries: &entries, sections, device, key, value };

    let existing = entries.iter().find(|entry| edit.is_target(entry));
    let last = entries.iter().rfind(|entry| belongs_to(entry, device));
    let edited = match (existing, value) {
        (Some(entry), _) => edit.replace(entry),
        (None, Some(value)) => last.and_then(|last| edit.insert_after(last, value)),
        (None, None) => Some(text.to_string()),
    };

    let line = existing.or(last).map_or(1, |entry| entry.line);
    edited
        .filter(|edited| edit.is_achieved_by(edited))
        .ok_or_else(|| LineError::NotEditable { key: key.into() }.at(line))
}

fn belongs_to(entry: &FileEntry, device: &str) -> bool {
    entry.table.as_ref().is_some_and(|table| {
        Item::table(table.kind, input::unquote(&table.name)).matches(&Item::table(&TABLES, device))
    })
}

struct DeviceEdit<'a> {
    text: &'a str,
    entries: &'a [FileEntry],
    sections: Sections,
    device: &'a str,
    key: &'a str,
    value: Option<&'a toml::Value>,
}

impl DeviceEdit<'_> {
    fn is_target(&self, entry: &FileEntry) -> bool {
        belongs_to(entry, self.device) && entry.key.eq_ignore_ascii_case(self.key)
    }

    /// Replaces or removes a setting. Its comment stays in both cases.
    fn replace(&self, entry: &FileEntry) -> Option<String> {
        let line = SettingLine::find(self.text, entry)?;
        let comment = self.comment_of(&line);

        let content = match self.value {
            Some(value) => format!("{}{value}{comment}", &line.content[..line.value_start]),
            None if comment.is_empty() => return Some([line.before, line.after].concat()),
            None => comment.trim_start().to_owned(),
        };
        Some(line.replaced_by(&content))
    }

    /// The new line has the indentation and the dotted prefix of the line before it.
    fn insert_after(&self, last: &FileEntry, value: &toml::Value) -> Option<String> {
        let newline = if self.text.contains("\r\n") { "\r\n" } else { "\n" };
        let line = SettingLine::find(self.text, last)?;
        let prefix = line.content[..line.key_start].trim_start_matches('\u{feff}');

        let setting = format!("{prefix}{} = {value}", self.key);
        Some(line.replaced_by(&[line.content, newline, &setting].concat()))
    }

    /// Returns the longest end of the line that begins with a comment marker and means nothing.
    fn comment_of<'a>(&self, line: &SettingLine<'a>) -> &'a str {
        for (marker, _) in line.content.match_indices(['#', ';', '/']) {
            let setting = line.content[..marker].trim_end();
            let without_comment =
                parse_entries(line.replaced_by(setting).as_bytes(), self.sections);
            if without_comment.is_ok_and(|entries| entries == self.entries) {
                return &line.content[setting.len()..];
            }
        }
        ""
    }

    /// Returns true if `edited` has the new value, and all other settings as before.
    fn is_achieved_by(&self, edited: &str) -> bool {
        let Ok(after) = parse_entries(edited.as_bytes(), self.sections) else { return false };

        let actual = after.iter().find(|entry| self.is_target(entry)).map(|entry| &entry.text);
        let expected = self.value.map(|value| match value {
            toml::Value::String(text) => text.clone(),
            other => other.to_string(),
        });
        actual == expected.as_ref() && self.others(&after) == self.others(self.entries)
    }

    /// Returns the entries that must not change, without their line numbers.
    fn others(&self, entries: &[FileEntry]) -> Vec<FileEntry> {
        entries
            .iter()
            .filter(|entry| !self.is_target(entry) && !entry.is_placeholder())
            .map(|entry| FileEntry { line: 0, ..entry.clone() })
            .collect()
    }
}

/// A file, split around the line of one setting.
struct SettingLine<'a> {
    before: &'a str,
    content: &'a str,
    ending: &'a str,
    after: &'a str,
    /// These two are offsets in `content`.
    key_start: usize,
    value_start: usize,
}

impl<'a> SettingLine<'a> {
    fn find(text: &'a str, entry: &FileEntry) -> Option<SettingLine<'a>> {
        let start = text.split_inclusive('\n').take(entry.line - 1).map(str::len).sum();
        let (before, rest) = text.split_at(start);
        let (line, after) = rest.split_at(rest.find('\n').map_or(rest.len(), |end| end + 1));
        let (content, ending) = line.split_at(line.trim_end_matches(['\r', '\n']).len());

        let separator = content.find(['=', ':'])?;
        let name_start = content[..separator].rfind(&entry.key)?;
        let key_start = content[..name_start].trim_end_matches(['"', '\'']).len();
        let value_start = content.len() - content[separator + 1..].trim_start().len();
        Some(SettingLine { before, content, ending, after, key_start, value_start })
    }

    fn replaced_by(&self, content: &str) -> String {
        [self.before, content, self.ending, self.after].concat()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn edit(file: &str, value: Option<&str>) -> Result<String, FileError> {
        let value = value.map(toml::Value::from);
        with_device_setting(
            file.as_bytes(),
            Sections(&[&crate::Devices]),
            "pump",
            "rest",
            value.as_ref(),
        )
    }

    #[test]
    fn replaces_only_the_value() {
        for (before, old, after) in [
            ("[devices.fan]\nrest = '1m'\n[devices.pump]\nrest = ", "'1m'", "\n"),
            ("[devices.Pump]\r\n  REST=", "\"a#b/c\"", "   # see #3\r\n"),
            ("\u{feff}devices.pump.'rest' = ", "60", ""),
            ("[devices.pump]\nline = GPIO17\nrest = ", "1 min", " ; unquoted\n"),
        ] {
            let edited = edit(&[before, old, after].concat(), Some("5m")).unwrap();
            assert_eq!(edited, [before, "\"5m\"", after].concat());
        }
    }

    #[test]
    fn inserts_a_line_like_the_last_setting() {
        for (before, inserted, after) in [
            ("[devices.pump]\n  a = 1 # one\n", "  rest = \"5m\"\n", "\n# Fan\n[devices.fan]\n"),
            ("[devices.pump]\r\na = 1\r\n", "rest = \"5m\"\r\n", ""),
            ("[devices.pump]\n'a' = 1", "\nrest = \"5m\"", ""),
            ("[devices]\npump.a = 1\n", "pump.rest = \"5m\"\n", "fan.a = 1\n"),
        ] {
            let edited = edit(&[before, after].concat(), Some("5m")).unwrap();
            assert_eq!(edited, [before, inserted, after].concat());
        }
    }

    #[test]
    fn removes_a_setting_but_not_its_comment() {
        let removed = |lines| edit(&format!("[devices.pump]\n{lines}a = 1\n"), None).unwrap();

        assert_eq!(removed("rest = '1m'\n"), "[devices.pump]\na = 1\n");
        assert_eq!(removed("rest = '1m' # hot\n"), "[devices.pump]\n# hot\na = 1\n");
    }

    #[test]
    fn names_the_line_that_it_cannot_edit() {
        for file in [
            "[devices]\npump = { line = 'x' }\n",
            "[devices]\npump = { line = 'x', rest = '1m' }\n",
            "[devices.pump]\nrest = \"\"\"\n1m\"\"\"\n",
        ] {
            assert_eq!(edit(file, Some("5m")).unwrap_err().line(), Some(2), "{file}");
        }
    }
}
