//! Quotes a value, so that its line breaks and quotation marks cannot end it early in a file.

use std::fmt::Write as _;

pub(super) fn shell(text: &str) -> String {
    format!("'{}'", text.replace('\'', r"'\''"))
}

/// INI has no standard. Plain values stay bare, as every reader takes them. Others get the quotes and escapes that git and systemd read.
pub(super) fn ini(text: &str) -> String {
    if text.trim() == text && !text.contains(|letter: char| letter.is_control() || "\"'\\;#".contains(letter))
    {
        return text.to_owned();
    }
    serde_json::Value::from(text).to_string()
}

/// JSON is YAML, except for characters that YAML forbids or takes for line breaks.
pub(super) fn yaml(json: &str) -> String {
    json.chars().fold(String::new(), |mut yaml, letter| {
        match letter {
            '\u{7f}'..='\u{9f}' | '\u{2028}' | '\u{2029}' | '\u{feff}' | '\u{fffe}' | '\u{ffff}' => {
                write!(yaml, "\\u{:04x}", u32::from(letter)).expect("a string takes it");
            }
            _ => yaml.push(letter),
        }
        yaml
    })
}
