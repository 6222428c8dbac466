//! Splits a line into words as etcdctl does. A word is `"double\n quoted"`, `'single quoted'`, or
//! ends at whitespace.

use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt as _;

use solder_base::input::closing_quote;

use crate::go;

/// Returns `None` for an invalid escape sequence. A quote that is never closed is ignored.
pub(crate) fn split(line: &[u8]) -> Option<Vec<OsString>> {
    let mut words = Vec::new();
    let mut rest = line;

    while let [first, after @ ..] = rest {
        rest = match first {
            b'"' | b'\'' => match closing_quote(after, char::from(*first)) {
                Some(end) if *first == b'\'' => {
                    words.push(after[..end].to_vec());
                    &after[end + 1..]
                }
                Some(end) => {
                    let (word, _) = go::unquote(&rest[..end + 2])?;
                    words.push(word);
                    &after[end + 1..]
                }
                None => after,
            },
            space if is_space(space) => after,
            _ => {
                let end = rest.iter().position(is_space).unwrap_or(rest.len());
                words.push(rest[..end].to_vec());
                &rest[end..]
            }
        };
    }

    Some(words.into_iter().map(OsString::from_vec).collect())
}

/// Returns the quote character if a word opens a quote that is not closed on this line.
pub(super) fn open_quote(line: &str) -> Option<char> {
    let mut rest = line;
    loop {
        rest = rest.trim_start();
        let first = rest.chars().next()?;

        rest = if matches!(first, '"' | '\'') {
            let inner = &rest[1..];
            match closing_quote(inner.as_bytes(), first) {
                Some(end) => &inner[end + 1..],
                None => return Some(first),
            }
        } else {
            // In `value("k")`, a quote can also start right after a parenthesis.
            let end = rest.find(|c: char| c.is_whitespace() || c == '(').unwrap_or(rest.len());
            let after = &rest[end..];
            after.strip_prefix('(').unwrap_or(after)
        };
    }
}

/// Whether a quote from an earlier line is closed on this line, at the end of a word.
pub(super) fn closes(line: &str, quote: char) -> bool {
    let Some(end) = closing_quote(line.as_bytes(), quote) else { return false };
    let next = line[end + 1..].chars().next();
    next.is_none_or(|next| next.is_whitespace() || next == ')')
}

fn is_space(byte: &u8) -> bool {
    matches!(byte, b' ' | b'\t' | b'\n' | b'\r' | b'\x0c')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn words() {
        let cases: [(&str, &[&str]); 8] = [
            ("get   a  ", &["get", "a"]),
            (r#"put 'a b' 'c"d' "e\" f\x41""#, &["put", "a b", "c\"d", "e\" fA"]),
            (r#"put a x"y"z q"#, &["put", "a", "x\"y\"z", "q"]),
            ("put a \"unterminated", &["put", "a", "unterminated"]),
            ("put a 'unterminated b", &["put", "a", "unterminated", "b"]),
            (r#"a"b" "c""d"'e'"#, &["a\"b\"", "c", "d", "e"]),
            ("put `a b` \"\"", &["put", "`a", "b`", ""]),
            ("", &[]),
        ];
        for (line, words) in cases {
            let words: Vec<OsString> = words.iter().map(OsString::from).collect();
            assert_eq!(split(line.as_bytes()), Some(words), "{line}");
        }
        assert_eq!(split(br#"put a "\q""#), None);
        assert_eq!(
            split(b"put a \xff"),
            Some(vec!["put".into(), "a".into(), OsString::from_vec(vec![0xff])])
        );
    }
}
