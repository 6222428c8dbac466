//! Replaces values of the `:authority` header that the h2 crate would reject, before h2 reads them.
//!
//! `:authority` is HTTP/2's `Host`, and some gRPC clients send invalid values. etcd's clientv3
//! 3.5.0 sends `#initially=[host:2379]`, and gRPC's C core sends `a:2379,b:2379` for several
//! addresses. Solder does not use the value, so it overwrites the bytes: `a:2379,b:2379` becomes
//! `xxxxxxxxxxxxx`.
//!
//! The value lies under three layers of encoding:
//!
//! 1. This file finds each request's *header block* in the frames (RFC 9113, section 4.1).
//! 2. `hpack` finds the `:authority` field in that block.
//! 3. `huffman` reads and overwrites the field's value, if the client has compressed it.
//!
//! ```text
//!   frame, in bits:   length:24 type:8 flags:8 stream:32 payload
//! ```
//!
//! A replacement keeps the encoded length, so that the frame's length stays correct. It also keeps
//! the decoded length, which decides when the client and h2 evict entries from their dynamic
//! tables. Malformed input is passed on unchanged, and h2 reports it.

mod hpack;
mod huffman;

use std::ops::Range;

use self::hpack::BlockRewriter;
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

/// Scans the incoming frames of one connection, and rewrites invalid `:authority` values in place.
pub struct AuthorityRewriter {
    /// The number of bytes to pass through before the next frame header.
    skip: usize,
    blocks: BlockRewriter,
}

impl Default for AuthorityRewriter {
    fn default() -> AuthorityRewriter {
        AuthorityRewriter::new()
    }
}

impl AuthorityRewriter {
    pub(super) fn new() -> AuthorityRewriter {
        AuthorityRewriter { skip: PREFACE_BYTES, blocks: BlockRewriter::default() }
    }

    /// Repairs `input` in place, and returns how many bytes are done. The next call must start with
    /// the remaining bytes.
    pub fn scan(&mut self, input: &mut [u8]) -> usize {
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

        let first = first_fragment(input, &frame);
        if frame.flags & END_HEADERS != 0 {
            self.blocks.repair(&mut input[first.unwrap_or_default()]);
            return Some(frame.payload.end);
        }

        let mut fragments = Vec::from_iter(first);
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
        // A field can span fragments, so repair a joined copy and write it back.
        let offsets = fragments.iter().cloned().flatten();
        let mut block: Vec<u8> = offsets.clone().map(|at| input[at]).collect();
        self.blocks.repair(&mut block);
        for (at, byte) in offsets.zip(block) {
            input[at] = byte;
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

#[cfg(test)]
mod tests {
    use super::hpack::{decode_string, repair_value};
    use super::huffman::SYMBOLS;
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
