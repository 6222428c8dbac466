//! Replaces values of the `:authority` header that the h2 crate would reject, before h2 reads them.
//!
//! `:authority` is HTTP/2's `Host`, and some gRPC clients send invalid values. etcd's clientv3
//! 3.5.0 sends `#initially=[host:2379]`, and gRPC's C core sends `a:2379,b:2379` for several
//! addresses. Solder does not use the value, so it overwrites the bytes: `a:2379,b:2379` becomes
//! `xxxxxxxxxxxxx`.
//!
//! To find the value, this module parses just enough of the frames (RFC 9113, section 4.1) and of
//! their header compression, HPACK (RFC 7541). The headers of a request form a *block* of fields. A
//! field can refer to a header, or only to its name, by an index into one of two tables. The
//! *static table* is fixed. The *dynamic table* holds the connection's recent headers, newest
//! first. Sizes are in bits:
//!
//! ```text
//!   frame   length:24 type:8 flags:8 stream:32 payload
//!   field   1    index:7                name and value from a table
//!           01   index:6 [name] value   a new value, which is added to the dynamic table
//!           000x index:4 [name] value   a new value, which is not added
//!           001  size:5                 resizes the dynamic table
//!   string  huffman:1 length:7 bytes    a value, or the name that follows an index of 0
//! ```
//!
//! A replacement keeps the encoded length, so that the frame's length stays correct. It also keeps
//! the decoded length, which decides when the client and h2 evict entries from their dynamic
//! tables. Malformed input is passed on unchanged, and h2 reports it.

use std::ops::Range;

use super::HEAD_BYTES_MAX;

/// The length of the fixed text that a client sends before its first frame.
const PREFACE_BYTES: usize = 24;
const FRAME_HEAD_BYTES: usize = 9;

// Frame types.
const HEADERS: u8 = 1;
const CONTINUATION: u8 = 9;

// Frame flags.
const END_HEADERS: u8 = 0x4;
const PADDED: u8 = 0x8;
const PRIORITY: u8 = 0x20;

/// The length of the fields that the `PRIORITY` flag adds to a HEADERS frame.
const PRIORITY_BYTES: usize = 5;

/// The index of `:authority` in HPACK's static table, and the first index of the dynamic table.
const STATIC_INDEX: usize = 1;
const DYNAMIC_INDEX: usize = 62;

/// The end of the dynamic table's indexes. See `AuthorityRewriter::authority_entries`.
const DYNAMIC_INDEX_END: usize = DYNAMIC_INDEX + u128::BITS as usize;

/// The length of the shortest Huffman code.
const CODE_BITS_MIN: usize = 5;

/// The printable symbols of HPACK's canonical Huffman code, by code length from 5 bits on (RFC
/// 7541, appendix B).
const SYMBOLS: [&[u8]; 15] = [
    b"012aceiost",
    b" %-./3456789=A_bdfghlmnpru",
    b":BCDEFGHIJKLMNOPQRSTUVWYjkqvwxyz",
    b"&*,;XZ",
    b"",
    b"!\"()?",
    b"'+|",
    b"#>",
    b"\0$@[]~",
    b"^}",
    b"<`{",
    b"",
    b"",
    b"",
    b"\\",
];

/// The symbols from which a Huffman-coded replacement is built, as (length in bits, code). They are
/// `$ ' ! X j b a`, which are all valid in an authority.
const FILLERS: [(usize, u32); 7] =
    [(13, 0x1ff9), (11, 0x7fa), (10, 0x3f8), (8, 0xfc), (7, 0x74), (6, 0x23), (5, 0x3)];

/// Scans the incoming frames of one connection, and rewrites invalid `:authority` values in place.
pub(super) struct AuthorityRewriter {
    /// The number of bytes to pass through before the next frame header.
    skip: usize,
    /// Bit N is set if entry N of the dynamic table is named `:authority`. A table of 4096 bytes
    /// has at most 128 entries.
    authority_entries: u128,
}

