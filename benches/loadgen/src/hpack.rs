//! Header compression for HTTP/2 (RFC 7541).

use std::collections::VecDeque;
use std::time::Duration;

use crate::Result;
use crate::request::push_varint;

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
/// an index for as long as it stays in the dynamic table.
///
/// `grpc-timeout` differs in each request. Each request therefore adds an entry to the table, and
/// the other fields are evicted and sent again from time to time.
pub struct Encoder {
    /// The server's dynamic table, newest first.
    table: VecDeque<(&'static str, String)>,
    table_bytes: usize,
    is_indexing: bool,
    huffman: Huffman,
    block: Vec<u8>,
}

impl Encoder {
    pub fn new() -> Encoder {
        Encoder {
            table: VecDeque::new(),
            table_bytes: 0,
            is_indexing: true,
            huffman: Huffman::new(),
            block: Vec::new(),
        }
    }

    /// Stops using the dynamic table if the server makes it smaller.
    pub fn limit_table(&mut self, bytes: u32) {
        if (bytes as usize) < TABLE_BYTES {
            self.table.clear();
            self.table_bytes = 0;
            self.is_indexing = false;
        }
    }

    pub fn encode(&mut self, authority: &str, path: &str, timeout: Duration) -> &[u8] {
        self.block.clear();
        if !self.is_indexing {
            // Sets the table's size to 0.
            self.block.push(0x20);
        }
        // `:method: POST` and `:scheme: http`
        self.block.extend([0x83, 0x86]);
        self.write_field(":path", path);
        self.write_field(":authority", authority);
        self.write_field("content-type", "application/grpc");
        self.write_field("user-agent", "loadgen");
        self.write_field("te", "trailers");
        self.write_field("grpc-timeout", &format!("{}u", timeout.as_micros()));
        &self.block
    }

    fn write_field(&mut self, name: &'static str, value: &str) {
        if let Some(at) = self.table.iter().position(|entry| entry.0 == name && entry.1 == value) {
            write_integer(&mut self.block, 0x80, 0x7f, FIRST_DYNAMIC_INDEX + at);
            return;
        }

        if let Some(at) = self.table.iter().position(|entry| entry.0 == name) {
            write_integer(&mut self.block, 0x40, 0x3f, FIRST_DYNAMIC_INDEX + at);
        } else {
            self.block.push(if self.is_indexing { 0x40 } else { 0 });
            self.write_string(name);
        }
        self.write_string(value);

        if self.is_indexing {
            self.insert(name, value);
        }
    }

    fn write_string(&mut self, text: &str) {
        let encoded = self.huffman.encode(text.as_bytes());
        write_integer(&mut self.block, 0x80, 0x7f, encoded.len());
        self.block.extend(encoded);
    }

    fn insert(&mut self, name: &'static str, value: &str) {
        self.table.push_front((name, value.to_owned()));
        self.table_bytes += name.len() + value.len() + ENTRY_OVERHEAD_BYTES;
        while self.table_bytes > TABLE_BYTES {
            let (name, value) = self.table.pop_back().expect("an empty table has no bytes");
            self.table_bytes -= name.len() + value.len() + ENTRY_OVERHEAD_BYTES;
        }
    }
}

/// Writes an integer. Its first byte has `flags`, and the bits in `mask` are the integer's prefix.
fn write_integer(output: &mut Vec<u8>, flags: u8, mask: u8, number: usize) {
    output.push(flags | number.min(mask.into()) as u8);
    if let Some(rest) = number.checked_sub(mask.into()) {
        push_varint(output, rest as u64);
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
        if is_huffman { self.huffman.decode(bytes) } else { Ok(bytes.to_vec()) }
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
    /// Each byte's code, in the low bits.
    codes: [u32; 256],
}

impl Huffman {
    fn new() -> Huffman {
        let bytes_with = |bits| {
            (0..=255).filter(|byte| usize::from(CODE_BITS[usize::from(*byte)]) == bits).collect()
        };
        let bytes_by_bits: [Vec<u8>; 31] = std::array::from_fn(bytes_with);

        let mut codes = [0; 256];
        let mut next_code = 0;
        for bytes in &bytes_by_bits {
            next_code <<= 1;
            for &byte in bytes {
                codes[usize::from(byte)] = next_code;
                next_code += 1;
            }
        }
        Huffman { bytes_by_bits, codes }
    }

    fn encode(&self, input: &[u8]) -> Vec<u8> {
        let mut output = Vec::with_capacity(input.len());
        let mut pending = 0u64;
        let mut pending_bits = 0;
        for &byte in input {
            let bits = CODE_BITS[usize::from(byte)];
            pending = pending << bits | u64::from(self.codes[usize::from(byte)]);
            pending_bits += bits;
            while pending_bits >= 8 {
                pending_bits -= 8;
                output.push((pending >> pending_bits) as u8);
            }
        }
        if pending_bits > 0 {
            // The padding consists of ones.
            output.push((pending << (8 - pending_bits)) as u8 | 0xff >> pending_bits);
        }
        output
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

    /// The example in appendix C.4.1.
    #[test]
    fn encodes_huffman_codes_with_padding() {
        let encoded = Huffman::new().encode(b"www.example.com");
        assert_eq!(encoded, b"\xf1\xe3\xc2\xe5\xf2\x3a\x6b\xa0\xab\x90\xf4\xff");
    }

    /// Encodes a request, checks that it decodes, and returns its length.
    fn round_trip(encoder: &mut Encoder, decoder: &mut Decoder, timeout_us: u64) -> usize {
        let block = encoder.encode("host", "/path", Duration::from_micros(timeout_us));
        let expected = format!(
            ":method=POST :scheme=http :path=/path :authority=host content-type=application/grpc \
             user-agent=loadgen te=trailers grpc-timeout={timeout_us}u"
        );
        assert_eq!(decode(decoder, block).unwrap(), expected);
        block.len()
    }

    #[test]
    fn only_the_timeout_is_a_literal_until_the_table_is_full() {
        let (mut encoder, mut decoder) = (Encoder::new(), Decoder::new());
        let lengths: Vec<_> = (4_999_000..5_000_000)
            .map(|timeout_us| round_trip(&mut encoder, &mut decoder, timeout_us))
            .collect();

        // Seven indexes, the index of the timeout's name, the value's length and six bytes.
        assert_eq!(lengths[1..60], [15; 59]);
        assert!(lengths[60..].iter().any(|length| *length > 20));
    }

    #[test]
    fn a_smaller_table_is_not_used() {
        let (mut encoder, mut decoder) = (Encoder::new(), Decoder::new());
        let first = round_trip(&mut encoder, &mut decoder, 1);

        encoder.limit_table(0);
        for _ in 0..2 {
            assert_eq!(round_trip(&mut encoder, &mut decoder, 1), 1 + first);
        }
    }
}
