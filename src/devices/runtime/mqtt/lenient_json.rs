//! Parses the JSON that firmware sends. One invalid value, such as the `nan` of a failed probe, must
//! not hide the values of the other sensors in the message.

use serde_json::Value;

const PUNCTUATION: [char; 6] = ['{', '}', '[', ']', ':', ','];

/// An invalid value becomes a string, and a missing value becomes `null`. Returns `None` if the
/// structure is broken, as in a truncated message.
pub(super) fn parse(text: &str) -> Option<Value> {
    if let Ok(json) = serde_json::from_str(text) {
        return Some(json);
    }
    if !text.starts_with(['{', '[']) {
        return None;
    }

    let mut repaired = String::with_capacity(text.len());
    let mut rest = text;
    while !rest.is_empty() {
        let (token, after) = rest.split_at(token_bytes(rest));
        if matches!(token, "," | "}") && repaired.ends_with(':') {
            repaired += "null";
        }

        if token.starts_with(PUNCTUATION) || serde_json::from_str::<Value>(token).is_ok() {
            repaired += token;
        } else {
            repaired += &Value::from(token).to_string();
        }
        rest = after.trim_start();
    }
    serde_json::from_str(&repaired).ok()
}

/// Returns the length of the punctuation mark, the string or the bare value that starts `text`.
fn token_bytes(text: &str) -> usize {
    if text.starts_with(PUNCTUATION) {
        return 1;
    }
    if !text.starts_with('"') {
        return text.find(PUNCTUATION).unwrap_or(text.len());
    }

    let mut is_escaped = false;
    for (index, byte) in text.bytes().enumerate().skip(1) {
        if byte == b'"' && !is_escaped {
            return index + 1;
        }
        is_escaped = byte == b'\\' && !is_escaped;
    }
    text.len()
}