impl AuthorityRewriter {
    pub(super) fn new() -> AuthorityRewriter {
        AuthorityRewriter { skip: PREFACE_BYTES, authority_entries: 0 }
    }

    /// Repairs `input` in place, and returns how many bytes are done. The next call must start with
    /// the remaining bytes.
    pub(super) fn scan(&mut self, input: &mut [u8]) -> usize {
        let mut at = 0;
        loop {
            let skipped = self.skip.min(input.len() - at);
            at += skipped;
            self.skip -= skipped;

            let Some(frame) = parse_frame(input, at) else { return at };
            let frame_bytes = frame.payload.end - at;
            self.skip = match frame.kind {
                HEADERS => match self.repair_frames(&mut input[at..]) {
                    Some(bytes) => bytes,
                    // Stop buffering an incomplete block that is so large that h2 will reject it.
                    None if input.len() - at > 2 * HEAD_BYTES_MAX as usize => frame_bytes,
                    None => return at,
                },
                _ => frame_bytes,
            };
        }
    }

    /// Repairs the header block at the start of `input`, and returns the length of its frames.
    /// `None`: it is incomplete.
    ///
    /// A block is split into fragments: one in a HEADERS frame, and one in each of its CONTINUATION
    /// frames.
    fn repair_frames(&mut self, input: &mut [u8]) -> Option<usize> {
        let mut frame = parse_frame(input, 0)?;
        if frame.payload.end > input.len() {
            return None;
        }

        let mut fragments = Vec::from_iter(first_fragment(input, &frame));
        while frame.flags & END_HEADERS == 0 {
            let next = parse_frame(input, frame.payload.end)?;
            if next.kind != CONTINUATION {
                return Some(frame.payload.end);
            }
            fragments.push(next.payload.clone());
            frame = next;
        }

        let frames = input.get_mut(..frame.payload.end)?;
        self.repair_fragments(frames, &fragments);
        Some(frames.len())
    }

    /// Repairs the block that consists of these ranges of `input`.
    fn repair_fragments(&mut self, input: &mut [u8], fragments: &[Range<usize>]) {
        if let [only] = fragments {
            self.repair_block(&mut input[only.clone()]);
            return;
        }

        // A field can span fragments, so repair a joined copy and write it back.
        let offsets = fragments.iter().cloned().flatten();
        let mut block: Vec<u8> = offsets.clone().map(|at| input[at]).collect();
        self.repair_block(&mut block);
        for (at, byte) in offsets.zip(block) {
            input[at] = byte;
        }
    }

