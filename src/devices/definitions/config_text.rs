//! Replaces a device's name in the bytes of a config file, and changes nothing else.
//!
//! The name can be in a table header, in dotted keys or before an inline table, and the file need
//! not be strict TOML. So the config parser decides: an occurrence of the old name is the device's
//! key if replacing it defines a device with the new name.

use std::ops::Range;

use super::{quoted_key, toml_key};

/// The encodings that a config file can have: UTF-8, and UTF-16 in both byte orders.
const ENCODINGS: [fn(&str) -> Vec<u8>; 3] = [
    |text| text.as_bytes().to_vec(),
    |text| text.encode_utf16().flat_map(u16::to_le_bytes).collect(),
    |text| text.encode_utf16().flat_map(u16::to_be_bytes).collect(),
];

/// Returns `file` with the new name. `defines_new` tells whether a file has a device named `new`.
pub(crate) fn rename(
    file: &[u8],
    old: &str,
    new: &str,
    mut defines_new: impl FnMut(&[u8]) -> bool,
) -> Vec<u8> {
    let mut edits: Vec<(Range<usize>, Vec<u8>)> = Vec::new();
    for (from, to) in replacements(old, new) {
        for start in memchr::memmem::find_iter(file, &from) {
            let end = start + from.len();
            let is_edited = edits.iter().any(|(other, _)| other.start < end && start < other.end);
            if !is_edited && defines_new(&[&file[..start], &to, &file[end..]].concat()) {
                edits.push((start..end, to.clone()));
            }
        }
    }

    edits.sort_by_key(|(range, _)| range.start);
    let mut renamed = file.to_vec();
    for (range, text) in edits.into_iter().rev() {
        renamed.splice(range, text);
    }
    renamed
}

/// Lists the spellings of the old name, each with a possible replacement. The best come first.
fn replacements(old: &str, new: &str) -> Vec<(Vec<u8>, Vec<u8>)> {
    let spellings = [
        (quoted_key(old), quoted_key(new)),
        (format!("'{old}'"), format!("'{new}'")),
        (format!("'{old}'"), quoted_key(new)),
        (old.to_owned(), toml_key(new)),
        // Between typographic quotation marks.
        (old.to_owned(), new.to_owned()),
    ];

    let mut encoded = Vec::new();
    for encode in ENCODINGS {
        encoded.extend(spellings.iter().map(|(from, to)| (encode(from), encode(to))));
    }
    encoded
}
