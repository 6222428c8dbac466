//! Header compression for HTTP/2 (RFC 7541).

use std::collections::VecDeque;

use crate::request::push_varint;
use crate::Result;

/// The size of both dynamic tables, unless a setting changes it.
const TABLE_BYTES: usize = 4096;
/// What an entry costs in addition to its name and value.
const ENTRY_OVERHEAD_BYTES: usize = 32;
const FIRST_DYNAMIC_INDEX: usize = 62;

/// Appendix A.
const STATIC_TABLE: &str = ":authority|:method=GET|:method=POST|:path=/|:path=/index.html|:scheme=http|\
    :scheme=https|:status=200|:status=204|:status=206|:status=304|:status=400|:status=404|:status=500|\
    accept-charset|accept-encoding=gzip, deflate|accept-language|accept-ranges|accept|\
    access-control-allow-origin|age|allow|authorization|cache-control|content-disposition|content-encoding|\
    content-language|content-length|content-location|content-range|content-type|cookie|date|etag|expect|\
    expires|from|host|if-match|if-modified-since|if-none-match|if-range|if-unmodified-since|last-modified|\
    link|location|max-forwards|proxy-authenticate|proxy-authorization|range|referer|refresh|retry-after|\
    server|set-cookie|strict-transport-security|transfer-encoding|user-agent|vary|via|www-authenticate";

/// The length of each byte's Huffman code, from appendix B. The code is canonical, so the lengths
/// define it.
const CODE_BITS: [u8; 256] = [
    13, 23, 28, 28, 28, 28, 28, 28, 28, 24, 30, 28, 28, 30, 28, 28, 28, 28, 28, 28, 28, 28, 30, 28,
    28, 28, 28, 28, 28, 28, 28, 28, 6, 10, 10, 12, 13, 6, 8, 11, 10, 10, 8, 11, 8, 6, 6, 6, 5, 5,
    5, 6, 6, 6, 6, 6, 6, 6, 7, 8, 15, 6, 12, 10, 13, 6, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7,
    7, 7, 7, 7, 7, 7, 7, 7, 8, 7, 8, 13, 19, 13, 14, 6, 15, 5, 6, 5, 6, 5, 6, 6, 6, 5, 7, 7, 6, 6,
    6, 5, 6, 7, 6, 5, 5, 6, 7, 7, 7, 7, 7, 15, 11, 14, 13, 28, 20, 22, 20, 20, 22, 22, 22, 23, 22,
    23, 23, 23, 23, 23, 24, 23, 24, 24, 22, 23, 24, 23, 23, 23, 23, 21, 22, 23, 22, 23, 23, 24, 22,
    21, 20, 22, 22, 23, 23, 21, 23, 22, 22, 24, 21, 22, 23, 23, 21, 21, 22, 21, 23, 22, 23, 23, 20,
    22, 22, 22, 23, 22, 22, 23, 26, 26, 20, 19, 22, 23, 22, 25, 26, 26, 26, 27, 27, 26, 24, 25, 19,
    21, 26, 27, 27, 26, 27, 24, 21, 21, 26, 26, 28, 27, 27, 27, 20, 24, 20, 21, 22, 21, 21, 23, 22,
    22, 25, 25, 24, 24, 26, 23, 26, 27, 26, 26, 27, 27, 27, 27, 27, 28, 27, 27, 27, 27, 27, 26,
];

/// Encodes the headers of gRPC requests as grpc-go does: a field is a literal the first time, and
/// an index afterwards.
pub struct Encoder {
    authority: String,
    /// The values in the server's dynamic table, newest first. The few fields always fit, so none
    /// is evicted.
    table: VecDeque<String>,
    is_indexing: bool,
    /// The path for which `block` can be sent again.
    reusable_for: Option<&'static str>,
    block: Vec<u8>,
}

impl Encoder {
    pub fn new(authority: &str) -> Encoder {
        let authority = authority.to_owned();
        Encoder {
            authority,
            table: VecDeque::new(),
            is_indexing: true,
            reusable_for: None,
            block: Vec::new(),
        }
    }

