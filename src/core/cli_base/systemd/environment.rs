//! Reads environment variables exactly as systemd does, so that a command finds the settings of the
//! service. systemd.exec(5) describes the format under `EnvironmentFile=`.
//!
//! The format differs from a shell's. `export A=1` sets nothing, and neither does a first line with
//! a byte order mark. A `#` after a value, and a quote inside it, are part of the value.

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::LazyLock;
use std::{fs, io};

use super::systemctl;

pub type Variables = BTreeMap<String, String>;

const SPACES: &[u8] = b" \t";
const LINE_BREAKS: &[u8] = b"\r\n";

/// Before version 254, a backslash at the end of a comment hides the next line too.
static COMMENTS_CONTINUE: LazyLock<bool> = LazyLock::new(|| {
    let version = systemctl(&["show", "--value", "--property=Version"]).unwrap_or_default();
    let major = version.split(|char: char| !char.is_ascii_digit()).find(|part| !part.is_empty());
    major.and_then(|major| major.parse::<u32>().ok()).is_some_and(|major| major < 254)
});

/// `NAME=VALUE` in an environment file. Neither part has been validated.
pub struct Assignment {
    pub name: Vec<u8>,
    pub value: Vec<u8>,
    /// Its lines in the file.
    pub span: Range<usize>,
}

/// Returns the variables of an environment file. Returns `None` if systemd rejects the whole file,
/// because it is not UTF-8 outside its comments.
pub fn parse_file(file: &[u8]) -> Option<Variables> {
    if file.contains(&0) {
        return None;
    }

    let mut variables = Variables::new();
    for Assignment { name, value, .. } in assignments(file) {
        let (name, value) = (String::from_utf8(name).ok()?, String::from_utf8(value).ok()?);
        let is_word = name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_');
        if is_word && !name.starts_with(|char: char| char.is_ascii_digit()) {
            variables.insert(name, value);
        }
    }
    Some(variables)
}

pub fn assignments(file: &[u8]) -> Vec<Assignment> {
    let mut parser = Parser { file, position: 0 };
    let mut found = Vec::new();
    while parser.position < file.len() {
        found.extend(parser.line());
    }
    found
}

struct Parser<'a> {
    file: &'a [u8],
    position: usize,
}

impl Parser<'_> {
    fn next(&mut self) -> Option<u8> {
        let byte = *self.file.get(self.position)?;
        self.position += 1;
        Some(byte)
    }

    fn next_of(&mut self, bytes: &[u8]) -> Option<u8> {
        self.file.get(self.position).filter(|byte| bytes.contains(byte))?;
        self.next()
    }

    /// Returns `None` at the end of the line, which it consumes.
    fn next_in_line(&mut self) -> Option<u8> {
        self.next().filter(|byte| !LINE_BREAKS.contains(byte))
    }

    fn line(&mut self) -> Option<Assignment> {
        let start = self.position;
        while self.next_of(SPACES).is_some() {}
        if self.next_of(b"#;").is_some() {
            self.skip_comment();
            return None;
        }

        let mut name = vec![self.next_in_line()?];
        while self.next_of(b"=").is_none() {
            name.push(self.next_in_line()?);
        }
        let value = self.value();
        Some(Assignment { name: name.trim_ascii_end().to_vec(), value, span: start..self.position })
    }

    fn skip_comment(&mut self) {
        while let Some(byte) = self.next_in_line() {
            if byte == b'\\' && self.next_in_line().is_none() && !*COMMENTS_CONTINUE {
                return;
            }
        }
    }

    /// A value is any number of quoted parts, followed by the rest of the line.
    fn value(&mut self) -> Vec<u8> {
        let mut value = Vec::new();
        while let Some(byte) = self.next_of(b" \t'\"") {
            if !SPACES.contains(&byte) {
                self.quoted(byte, &mut value);
            }
        }

        let mut trimmed_len = value.len();
        while let Some(byte) = self.next_in_line() {
            value.extend(if byte == b'\\' { self.next_in_line() } else { Some(byte) });
            if !SPACES.contains(&byte) {
                trimmed_len = value.len();
            }
        }
        value.truncate(trimmed_len);
        value
    }

    fn quoted(&mut self, quote: u8, value: &mut Vec<u8>) {
        while let Some(byte) = self.next().filter(|byte| *byte != quote) {
            if byte != b'\\' || quote == b'\'' {
                value.push(byte);
                continue;
            }

            match self.next() {
                None | Some(b'\n') => {}
                Some(escaped @ (b'"' | b'\\' | b'`' | b'$')) => value.push(escaped),
                Some(other) => value.extend([byte, other]),
            }
        }
    }
}

