//! Writes an export file.
//!
//! The TOML is written here, and not by the `toml` crate, for two reasons. Its bytes must not
//! change with that crate's version. And it must escape whatever git or an editor might change:
//! carriage returns, tabs, and spaces at the end of a line.

use std::collections::BTreeMap;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use serde::{Serialize, Serializer};
use solder_cli::{Format, Output, Report};

use super::{ExportFile, FORMAT, TextOrBase64};

/// The content of a file, with its keys divided into the two tables.
#[derive(Serialize)]
#[serde(rename_all = "kebab-case")]
struct Tables {
    format: u32,
    prefix: TextOrBase64,
    keys: BTreeMap<String, TextOrBase64>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    base64_keys: BTreeMap<String, TextOrBase64>,
}

impl ExportFile {
    fn tables(&self) -> Tables {
        let mut keys = BTreeMap::new();
        let mut base64_keys = BTreeMap::new();
        for (key, value) in &self.keys {
            let value = TextOrBase64(value.clone());
            match str::from_utf8(key) {
                Ok(text) => keys.insert(text.to_owned(), value),
                Err(_) => base64_keys.insert(BASE64_STANDARD.encode(key), value),
            };
        }
        Tables { format: FORMAT, prefix: TextOrBase64(self.prefix.clone()), keys, base64_keys }
    }
}

impl Serialize for ExportFile {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.tables().serialize(serializer)
    }
}

impl Report for ExportFile {
    fn write_text(&self, output: &mut Output, _: Format) {
        let Tables { format, prefix, keys, base64_keys } = self.tables();
        output.line("# Keys of a Solder cluster. Apply them with `solder import FILE`.");
        output.line(format_args!("format = {format}"));
        output.line(format_args!("prefix = {}", toml_value(&prefix)));

        write_table(output, "keys", &keys);
        if !base64_keys.is_empty() {
            write_table(output, "base64-keys", &base64_keys);
        }

        output.line("\n# The next line shows that the file is complete. Add keys above it.");
        output.line("[end]");
    }
}

fn write_table(output: &mut Output, name: &str, entries: &BTreeMap<String, TextOrBase64>) {
    output.line(format_args!("\n[{name}]"));
    for (key, value) in entries {
        output.line(format_args!("{} = {}", basic_string(key), toml_value(value)));
    }
}

fn toml_value(TextOrBase64(bytes): &TextOrBase64) -> String {
    let Ok(text) = str::from_utf8(bytes) else {
        return format!("{{ base64 = \"{}\" }}", BASE64_STANDARD.encode(bytes));
    };

    if text.contains('\n') {
        multiline_string(text)
    } else if text.contains(['"', '\\']) && !text.contains('\'') && !text.contains(is_fragile) {
        // A literal string keeps JSON readable.
        format!("'{text}'")
    } else {
        basic_string(text)
    }
}

fn basic_string(text: &str) -> String {
    let mut quoted = String::from('"');
    for char in text.chars() {
        if matches!(char, '"' | '\\') || is_fragile(char) {
            push_escape(&mut quoted, char);
        } else {
            quoted.push(char);
        }
    }
    quoted + "\""
}

fn multiline_string(text: &str) -> String {
    // TOML ignores a line break directly after the opening quotes.
    let mut quoted = String::from("\"\"\"\n");

    let mut chars = text.chars().peekable();
    while let Some(char) = chars.next() {
        let needs_escape = match (char, chars.peek()) {
            ('\n', _) => false,
            ('\\', _) | (' ', Some('\n')) => true,
            // Three quotes in a row would end the string.
            ('"', Some('"') | None) => true,
            _ => is_fragile(char),
        };

        if needs_escape {
            push_escape(&mut quoted, char);
        } else {
            quoted.push(char);
        }
    }
    quoted + "\"\"\""
}

/// Whether a tool might change the character, or a reader might overlook it. The listed ranges are
/// the zero-width characters, the controls for bidirectional text, and the byte order mark.
fn is_fragile(char: char) -> bool {
    let is_invisible = matches!(
        char,
        '\u{200b}'..='\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2060}'..='\u{2069}' | '\u{feff}'
    );
    is_invisible || char.is_control() || (char.is_whitespace() && char != ' ')
}

/// All characters that need an escape are below U+10000, so four digits are enough.
fn push_escape(quoted: &mut String, char: char) {
    match char {
        '"' | '\\' => quoted.extend(['\\', char]),
        '\n' => quoted.push_str("\\n"),
        '\r' => quoted.push_str("\\r"),
        '\t' => quoted.push_str("\\t"),
        _ => quoted.push_str(&format!("\\u{:04X}", u32::from(char))),
    }
}
