//! Encodes a key and its value as one line of JSON, for people and shell scripts.
//!
//! ```text
//! {"key":"boards/a","value":"on","rev":7}
//! {"key_b64":"/wA=","value_b64":"AAE=","rev":8}          base64 where the bytes are not text
//! {"key":"boards/a","rev":9}                             a deletion, in a watch
//! ```

use std::iter::{self, once};

use solder_client::rpc;
use solder_mvcc::store::RecordRef;

/// The size of the chunks into which a large text value is split.
const CHUNK_BYTES: usize = 32 << 10;

/// Appends the line of `record` to `out`, without a line break.
pub(crate) fn write(record: &RecordRef<'_>, out: &mut Vec<u8>) {
    write_start(record, out);
    if !record.tombstone {
        write_bytes(out, record.value, "\"value\":", "\"value_b64\":");
    }
    // `rpc::key` writes a JSON field name, after a comma if one is needed.
    rpc::key(out, "\"rev\":");
    write_revision(record, out);
    out.push(b'}');
}

/// Like `write`, but returns the line in chunks, for a value that is too large to copy in memory.
pub(crate) fn chunks<'a>(record: &RecordRef<'a>) -> Box<dyn Iterator<Item = Vec<u8>> + 'a> {
    let text = str::from_utf8(record.value).ok();

    // The prefix ends with the value's opening quote, and the suffix starts with its closing quote.
    let mut prefix = Vec::new();
    write_start(record, &mut prefix);
    let value_field = if text.is_some() { "\"value\":\"" } else { "\"value_b64\":\"" };
    rpc::key(&mut prefix, value_field);

    let mut suffix = b"\",\"rev\":".to_vec();
    write_revision(record, &mut suffix);
    suffix.push(b'}');

    match text {
        Some(text) => Box::new(once(prefix).chain(text_chunks(text)).chain(once(suffix))),
        None => Box::new(once(prefix).chain(rpc::base64_pieces(record.value)).chain(once(suffix))),
    }
}

/// Encodes a long string as JSON in chunks, without the quotes.
fn text_chunks(mut rest: &str) -> impl Iterator<Item = Vec<u8>> {
    iter::from_fn(move || {
        if rest.is_empty() {
            return None;
        }

        let (chunk, tail) = rest.split_at(rest.floor_char_boundary(CHUNK_BYTES));
        rest = tail;

        Some(escape_without_quotes(chunk))
    })
}

fn escape_without_quotes(text: &str) -> Vec<u8> {
    let mut out = Vec::with_capacity(text.len() + 2);
    rpc::text(&mut out, text);

    // Remove the two quotes that `rpc::text` has added.
    out.pop();
    out.remove(0);
    out
}

/// Opens the object and writes the key.
fn write_start(record: &RecordRef<'_>, out: &mut Vec<u8>) {
    out.push(b'{');
    write_bytes(out, record.key, "\"key\":", "\"key_b64\":");
}

fn write_revision(record: &RecordRef<'_>, out: &mut Vec<u8>) {
    let negative = false;
    rpc::integer(out, negative, record.rev.main.0.unsigned_abs());
}

/// Writes a field: under the name `as_text` if `bytes` is UTF-8, and otherwise under `as_base64`.
fn write_bytes(out: &mut Vec<u8>, bytes: &[u8], as_text: &str, as_base64: &str) {
    match str::from_utf8(bytes) {
        Ok(text) => {
            rpc::key(out, as_text);
            rpc::text(out, text);
        }
        Err(_) => {
            rpc::key(out, as_base64);
            rpc::base64(out, bytes);
        }
    }
}

#[cfg(test)]
mod tests {
    use solder_base::types::{KeyRev, LeaseId, Revision};
    use solder_mvcc::store::RevRecord;

    use super::*;
    use crate::LARGE_VALUE_BYTES;

    fn record(key: &[u8], value: &[u8], tombstone: bool) -> RevRecord {
        RevRecord {
            rev: KeyRev::new(7, 0),
            key: key.into(),
            value: value.into(),
            create: Revision(7),
            version: 1,
            lease: LeaseId::NONE,
            tombstone,
        }
    }

    fn line(key: &[u8], value: &[u8], tombstone: bool) -> String {
        let mut out = Vec::new();
        write(&record(key, value, tombstone).as_record(), &mut out);
        String::from_utf8(out).unwrap()
    }

    #[test]
    fn chunks_add_up_to_the_whole_line() {
        let text = "ä\n\"🦀".repeat(LARGE_VALUE_BYTES / 4);
        let bytes = vec![0xff; LARGE_VALUE_BYTES + 1];

        for value in [&b"short"[..], text.as_bytes(), &bytes] {
            let whole = line(b"a", value, false).into_bytes();
            let record = record(b"a", value, false);
            let pieces: Vec<Vec<u8>> = chunks(&record.as_record()).collect();

            assert!(pieces.concat() == whole, "{} bytes", value.len());
            assert!(pieces.iter().all(|chunk| chunk.len() <= 6 * CHUNK_BYTES));
        }
    }

    #[test]
    fn encodes_text_binary_data_and_deletions() {
        assert_eq!(line(b"/a\n", b"", false), r#"{"key":"/a\n","value":"","rev":7}"#);
        assert_eq!(
            line(b"\xff\0", b"\0\x01\x80", false),
            r#"{"key_b64":"/wA=","value_b64":"AAGA","rev":7}"#
        );
        assert_eq!(line(b"a", b"", true), r#"{"key":"a","rev":7}"#);
    }
}
