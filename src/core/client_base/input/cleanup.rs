//! Cleans up pasted text: removes the quotation marks and invisible characters that editors, chat
//! programs and shells add around a value.

use std::borrow::Cow;

/// A style of typographic quotation marks.
struct QuoteStyle {
    opening: char,
    /// The marks that may close the quotation.
    closing: &'static [char],
    /// The mark that replaces the opening and closing marks.
    ascii: char,
}

const TYPOGRAPHIC_QUOTES: [QuoteStyle; 7] = [
    QuoteStyle { opening: '“', closing: &['”', '“'], ascii: '"' },
    QuoteStyle { opening: '„', closing: &['“', '”'], ascii: '"' },
    QuoteStyle { opening: '”', closing: &['”'], ascii: '"' },
    QuoteStyle { opening: '«', closing: &['»'], ascii: '"' },
    QuoteStyle { opening: '‘', closing: &['’', '‘'], ascii: '\'' },
    QuoteStyle { opening: '‚', closing: &['‘', '’'], ascii: '\'' },
    QuoteStyle { opening: '’', closing: &['’'], ascii: '\'' },
];

/// The escapes that mail and chat programs put into URLs, and the characters that they stand for.
const URL_ESCAPES: [(&str, &str); 6] =
    [("%23", "#"), ("%2f", "/"), ("%3a", ":"), ("%2c", ","), ("%5b", "["), ("%5d", "]")];

/// Returns whether this is a quotation mark in any language.
fn is_quote(char: char) -> bool {
    "\"'`´“”„‟«»‘’‚‛‹›′″＂＇".contains(char)
}

/// Returns whether this is whitespace or an invisible character, such as a byte-order mark,
/// zero-width space or direction mark. The joiners U+200C and U+200D do not count, because words
/// and emoji contain them.
fn is_blank(char: char) -> bool {
    let is_invisible =
        matches!(char, '\u{ad}' | '\u{200b}' | '\u{200e}' | '\u{200f}' | '\u{202a}'..='\u{202e}')
            || matches!(char, '\u{2060}'..='\u{2069}' | '\u{feff}');
    char.is_whitespace() || is_invisible
}

/// Returns the name of a flag whose dashes an editor has replaced: `prefix` for `—prefix` and
/// `–-prefix`.
pub fn typographic_flag(word: &str) -> Option<&str> {
    let flag = word.trim_start_matches(|char| "-‐‑‒–—―−﹣－".contains(char));
    let dashes = &word[..word.len() - flag.len()];

    let starts_with_letter = flag.starts_with(|first: char| first.is_ascii_alphabetic());
    if dashes.is_ascii() || !starts_with_letter {
        return None;
    }
    Some(flag)
}

/// Strips surrounding whitespace, and quotation marks if there is one at each end.
pub fn unquote(text: &str) -> &str {
    let text = text.trim_matches(is_blank);
    match text.strip_prefix(is_quote).and_then(|text| text.strip_suffix(is_quote)) {
        Some(inner) => unquote(inner),
        None => text,
    }
}

/// Cleans up a URL that was pasted from mail, a chat program or a terminal. Removes line breaks,
/// whitespace, quotation marks, angle brackets and a final full stop, and decodes escapes such as
/// `%23` for `#`.
pub fn clean_url(text: &str) -> String {
    let is_noise =
        |char: char| is_blank(char) || is_quote(char) || char.is_control() || "<>\\".contains(char);
    let mut cleaned: String = text.chars().filter(|char| !is_noise(*char)).collect();

    for (escape, decoded) in URL_ESCAPES {
        cleaned = cleaned.replace(escape, decoded).replace(&escape.to_ascii_uppercase(), decoded);
    }

    cleaned.trim_matches(['.', ',', ';', '(', ')']).to_owned()
}

/// Splits a list at commas. Strips whitespace and quotation marks from each item, and skips empty
/// items.
pub fn split_commas(list: &str) -> impl Iterator<Item = &str> {
    list.split(',')
        .map(|item| item.trim_matches(|char| is_blank(char) || is_quote(char)))
        .filter(|item| !item.is_empty())
}

/// Splits a list of URLs or hosts at commas, semicolons, spaces and line breaks.
pub fn split_words(list: &str) -> impl Iterator<Item = &str> {
    list.split(|char| ",;".contains(char) || is_blank(char)).flat_map(split_commas)
}

/// Replaces typographic quotation marks: `put k “a b”` becomes `put k "a b"`. Only marks around a
/// word are replaced, and none inside `"..."` or `'...'`. Special whitespace between words becomes
/// a plain space.
pub fn straighten_quotes(line: &str) -> Cow<'_, str> {
    if line.is_ascii() {
        return Cow::Borrowed(line);
    }

    let mut cleaned = String::with_capacity(line.len());
    let mut rest = line;
    while let Some(first) = rest.chars().next() {
        let begins_word = cleaned.ends_with([' ', '\t', '(', '=', '[', ',']) || cleaned.is_empty();
        if begins_word && let Some((quoted, after)) = take_quoted(rest) {
            cleaned += &quoted;
            rest = after;
        } else {
            let becomes_space = is_blank(first) && first != '\t';
            cleaned.push(if becomes_space { ' ' } else { first });
            rest = &rest[first.len_utf8()..];
        }
    }
    Cow::Owned(cleaned)
}