    /// Stops using the dynamic table if the server makes it smaller.
    pub fn limit_table(&mut self, bytes: u32) {
        if (bytes as usize) < TABLE_BYTES {
            self.table.clear();
            self.is_indexing = false;
            self.reusable_for = None;
        }
    }

    pub fn encode(&mut self, path: &'static str) -> &[u8] {
        if self.reusable_for == Some(path) {
            return &self.block;
        }
        self.reusable_for = Some(path);
        self.block.clear();
        if !self.is_indexing {
            // Sets the table's size to 0.
            self.block.push(0x20);
        }
        // `:method: POST` and `:scheme: http`
        self.block.extend([0x83, 0x86]);
        for (name, value) in [
            (":path", path),
            (":authority", &self.authority),
            ("content-type", "application/grpc"),
            ("user-agent", "loadgen"),
            ("te", "trailers"),
        ] {
            if let Some(at) = self.table.iter().position(|entry| entry == value) {
                write_integer(&mut self.block, 0x80, FIRST_DYNAMIC_INDEX + at);
                continue;
            }
            self.block.push(if self.is_indexing { 0x40 } else { 0 });
            for text in [name, value] {
                write_integer(&mut self.block, 0, text.len());
                self.block.extend_from_slice(text.as_bytes());
            }
            if self.is_indexing {
                self.table.push_front(value.to_owned());
                self.reusable_for = None;
            }
        }
        &self.block
    }
}

/// Writes an integer with a prefix of seven bits.
fn write_integer(output: &mut Vec<u8>, high_bit: u8, number: usize) {
    output.push(high_bit | number.min(0x7f) as u8);
    if number >= 0x7f {
        push_varint(output, number as u64 - 0x7f);
    }
}

type Field = (Vec<u8>, Vec<u8>);

pub struct Decoder {
    /// The static table, followed by the dynamic table with its newest entry first.
    table: Vec<Field>,
    dynamic_bytes_max: usize,
    huffman: Huffman,
}

impl Decoder {
    pub fn new() -> Decoder {
        let fields =
            STATIC_TABLE.split('|').map(|field| field.split_once('=').unwrap_or((field, "")));
        let table = fields.map(|(name, value)| (name.into(), value.into())).collect();
        Decoder { table, dynamic_bytes_max: TABLE_BYTES, huffman: Huffman::new() }
    }

    /// Calls `visit` with the name and the value of each field.
    pub fn decode(&mut self, mut block: &[u8], mut visit: impl FnMut(&[u8], &[u8])) -> Result<()> {
        while let Some(&first) = block.first() {
            match first {
                0x80.. => {
                    let (name, value) = self.entry(read_integer(&mut block, 0x7f)?)?;
                    visit(name, value);
                }
                0x40.. => {
                    let field = self.read_literal(&mut block, 0x3f)?;
                    visit(&field.0, &field.1);
                    self.table.insert(FIRST_DYNAMIC_INDEX - 1, field);
                    self.evict();
                }
                0x20.. => {
                    self.dynamic_bytes_max = read_integer(&mut block, 0x1f)?.min(TABLE_BYTES);
                    self.evict();
                }
                _ => {
                    let (name, value) = self.read_literal(&mut block, 0x0f)?;
                    visit(&name, &value);
                }
            }
        }
        Ok(())
    }

    fn entry(&self, index: usize) -> Result<&Field> {
        Ok(self.table.get(index.wrapping_sub(1)).ok_or("a header's index is not in the table")?)
    }

    fn evict(&mut self) {
        let mut bytes = 0;
        let kept = self.table[FIRST_DYNAMIC_INDEX - 1..].iter().take_while(|(name, value)| {
            bytes += name.len() + value.len() + ENTRY_OVERHEAD_BYTES;
            bytes <= self.dynamic_bytes_max
        });
        self.table.truncate(FIRST_DYNAMIC_INDEX - 1 + kept.count());
    }

    fn read_literal(&self, block: &mut &[u8], mask: u8) -> Result<Field> {
        let name = match read_integer(block, mask)? {
            0 => self.read_string(block)?,
            index => self.entry(index)?.0.clone(),
        };
        Ok((name, self.read_string(block)?))
    }

