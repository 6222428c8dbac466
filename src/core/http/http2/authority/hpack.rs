//! Finds and repairs `:authority` in a header block, which is encoded with HPACK (RFC 7541).
//!
//! A block is a list of fields. A field can refer to a header, or only to its name, by an index.
//! Indexes 1 to 61 are the fixed *static table*. Higher indexes are the *dynamic table*, which
//! holds the connection's recent headers, newest first. Sizes are in bits:
//!
//! ```text
//!   field   1    index:7                name and value from a table
//!           01   index:6 [name] value   a new value, which is added to the dynamic table
//!           000x index:4 [name] value   a new value, which is not added
//!           001  size:5                 resizes the dynamic table
//!   string  huffman:1 length:7 bytes    a value, or the name that follows an index of 0
//! ```
//!
//! For example, the bytes `0x41 0x01 '#'` give static name 1, `:authority`, the value `#`, and add
//! that header to the dynamic table. The next field can then use index 62 for the same name.

use std::ops::Range;

use super::huffman;

/// The index of `:authority` in HPACK's static table, and the first index of the dynamic table.
const STATIC_INDEX: usize = 1;
const DYNAMIC_INDEX: usize = 62;

/// The end of the dynamic table's indexes. See `BlockRewriter::authority_entries`.
const DYNAMIC_INDEX_END: usize = DYNAMIC_INDEX + u128::BITS as usize;

/// Repairs the header blocks of one connection. It must see all of them, in order.
#[derive(Default)]
pub(super) struct BlockRewriter {
    /// Bit N is set if entry N of the dynamic table is named `:authority`. A table of 4096 bytes
    /// has at most 128 entries.
    authority_entries: u128,
}

impl BlockRewriter {
    /// Walks the fields of an HPACK block, and repairs each literal `:authority` value. Stops with
    /// `None` at malformed input.
    pub(super) fn repair(&mut self, block: &mut [u8]) -> Option<()> {
        let mut at = 0;
        while let Some(&first) = block.get(at) {
            let kind = FieldKind::from_first_byte(first);
            let index = read_integer(block, &mut at, kind.prefix_bits())?;
            if matches!(kind, FieldKind::Indexed | FieldKind::TableSizeUpdate) {
                continue;
            }

            let is_authority = match index {
                // The name follows as a string.
                0 => {
                    let (name, is_huffman) = read_string(block, &mut at)?;
                    decode_string(&block[name], is_huffman)
                        .is_some_and(|name| name == b":authority")
                }
                _ => self.is_authority_index(index),
            };

            let (value, is_huffman) = read_string(block, &mut at)?;
            if is_authority {
                repair_value(&mut block[value], is_huffman);
            }
            if kind == FieldKind::LiteralWithIndexing {
                // The new entry becomes entry 0, and all others move up by one. Evictions need no
                // tracking, because a valid block never refers to an evicted entry.
                self.authority_entries = self.authority_entries << 1 | u128::from(is_authority);
            }
        }
        Some(())
    }

    fn is_authority_index(&self, index: usize) -> bool {
        match index {
            DYNAMIC_INDEX..DYNAMIC_INDEX_END => {
                (self.authority_entries >> (index - DYNAMIC_INDEX)) & 1 == 1
            }
            _ => index == STATIC_INDEX,
        }
    }
}

/// Overwrites an invalid authority with a valid one that has the same number of bytes and of
/// symbols.
pub(super) fn repair_value(value: &mut [u8], is_huffman: bool) {
    let Some(text) = decode_string(value, is_huffman) else { return };
    if http::uri::Authority::try_from(&text[..]).is_ok() {
        return;
    }

    if is_huffman {
        huffman::overwrite(value, text.len());
    } else {
        value.fill(b'x');
    }
}

pub(super) fn decode_string(bytes: &[u8], is_huffman: bool) -> Option<Vec<u8>> {
    if is_huffman { huffman::decode(bytes) } else { Some(bytes.to_vec()) }
}

/// The representation of an HPACK field (RFC 7541, section 6). Only literals contain a value.
#[derive(Clone, Copy, PartialEq, Eq)]
enum FieldKind {
    Indexed,
    /// A literal that is added to the dynamic table.
    LiteralWithIndexing,
    TableSizeUpdate,
    LiteralWithoutIndexing,
}

impl FieldKind {
    fn from_first_byte(byte: u8) -> FieldKind {
        match byte.leading_zeros() {
            0 => FieldKind::Indexed,
            1 => FieldKind::LiteralWithIndexing,
            2 => FieldKind::TableSizeUpdate,
            _ => FieldKind::LiteralWithoutIndexing,
        }
    }

    /// The number of bits of the first byte that belong to the field's index or size.
    fn prefix_bits(self) -> u32 {
        match self {
            FieldKind::Indexed => 7,
            FieldKind::LiteralWithIndexing => 6,
            FieldKind::TableSizeUpdate => 5,
            FieldKind::LiteralWithoutIndexing => 4,
        }
    }
}

/// Reads an HPACK integer that starts in the low `prefix_bits` of a byte (RFC 7541, section 5.1),
/// and advances `at`.
fn read_integer(block: &[u8], at: &mut usize, prefix_bits: u32) -> Option<usize> {
    let mask = (1 << prefix_bits) - 1;
    let mut value = usize::from(*block.get(*at)?) & mask;
    *at += 1;
    if value < mask {
        return Some(value);
    }

    for shift in [0, 7, 14, 21] {
        let byte = *block.get(*at)?;
        *at += 1;
        value += usize::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Some(value);
        }
    }
    None
}

/// Returns the string's range, and whether it is Huffman-coded.
fn read_string(block: &[u8], at: &mut usize) -> Option<(Range<usize>, bool)> {
    let is_huffman = *block.get(*at)? >= 0x80;
    let length = read_integer(block, at, 7)?;

    let range = *at..*at + length;
    *at = range.end;
    (range.end <= block.len()).then_some((range, is_huffman))
}