/// Splits a list as `systemctl show` prints it: `A=b "C=d \"e\"\n"`.
pub(super) fn split_shown(shown: &str) -> Vec<String> {
    let mut words = vec![String::new()];
    let mut is_quoted = false;
    let mut chars = shown.chars();
    while let Some(char) = chars.next() {
        let word = words.last_mut().expect("the list starts with one word");
        match char {
            '"' => is_quoted = !is_quoted,
            ' ' if !is_quoted => words.push(String::new()),
            '\\' => word.extend(chars.next().map(|escaped| match escaped {
                'n' => '\n',
                'r' => '\r',
                't' => '\t',
                other => other,
            })),
            other => word.push(other),
        }
    }
    words
}

/// Returns the files that an `EnvironmentFile=` names, in order. Its last component may have the
/// wildcards `*` and `?`.
pub(super) fn expand(pattern: &Path) -> io::Result<Vec<PathBuf>> {
    let name = pattern.file_name().unwrap_or_default().as_encoded_bytes();
    let Some(dir) = pattern.parent().filter(|_| name.contains(&b'*') || name.contains(&b'?'))
    else {
        return Ok(vec![pattern.to_owned()]);
    };

    let mut paths = Vec::new();
    for entry in fs::read_dir(dir)? {
        let found = entry?.file_name();
        let bytes = found.as_encoded_bytes();
        if matches(name, bytes) && bytes.starts_with(b".") == name.starts_with(b".") {
            paths.push(dir.join(found));
        }
    }
    paths.sort();
    Ok(paths)
}

fn matches(pattern: &[u8], name: &[u8]) -> bool {
    match (pattern, name) {
        ([b'*', rest @ ..], _) => (0..=name.len()).any(|skip| matches(rest, &name[skip..])),
        ([wanted, pattern @ ..], [found, name @ ..]) => {
            (wanted == found || *wanted == b'?') && matches(pattern, name)
        }
        _ => pattern.is_empty() && name.is_empty(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_a_file_as_systemd_does() {
        let cases: [(&[u8], Option<&str>); 16] = [
            (b"  A = x y \t\r\n", Some("x y")),
            (b"A=1\nA=2", Some("2")),
            (b"A=1\nA=\n", Some("")),
            (b"B=1\rA=2", Some("2")),
            (b"A=x # y", Some("x # y")),
            (b"A=\"x\" # y", Some("x# y")),
            (b"A='x' \"y\"z'w'", Some("xyz'w'")),
            (b"A=x\\\n  y\\ \\n\\  \n", Some("x  y n ")),
            (b"A=\"\\\"\\$\\n\\\nx\ny\"", Some("\"$\\nx\ny")),
            (b"A='x\\\n", Some("x\\\n")),
            (b"# caf\xe9\n;A=2\nno value\nA=1", Some("1")),
            (b"B='\nA=1\n'", None),
            (b"export A=1", None),
            (b"\xef\xbb\xbfA=1", None),
            (b"A=1\nB=caf\xe9", None),
            (b"\xff\xfeA\0=\x001\0", None),
        ];
        for (file, expected) in cases {
            let variables = parse_file(file).unwrap_or_default();
            assert_eq!(variables.get("A").map(String::as_str), expected, "{}", file.escape_ascii());
        }
    }

    #[test]
    fn splits_variables_as_systemctl_shows_them() {
        let words = split_shown(r#"A=/run/a "B=the \"hall\"\t\$\\" C="#);

        assert_eq!(words, ["A=/run/a", "B=the \"hall\"\t$\\", "C="]);
    }
}
