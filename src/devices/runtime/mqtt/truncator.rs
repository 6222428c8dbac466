//! Shortens oversized packets before the protocol library sees them. The library would either
//! buffer up to 256 MB or close the connection, and MQTT 3.1.1 cannot tell the broker of a limit.
//!
//! ```text
//!   packet   type and flags: u8 | body length: 1 to 4 bytes | body
//!   length   seven bits in each byte, lowest first. The high bit says that another byte follows
//! ```
//!
//! The body of a message begins with its topic, so a shortened message loses only payload.

const LENGTH_BITS: u8 = 0x7f;
const LENGTH_CONTINUES: u8 = 0x80;
const HEADER_BYTES_MAX: usize = 5;

pub struct Truncator {
    body_bytes_max: usize,
    /// The incomplete header of the next packet.
    header: Vec<u8>,
    /// What remains of the current body: first the bytes to pass on, and then the bytes to drop.
    keep_bytes: usize,
    skip_bytes: usize,
}

impl Truncator {
    /// The stream must be at the start of a packet.
    pub fn new(body_bytes_max: usize) -> Truncator {
        Truncator { body_bytes_max, header: Vec::new(), keep_bytes: 0, skip_bytes: 0 }
    }

    /// Takes the next part of the stream, and returns what remains of it.
    pub fn filter(&mut self, mut input: &[u8]) -> Vec<u8> {
        let mut output = Vec::with_capacity(input.len());
        while let Some((&byte, rest)) = input.split_first() {
            if self.keep_bytes > 0 {
                output.extend_from_slice(take(&mut input, &mut self.keep_bytes));
            } else if self.skip_bytes > 0 {
                take(&mut input, &mut self.skip_bytes);
            } else {
                input = rest;
                self.read_header(byte, &mut output);
            }
        }
        output
    }

    fn read_header(&mut self, byte: u8, output: &mut Vec<u8>) {
        self.header.push(byte);
        if self.header.len() == 1 || byte & LENGTH_CONTINUES != 0 {
            // The library rejects a length with more than four bytes.
            if self.header.len() == HEADER_BYTES_MAX {
                output.append(&mut self.header);
            }
            return;
        }

        let body_bytes = decode_length(&self.header[1..]);
        self.keep_bytes = body_bytes.min(self.body_bytes_max);
        self.skip_bytes = body_bytes - self.keep_bytes;

        output.push(self.header[0]);
        encode_length(self.keep_bytes, output);
        self.header.clear();
    }
}

/// Splits up to `remaining` bytes off the input, and deducts them.
fn take<'a>(input: &mut &'a [u8], remaining: &mut usize) -> &'a [u8] {
    let (taken, rest) = input.split_at(input.len().min(*remaining));
    *input = rest;
    *remaining -= taken.len();
    taken
}

fn decode_length(bytes: &[u8]) -> usize {
    bytes.iter().rev().fold(0, |length, byte| (length << 7) | usize::from(byte & LENGTH_BITS))
}

fn encode_length(mut length: usize, output: &mut Vec<u8>) {
    while length > usize::from(LENGTH_BITS) {
        output.push(length as u8 | LENGTH_CONTINUES);
        length >>= 7;
    }
    output.push(length as u8);
}

#[cfg(test)]
mod tests {
    use super::*;

    fn packet(length: &[u8], body_bytes: usize) -> Vec<u8> {
        [&[0x30], length, &vec![0xff; body_bytes]].concat()
    }

    #[test]
    fn shortens_only_oversized_packets_however_the_stream_is_split() {
        let ping_response = vec![0xd0, 0];
        let small = packet(&[3], 3);
        let largest = packet(&[0xc8, 0x01], 200);
        let oversized = packet(&[0xa0, 0x9c, 0x01], 20_000);

        let stream = [&small[..], &oversized, &ping_response, &largest, &small].concat();
        let expected = [&small[..], &largest, &ping_response, &largest, &small].concat();
        for chunk_bytes in [1, 2, 7, 4096, stream.len()] {
            let mut truncator = Truncator::new(200);
            let chunks = stream.chunks(chunk_bytes);
            let output: Vec<u8> = chunks.flat_map(|chunk| truncator.filter(chunk)).collect();
            assert_eq!(output, expected, "{chunk_bytes}");
        }
    }

    #[test]
    fn passes_a_malformed_length_on() {
        let header = [0x30, 0xff, 0xff, 0xff, 0xff];
        assert_eq!(Truncator::new(200).filter(&header), header);
    }
}
