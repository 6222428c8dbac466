//! Makes inputs that are almost valid, by applying a few random edits to a file of the corpus.
//!
//! The corpus is the set of sample inputs of one fuzz target, in `fuzz/corpus/`.

/// Byte sequences that often cause errors in parsers, for all formats.
const DICTIONARY: [&[u8]; 30] = [
    b"\r\n",
    b"\r\n\r\n",
    b"\n",
    b"\r",
    b" ",
    b"\t",
    b"\0",
    b":",
    b",",
    b"Content-Length: 1",
    b"Transfer-Encoding: chunked",
    b"Expect: 100-continue",
    b"Host: a",
    b"0\r\n\r\n",
    b"ffffffffffffffff",
    b"+5",
    b"-1",
    // 2^64 and 2^63 are just too large for a `u64` and an `i64`.
    b"18446744073709551616",
    b"9223372036854775808",
    b"1e400",
    b"null",
    b"true",
    b"{",
    b"}",
    b"[",
    b"]",
    b"\"",
    // Half of a UTF-16 surrogate pair, invalid UTF-8, and a varint of ten bytes.
    b"\\ud800",
    b"\xff\xfe",
    b"\x80\x80\x80\x80\x80\x80\x80\x80\x80\x01",
];

pub(super) struct Mutator<'a> {
    rng: fastrand::Rng,
    corpus: &'a [Vec<u8>],
}

impl<'a> Mutator<'a> {
    pub(super) fn new(seed: u64, corpus: &'a [Vec<u8>]) -> Mutator<'a> {
        Mutator { rng: fastrand::Rng::with_seed(seed), corpus }
    }

    /// Returns a file of the corpus with 1, 2, 4, 8 or 16 edits.
    pub(super) fn next_input(&mut self) -> Vec<u8> {
        let mut input = self.pick_from_corpus().to_vec();
        let edits = 2_u32.pow(self.rng.u32(0..5));
        for _ in 0..edits {
            self.edit(&mut input);
        }
        input
    }

    fn pick_from_corpus(&mut self) -> &'a [u8] {
        &self.corpus[self.rng.usize(..self.corpus.len())]
    }

    /// Makes one edit at a random offset, which may be the end of the input.
    fn edit(&mut self, input: &mut Vec<u8>) {
        let offset = self.rng.usize(..=input.len());
        match self.rng.u8(..8) {
            0 => self.flip_bit(input, offset),
            1 => self.overwrite_byte(input, offset),
            2 => self.delete_bytes(input, offset),
            3 => self.insert_from_dictionary(input, offset),
            4 => self.repeat_bytes(input, offset),
            5 => self.replace_tail(input, offset),
            6 => input.truncate(offset),
            _ => self.overwrite_u32(input, offset),
        }
    }

    fn flip_bit(&mut self, input: &mut [u8], offset: usize) {
        if let Some(byte) = input.get_mut(offset) {
            *byte ^= 1 << self.rng.u8(..8);
        }
    }

    fn overwrite_byte(&mut self, input: &mut [u8], offset: usize) {
        if let Some(byte) = input.get_mut(offset) {
            let values = [0, 1, 0x7f, 0x80, 0xff, self.rng.u8(..)];
            *byte = values[self.rng.usize(..values.len())];
        }
    }

    fn delete_bytes(&mut self, input: &mut Vec<u8>, offset: usize) {
        let end = (offset + self.rng.usize(..16)).min(input.len());
        input.drain(offset..end);
    }

    fn insert_from_dictionary(&mut self, input: &mut Vec<u8>, offset: usize) {
        let word = DICTIONARY[self.rng.usize(..DICTIONARY.len())];
        input.splice(offset..offset, word.iter().copied());
    }

    fn repeat_bytes(&mut self, input: &mut Vec<u8>, offset: usize) {
        let end = (offset + self.rng.usize(..64)).min(input.len());
        let count = 2_usize.pow(self.rng.u32(..6));
        let copies = input[offset..end].repeat(count);
        input.splice(offset..offset, copies);
    }

    /// Replaces the end of the input with the end of another file of the corpus.
    fn replace_tail(&mut self, input: &mut Vec<u8>, offset: usize) {
        let other = self.pick_from_corpus();
        let start = self.rng.usize(..=other.len());
        input.truncate(offset);
        input.extend_from_slice(&other[start..]);
    }

    /// Writes a value that is likely to break a length or a count in a binary format.
    fn overwrite_u32(&mut self, input: &mut [u8], offset: usize) {
        let values = [0, 1, u32::MAX, 1 << 31, self.rng.u32(..)];
        let value = values[self.rng.usize(..values.len())];
        for (byte, new_byte) in input[offset..].iter_mut().zip(value.to_le_bytes()) {
            *byte = new_byte;
        }
    }
}