    /// Walks the fields of an HPACK block, and repairs each literal `:authority` value. Stops with
    /// `None` at malformed input.
    fn repair_block(&mut self, block: &mut [u8]) -> Option<()> {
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
                DYNAMIC_INDEX..DYNAMIC_INDEX_END => {
                    (self.authority_entries >> (index - DYNAMIC_INDEX)) & 1 == 1
                }
                _ => index == STATIC_INDEX,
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

struct FrameHead {
    kind: u8,
    flags: u8,
    /// The payload's range in the input. The payload may not have arrived yet.
    payload: Range<usize>,
}

/// Parses the head of the frame at this offset. Returns `None` if the head is incomplete.
fn parse_frame(input: &[u8], at: usize) -> Option<FrameHead> {
    let start = at + FRAME_HEAD_BYTES;
    let head = input.get(at..start)?;
    let length = u32::from_be_bytes([0, head[0], head[1], head[2]]) as usize;
    Some(FrameHead { kind: head[3], flags: head[4], payload: start..start + length })
}

/// Returns the payload of a complete HEADERS frame without its padding and priority, or `None` if
/// the payload is too short to contain them.
fn first_fragment(input: &[u8], frame: &FrameHead) -> Option<Range<usize>> {
    let Range { mut start, mut end } = frame.payload;
    if frame.flags & PADDED != 0 {
        let padding_bytes = *input[start..end].first()?;
        start += 1;
        end = end.saturating_sub(usize::from(padding_bytes));
    }
    if frame.flags & PRIORITY != 0 {
        start += PRIORITY_BYTES;
    }
    (start <= end).then_some(start..end)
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

/// Decodes a string. Returns `None` if it has a Huffman code that `SYMBOLS` lacks.
///
/// In a canonical Huffman code, the codes of one length are consecutive numbers, and the longer
/// codes continue after them. For example, `010100` starts with the five bits for 10. That is past
/// the ten 5-bit symbols, which leaves 10 - 10 = 0. With the sixth bit it is still 0, so this is
/// the first 6-bit symbol, a space.
fn decode_string(bytes: &[u8], is_huffman: bool) -> Option<Vec<u8>> {
    if !is_huffman {
        return Some(bytes.to_vec());
    }

    let bits = bytes.iter().flat_map(|byte| (0..8).rev().map(move |shift| (byte >> shift) & 1));
    let mut text = Vec::new();
    // `code` counts from the first code of the current length.
    let mut code = 0;
    let mut length = 0;
    for bit in bits {
        code = (code << 1) | usize::from(bit);
        length += 1;
        if length < CODE_BITS_MIN {
            continue;
        }

        let symbols = SYMBOLS.get(length - CODE_BITS_MIN)?;
        match symbols.get(code) {
            Some(symbol) => {
                text.push(*symbol);
                code = 0;
                length = 0;
            }
            None => code -= symbols.len(),
        }
    }
    Some(text)
}

/// Overwrites an invalid authority with a valid one that has the same number of bytes and of
/// symbols.
fn repair_value(value: &mut [u8], is_huffman: bool) {
    let Some(text) = decode_string(value, is_huffman) else { return };
    if http::uri::Authority::try_from(&text[..]).is_ok() {
        return;
    }
    if !is_huffman {
        value.fill(b'x');
        return;
    }

    // For each symbol, take the longest filler that leaves 5 bits, the shortest code, for every
    // remaining symbol.
    let mut bits = Vec::new();
    for symbols_left in (0..text.len()).rev() {
        let available = 8 * value.len() - bits.len() - CODE_BITS_MIN * symbols_left;
        let Some((length, code)) = FILLERS.into_iter().find(|(length, _)| *length <= available)
        else {
            return;
        };
        bits.extend((0..length).rev().map(|shift| (code >> shift & 1) as u8));
    }

    // The padding is made of ones, and must be shorter than a byte.
    if bits.len().div_ceil(8) == value.len() {
        bits.resize(8 * value.len(), 1);
        for (byte, bits) in value.iter_mut().zip(bits.chunks(8)) {
            *byte = bits.iter().fold(0, |byte, bit| byte << 1 | bit);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const GO: &[u8] = b"#initially=[127.0.0.1:2379]";

    fn huffman(text: &[u8]) -> Vec<u8> {
        let mut bits = Vec::new();
        for symbol in text {
            let mut first = 0;
            for (length, symbols) in (5..).zip(SYMBOLS) {
                if let Some(at) = symbols.iter().position(|known| known == symbol) {
                    bits.extend((0..length).rev().map(|shift| ((first + at) >> shift & 1) as u8));
                }
                first = (first + symbols.len()) << 1;
            }
        }
        bits.resize(bits.len().next_multiple_of(8), 1);
        bits.chunks(8).map(|bits| bits.iter().fold(0, |byte, bit| byte << 1 | bit)).collect()
    }

    fn literal(text: &[u8], is_huffman: bool) -> Vec<u8> {
        let bytes = if is_huffman { huffman(text) } else { text.to_vec() };
        [&[u8::from(is_huffman) << 7 | bytes.len() as u8][..], &bytes].concat()
    }

    fn framed(kind: u8, flags: u8, payload: &[u8]) -> Vec<u8> {
        [&(payload.len() as u32).to_be_bytes()[1..], &[kind, flags, 0, 0, 0, 1], payload].concat()
    }

    /// Feeds the frames in pieces of this size.
    fn scanned(frames: &[u8], piece_bytes: usize) -> Vec<u8> {
        let mut repair = AuthorityRewriter::new();
        let mut pending = Vec::new();
        let mut output = Vec::new();
        for piece in [&[0; PREFACE_BYTES], frames].concat().chunks(piece_bytes) {
            pending.extend_from_slice(piece);
            let done = repair.scan(&mut pending);
            output.extend(pending.drain(..done));
        }
        output.split_off(PREFACE_BYTES)
    }

    /// The examples are from RFC 7541, appendix C.4.
    #[test]
    fn huffman_code() {
        let example = [0xf1, 0xe3, 0xc2, 0xe5, 0xf2, 0x3a, 0x6b, 0xa0, 0xab, 0x90, 0xf4, 0xff];
        assert_eq!(decode_string(&example, true).as_deref(), Some(&b"www.example.com"[..]));
        assert_eq!(huffman(b"no-cache"), [0xa8, 0xeb, 0x10, 0x64, 0x9c, 0xbf]);
        let printable = Vec::from_iter(b' '..=b'~');
        assert_eq!(decode_string(&huffman(&printable), true), Some(printable));
    }

    #[test]
    fn replacements_are_valid_and_have_the_same_lengths() {
        for text in
            [GO, b"10.0.0.1:2379,10.0.0.2:2379", b"/tmp/a.sock", b"#", b"[::1]:1,[::2]:2", b"a b"]
        {
            for is_huffman in [false, true] {
                let mut value = literal(text, is_huffman).split_off(1);
                repair_value(&mut value, is_huffman);
                let repaired = decode_string(&value, is_huffman).expect("printable");
                assert!(http::uri::Authority::try_from(&repaired[..]).is_ok(), "{repaired:?}");
                assert_eq!(repaired.len(), text.len());
            }
        }
    }

    #[test]
    fn every_form_of_the_name_is_found_wherever_frames_and_reads_end() {
        let block = |bad: &[u8]| {
            let bad = literal(bad, false);
            let other = literal(GO, false);
            [
                // A table size update, an indexed field, and the static name with indexing.
                &[0x3f, 0xe1, 0x1f, 0x83, 0x41][..],
                &bad,
                // Another header with the same value takes the newest entry.
                &[0x40],
                &literal(b"other", true),
                &other,
                // Names from the dynamic table: entry 63 is the authority, and entry 62 is not.
                &[0x0f, 48],
                &bad,
                &[0x0f, 47],
                &other,
                &[0x10],
                &literal(b":authority", true),
                &bad,
                &[0x00],
                &literal(b":authority", false),
                &bad,
                &[0x01],
                &literal(b"localhost:2379", true),
            ]
            .concat()
        };
        let frames = |block: &[u8], cut: usize| {
            let first = [&[3, 0, 0, 0, 0, 9][..], &block[..cut], &[0; 3]].concat();
            let data = framed(
                0,
                0,
                &framed(HEADERS, END_HEADERS, &[&[0x01][..], &literal(GO, false)].concat()),
            );
            [
                data,
                framed(HEADERS, PADDED | PRIORITY, &first),
                framed(CONTINUATION, END_HEADERS, &block[cut..]),
            ]
            .concat()
        };
        let given = block(GO);
        let expected = block(&[b'x'; GO.len()]);

        for cut in 0..=given.len() {
            for piece_bytes in [1, 7, 1000] {
                assert_eq!(
                    scanned(&frames(&given, cut), piece_bytes),
                    frames(&expected, cut),
                    "cut at {cut}"
                );
            }
        }
    }

    #[test]
    fn malformed_blocks_are_passed_on() {
        let mut rng = fastrand::Rng::with_seed(1);
        for _ in 0..20_000 {
            let payload = Vec::from_iter((0..rng.usize(..12)).map(|_| rng.u8(..)));
            let frames = framed(HEADERS, rng.u8(..) | END_HEADERS, &payload);
            assert_eq!(scanned(&frames, 5).len(), frames.len());
        }
    }
}
