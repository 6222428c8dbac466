//! Quotes values for shell, INI, systemd and YAML files, so that line breaks and quotation marks
//! cannot end a value early.

use std::fmt::Write as _;

pub(crate) fn shell(text: &str) -> String {
    format!("'{}'", text.replace('\'', r"'\''"))
}

/// INI has no standard. Plain values stay bare. Others get quotes and the escapes that both git and
/// systemd read.
///
/// The error is the character that cannot be written: git has no escape for CR or NUL, and systemd
/// ends a line at both.
pub(super) fn ini(text: &str) -> Result<String, char> {
    if text.trim() == text
        && !text.contains(|char: char| char.is_control() || "\"'\\;#".contains(char))
    {
        return Ok(text.to_owned());
    }
    let escapes = [('\\', r"\\"), ('"', "\\\""), ('\n', r"\n"), ('\t', r"\t"), ('\x08', r"\b")];
    if let Some(char) = text.chars().find(|char| matches!(char, '\r' | '\0')) {
        return Err(char);
    }
    let escaped =
        escapes.iter().fold(text.to_owned(), |text, (char, escape)| text.replace(*char, escape));
    Ok(format!("\"{escaped}\""))
}

/// One quoted item in a unit file. systemd reads the escapes of JSON, and expands `%`.
pub(super) fn systemd(text: &str) -> Result<String, char> {
    if text.contains('\0') {
        Err('\0')
    } else {
        Ok(serde_json::Value::from(text.replace('%', "%%")).to_string())
    }
}

/// JSON is YAML, with two exceptions. YAML forbids some characters or takes them for line breaks.
/// And YAML 1.1 reads a number with an exponent as a string unless it has a point and a signed
/// exponent.
pub(super) fn yaml(json: &str) -> String {
    let (mut yaml, mut is_string, mut chars) = (String::new(), false, json.chars().peekable());
    while let Some(char) = chars.next() {
        match char {
            '\u{7f}'..='\u{9f}'
            | '\u{2028}'
            | '\u{2029}'
            | '\u{feff}'
            | '\u{fffe}'
            | '\u{ffff}' => {
                write!(yaml, "\\u{:04x}", u32::from(char))
                    .expect("writing to a String cannot fail");
            }
            '\\' => yaml.extend([char].into_iter().chain(chars.next())),
            'e' if !is_string && yaml.ends_with(|char: char| char.is_ascii_digit()) => {
                let has_point =
                    yaml.trim_end_matches(|char: char| char.is_ascii_digit()).ends_with('.');
                yaml += if has_point { "e" } else { ".0e" };
                yaml.extend(chars.peek().filter(|next| next.is_ascii_digit()).map(|_| '+'));
            }
            _ => {
                is_string ^= char == '"';
                yaml.push(char);
            }
        }
    }
    yaml
}