/// If `rest` starts with quoted text, returns that text with ASCII quotation marks, and the
/// remainder.
///
/// Text in ASCII quotes is returned unchanged. It ends at the next such mark, and a backslash
/// escapes only within `"..."`. Text in typographic quotes ends at the first closing mark that also
/// ends a word.
fn take_quoted(rest: &str) -> Option<(Cow<'_, str>, &str)> {
    let first = rest.chars().next()?;
    let inner = &rest[first.len_utf8()..];

    if matches!(first, '"' | '\'' | '`') {
        // Include both quotation marks, which are one byte each.
        let quoted_len = closing_quote(inner.as_bytes(), first)? + 2;
        let (quoted, after) = rest.split_at(quoted_len);
        return Some((Cow::Borrowed(quoted), after));
    }

    let style = TYPOGRAPHIC_QUOTES.iter().find(|style| style.opening == first)?;
    let (content, after) = split_at_closing_mark(inner, style)?;
    let quoted = if style.ascii == '"' {
        format!("\"{}\"", content.replace('"', "\\\""))
    } else {
        format!("'{content}'")
    };
    Some((Cow::Owned(quoted), after))
}

/// Returns the text before and after the first closing mark that ends a word.
fn split_at_closing_mark<'a>(text: &'a str, style: &QuoteStyle) -> Option<(&'a str, &'a str)> {
    // Some editors replace only one of the two marks.
    let is_closing = |char: char| style.closing.contains(&char) || char == style.ascii;
    let is_word_boundary = |char: char| is_blank(char) || "),]#".contains(char);

    for (index, mark) in text.match_indices(is_closing) {
        let after = &text[index + mark.len()..];
        if after.is_empty() || after.starts_with(is_word_boundary) {
            return Some((&text[..index], after));
        }
    }
    None
}

/// The index of the closing ASCII `quote`. `text` starts after the opening quote.
pub fn closing_quote(text: &[u8], quote: char) -> Option<usize> {
    let mut is_escaped = false;
    for (index, &byte) in text.iter().enumerate() {
        if is_escaped {
            is_escaped = false;
        } else if char::from(byte) == quote {
            return Some(index);
        } else if byte == b'\\' && quote == '"' {
            is_escaped = true;
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn strips_whitespace_and_quotes_around_values() {
        for text in [
            "10s",
            " 10s\r\n",
            "\u{feff}10s",
            "\u{a0}“10s”",
            "'10s'",
            "„10s“",
            "« 10s »",
            "\"'10s'\"",
            "‘10s’\u{200b}",
        ] {
            assert_eq!(unquote(text), "10s", "{text:?}");
        }

        for text in ["it's", "5\"", "“a", "a b", "", "\""] {
            assert_eq!(unquote(text), text);
        }

        let list = "“http://a:1”, 'http://b:1',, \"c\"";
        assert_eq!(split_commas(list).collect::<Vec<_>>(), ["http://a:1", "http://b:1", "c"]);

        let list = "http://a:1; “http://b:1” 'c',\n d";
        assert_eq!(split_words(list).collect::<Vec<_>>(), ["http://a:1", "http://b:1", "c", "d"]);
    }

    #[test]
    fn recognizes_flags_with_typographic_dashes() {
        for (word, expected) in [
            ("—prefix", Some("prefix")),
            ("––ttl=5s", Some("ttl=5s")),
            ("–-limit", Some("limit")),
            ("−w", Some("w")),
            ("--prefix", None),
            ("—", None),
            ("–5", None),
            ("— a", None),
            ("a—b", None),
        ] {
            assert_eq!(typographic_flag(word), expected, "{word}");
        }
    }

    #[test]
    fn straightens_only_the_quotes_around_words() {
        for (line, expected) in [
            ("put k “a b”", "put k \"a b\""),
            ("put k „a \"b\"“ x", "put k \"a \\\"b\\\"\" x"),
            ("mod(“k”) = “1”", "mod(\"k\") = \"1\""),
            ("name = ‘kitchen’ # “x”", "name = 'kitchen' # \"x\""),
            ("a = [“x”, “y”]", "a = [\"x\", \"y\"]"),
            ("put k “a b\"", "put k \"a b\""),
            ("put\u{a0}k v", "put k v"),
            ("put k 👨\u{200d}🎨", "put k 👨\u{200d}🎨"),
            // Text inside quotes or words is unchanged.
            ("put k \"“a”\u{a0}b\"", "put k \"“a”\u{a0}b\""),
            ("put k '“a” b'", "put k '“a” b'"),
            ("put k it’s", "put k it’s"),
            ("put k “a", "put k “a"),
            ("put k \"a \\\" “b” \"", "put k \"a \\\" “b” \""),
        ] {
            assert_eq!(straighten_quotes(line), expected, "{line}");
        }
    }
}
