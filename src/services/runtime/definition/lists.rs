//! Splits tags and metadata that are written as one string.

use std::collections::BTreeMap;

use solder_base::input;

use super::ServiceValueError;

/// Splits `v2, "blue"` at its commas.
pub(super) fn split_tags(text: &str) -> Vec<String> {
    let mut tags = Vec::new();
    for item in text.split(',') {
        let Some(bare) = input::split_commas(item).next() else { continue };

        // A single quotation mark beside a label belongs to the list, as in `"v2,blue"`. In other
        // text it belongs to the tag, as in `title="Shop"`.
        let tag = if is_label(bare) { bare } else { input::unquote(item) };
        tags.push(tag.to_owned());
    }
    tags
}

fn is_label(text: &str) -> bool {
    text.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
}

/// Parses pairs such as `path=/shop, version="2", owner="Ann, Bob"`.
///
/// A comma starts a new pair only where that is unambiguous. It belongs to the value if no `KEY=`
/// follows it, as in `rooms=hall,bath`, or if the value has a `=` itself, as in
/// `base=dc=home,dc=lan`.
pub(super) fn split_meta(text: &str) -> Result<BTreeMap<String, String>, ServiceValueError> {
    let mut pairs: Vec<(&str, String)> = Vec::new();
    for piece in split_outside_quotes(input::unquote(text)) {
        if let Some((_, value)) = pairs.last_mut()
            && !is_quoted(value)
            && (value.contains('=') || !piece.contains('='))
        {
            value.push(',');
            value.push_str(piece);
        } else if let Some((key, value)) = piece.split_once('=') {
            pairs.push((key, value.to_owned()));
        } else if !piece.trim().is_empty() {
            return Err(ServiceValueError::InvalidPair { text: piece.trim().into() });
        }
    }

    let mut meta = BTreeMap::new();
    for (key, value) in pairs {
        let value = value.trim_end_matches([',', ' ']);
        meta.insert(input::unquote(key).to_owned(), input::unquote(value).to_owned());
    }
    Ok(meta)
}

fn is_quoted(value: &str) -> bool {
    input::unquote(value) != value.trim()
}

/// Splits `KEY=VALUE` pairs at the commas outside quotes.
pub(crate) fn split_outside_quotes(text: &str) -> impl Iterator<Item = &str> {
    let mut open_quote = None;
    let mut previous = ' ';

    text.split(move |current: char| {
        match open_quote {
            // A quote opens only directly after `=`, unlike the apostrophe in `Ann's`.
            None if previous == '=' && matches!(current, '"' | '\'') => open_quote = Some(current),
            Some(quote) if quote == current => open_quote = None,
            _ => {}
        }
        previous = current;

        current == ',' && open_quote.is_none()
    })
}