    fn read_string(&self, block: &mut &[u8]) -> Result<Vec<u8>> {
        let is_huffman = block.first().is_some_and(|byte| byte & 0x80 != 0);
        let length = read_integer(block, 0x7f)?;
        let bytes = block.split_off(..length).ok_or("a header is truncated")?;
        if is_huffman {
            self.huffman.decode(bytes)
        } else {
            Ok(bytes.to_vec())
        }
    }
}

fn read_integer(block: &mut &[u8], mask: u8) -> Result<usize> {
    let mut next = || block.split_off_first().copied().ok_or("a header is truncated");
    let mut number = usize::from(next()? & mask);
    if number < mask.into() {
        return Ok(number);
    }
    for shift in [0, 7, 14, 21] {
        let byte = next()?;
        number += usize::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Ok(number);
        }
    }
    Err("an integer in a header is too large".into())
}

struct Huffman {
    /// For each length, the bytes that have a code of that length, in the order of their codes.
    bytes_by_bits: [Vec<u8>; 31],
}

impl Huffman {
    fn new() -> Huffman {
        let bytes_with = |bits| {
            (0..=255).filter(|byte| usize::from(CODE_BITS[usize::from(*byte)]) == bits).collect()
        };
        Huffman { bytes_by_bits: std::array::from_fn(bytes_with) }
    }

    fn decode(&self, input: &[u8]) -> Result<Vec<u8>> {
        // `offset` is the distance from the first code that has `bits` bits.
        let (mut output, mut bits, mut offset) = (Vec::with_capacity(2 * input.len()), 0, 0);
        for bit in input.iter().flat_map(|byte| (0..8).rev().map(move |shift| byte >> shift & 1)) {
            bits += 1;
            offset = offset << 1 | usize::from(bit);
            let bytes = self.bytes_by_bits.get(bits).ok_or("invalid Huffman code")?;
            if let Some(byte) = bytes.get(offset) {
                output.push(*byte);
                (bits, offset) = (0, 0);
            } else {
                offset -= bytes.len();
            }
        }
        Ok(output)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn decode(decoder: &mut Decoder, block: &[u8]) -> Result<String> {
        let mut fields = Vec::new();
        decoder.decode(block, |name, value| fields.push([name, value].join(&b'=')))?;
        Ok(String::from_utf8(fields.join(&b' '))?)
    }

    /// The first block is the example in appendix C.4.1.
    #[test]
    fn entries_are_decoded_and_evicted() {
        let mut decoder = Decoder::new();
        assert_eq!(decoder.table.len(), FIRST_DYNAMIC_INDEX - 1);
        let block = b"\x82\x86\x84\x41\x8c\xf1\xe3\xc2\xe5\xf2\x3a\x6b\xa0\xab\x90\xf4\xff";
        let fields = ":method=GET :scheme=http :path=/ :authority=www.example.com";
        assert_eq!(decode(&mut decoder, block).unwrap(), fields);
        // The entry takes 57 bytes. These blocks set the table's size to 57 and to 56.
        assert_eq!(decode(&mut decoder, b"\x3f\x1a\xbe").unwrap(), ":authority=www.example.com");
        assert!(decode(&mut decoder, b"\x3f\x19\xbe").is_err());
    }

    #[test]
    fn repeated_fields_take_one_byte_each() {
        let (mut encoder, mut decoder) = (Encoder::new("host"), Decoder::new());
        let mut is_indexed = |encoder: &mut Encoder, path| {
            let block = encoder.encode(path);
            let rest =
                ":authority=host content-type=application/grpc user-agent=loadgen te=trailers";
            assert_eq!(
                decode(&mut decoder, block).unwrap(),
                format!(":method=POST :scheme=http :path={path} {rest}")
            );
            block.len() == 7
        };
        let indexed =
            ["/a", "/a", "/a", "/b", "/a", "/b"].map(|path| is_indexed(&mut encoder, path));
        assert_eq!(indexed, [false, true, true, false, true, true]);
        encoder.limit_table(0);
        assert_eq!(["/b", "/b"].map(|path| is_indexed(&mut encoder, path)), [false, false]);
    }
}
