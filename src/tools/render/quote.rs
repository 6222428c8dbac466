//! Quotes values for shell, INI, systemd and YAML files, so that line breaks and quotation marks
//! cannot end a value early.

use std::fmt::Write as _;

/// One word for a POSIX shell.
pub(crate) fn shell(text: &str) -> String {
    format!("'{}'", text.replace('\'', r"'\''"))
}

/// INI has no standard. Plain values stay bare. Others get quotes and the escapes that both git and
/// systemd read.
///
/// The error is the character that cannot be written: git has no escape for CR or NUL, and systemd
/// ends a line at both.
pub(super) fn ini(text: &str) -> Result<String, char> {
    let is_special = |char: char| char.is_control() || "\"'\\;#".contains(char);
    if text.trim() == text && !text.contains(is_special) {
        return Ok(text.to_owned());
    }

    let mut escaped = String::new();
    for char in text.chars() {
        match char {
            '\r' | '\0' => return Err(char),
            '\\' => escaped.push_str(r"\\"),
            '"' => escaped.push_str(r#"\""#),
            '\n' => escaped.push_str(r"\n"),
            '\t' => escaped.push_str(r"\t"),
            '\x08' => escaped.push_str(r"\b"),
            _ => escaped.push(char),
        }
    }
    Ok(format!("\"{escaped}\""))
}

/// One quoted item in a unit file. systemd reads the escapes of JSON, and expands `%`.
pub(super) fn systemd(text: &str) -> Result<String, char> {
    if text.contains('\0') {
        return Err('\0');
    }

    let escaped = text.replace('%', "%%");
    Ok(serde_json::Value::from(escaped).to_string())
}

/// Linux starts no program with a variable of 128 KiB, including its name.
const VARIABLE_BYTES_MAX: usize = 127 << 10;

/// Why an `EnvironmentFile` cannot hold a value. The message continues a sentence that names the
/// value. It does not show the value, which may be a password.
#[derive(Debug, thiserror::Error)]
#[error(
    "{0}, so an EnvironmentFile cannot hold it. Change the value, or render it to a file of its own"
)]
pub(super) struct EnvValueError(String);

/// The value of a variable in systemd's `EnvironmentFile=`. That format has no escape for a line
/// break, but keeps one between quotes. Unlike a unit file, it does not expand `%`.
pub(super) fn systemd_env(text: &str) -> Result<String, EnvValueError> {
    if text.len() > VARIABLE_BYTES_MAX {
        return Err(EnvValueError(format!("is longer than {} KiB", VARIABLE_BYTES_MAX >> 10)));
    }

    let mut quoted = String::from('"');
    for char in text.chars() {
        // systemd would reject the whole file, or drop the variable.
        if char == '\0' || char == '\u{feff}' || is_noncharacter(char) {
            return Err(EnvValueError(format!("contains the character U+{:04X}", u32::from(char))));
        }
        if matches!(char, '"' | '\\' | '$' | '`') {
            quoted.push('\\');
        }
        quoted.push(char);
    }
    quoted.push('"');
    Ok(quoted)
}

/// Unicode reserves one block, and the last two code points of each plane.
fn is_noncharacter(char: char) -> bool {
    matches!(char, '\u{fdd0}'..='\u{fdef}') || u32::from(char) & 0xfffe == 0xfffe
}

/// Converts JSON to YAML. JSON is already valid YAML, except for some characters and for numbers
/// with an exponent.
pub(super) fn yaml(json: &str) -> String {
    let mut yaml = String::new();
    let mut in_string = false;
    let mut chars = json.chars().peekable();

    while let Some(char) = chars.next() {
        match char {
            '"' => {
                in_string = !in_string;
                yaml.push(char);
            }
            // Copy the whole escape, so that an escaped quotation mark does not end the string.
            '\\' => {
                yaml.push(char);
                if let Some(escaped) = chars.next() {
                    yaml.push(escaped);
                }
            }
            'e' if !in_string && yaml.ends_with(is_digit) => {
                start_exponent(&mut yaml, chars.peek().copied());
            }
            _ if needs_yaml_escape(char) => {
                let code = u32::from(char);
                write!(yaml, "\\u{code:04x}").expect("writing to a String cannot fail");
            }
            _ => yaml.push(char),
        }
    }
    yaml
}

/// Appends the `e` of the number at the end of `yaml`. `next` is the character after the `e`.
/// YAML 1.1 reads the number as a string unless it has a point and a signed exponent.
fn start_exponent(yaml: &mut String, next: Option<char>) {
    let has_point = yaml.trim_end_matches(is_digit).ends_with('.');
    if !has_point {
        yaml.push_str(".0");
    }

    yaml.push('e');
    if next.is_some_and(is_digit) {
        yaml.push('+');
    }
}

/// Whether YAML forbids this character or takes it for a line break, although JSON allows it.
fn needs_yaml_escape(char: char) -> bool {
    matches!(
        char,
        '\u{7f}'..='\u{9f}' | '\u{2028}' | '\u{2029}' | '\u{feff}' | '\u{fffe}' | '\u{ffff}'
    )
}

fn is_digit(char: char) -> bool {
    char.is_ascii_digit()
}
