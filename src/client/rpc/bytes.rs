//! Encodes and decodes `bytes` fields, which are base64 strings in JSON.

use ::base64::Engine;
use ::base64::alphabet::{Alphabet, STANDARD, URL_SAFE};
use ::base64::engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig};
use solder_base::types::Bytes;

use super::Form;
use super::proto::{Malformed, Wire};
use super::scalar::{self, Scalar};

const fn engine(alphabet: &Alphabet, padding: DecodePaddingMode) -> GeneralPurpose {
    // Go's decoder ignores unused bits at the end.
    let config = GeneralPurposeConfig::new().with_decode_allow_trailing_bits(true);
    GeneralPurpose::new(alphabet, config.with_decode_padding_mode(padding))
}

static PADDED: GeneralPurpose = engine(&STANDARD, DecodePaddingMode::RequireCanonical);
static UNPADDED: GeneralPurpose = engine(&STANDARD, DecodePaddingMode::RequireNone);
static URL_PADDED: GeneralPurpose = engine(&URL_SAFE, DecodePaddingMode::RequireCanonical);
static URL_UNPADDED: GeneralPurpose = engine(&URL_SAFE, DecodePaddingMode::RequireNone);

impl Scalar for Bytes {
    const KIND: &'static str = "bytes";

    /// Decodes as protobuf-go does. It uses the URL-safe alphabet if `-` or `_` occurs, and expects
    /// no padding if the length is not a multiple of four. Like Go's decoder, it skips newlines.
    fn from_text(text: &str) -> Option<Bytes> {
        let bytes = text.as_bytes();
        // Nearly all clients send this form. Trying it first saves two passes over the text.
        if let Some(decoded) = decode(&PADDED, bytes) {
            return Some(decoded);
        }
        let url = bytes.iter().any(|byte| matches!(byte, b'-' | b'_'));
        let engine = match (url, bytes.len() % 4) {
            (false, 0) => &PADDED,
            (false, _) => &UNPADDED,
            (true, 0) => &URL_PADDED,
            (true, _) => &URL_UNPADDED,
        };
        if bytes.iter().any(|byte| matches!(byte, b'\n' | b'\r')) {
            return decode(engine, text.replace(['\n', '\r'], "").as_bytes());
        }
        decode(engine, bytes)
    }

    fn put_json<F: Form>(&self, out: &mut Vec<u8>) {
        base64(out, self);
    }

    const IS_VARINT: bool = false;

    fn from_wire(wire: Wire<'_>) -> Result<Bytes, Malformed> {
        Ok(scalar::bytes(wire)?.into())
    }

    fn wire(&self) -> Wire<'_> {
        Wire::from(&**self)
    }
}

/// Decodes short strings, the common case, on the stack so that only the result is allocated.
fn decode(engine: &GeneralPurpose, text: &[u8]) -> Option<Bytes> {
    let mut short = [0; 384];
    if text.len() <= 512 {
        let len = engine.decode_slice_unchecked(text, &mut short).ok()?;
        return Some(short[..len].into());
    }
    engine.decode(text).ok().map(Bytes::from)
}

/// Appends `bytes` as a quoted base64 string.
pub fn base64(out: &mut Vec<u8>, bytes: &[u8]) {
    let len = ::base64::encoded_len(bytes.len(), true).expect("the base64 length fits in usize");
    out.push(b'"');
    let start = out.len();
    out.resize(start + len, 0);
    PADDED.encode_slice(bytes, &mut out[start..]).expect("the buffer is large enough");
    out.push(b'"');
}

/// The input bytes per chunk in `base64_pieces`. It is a multiple of three, so that only the last
/// chunk is padded.
const CHUNK_BYTES: usize = 48 << 10;

/// Encodes a large value as base64 in chunks, without quotes.
pub fn base64_pieces(bytes: &[u8]) -> impl Iterator<Item = Vec<u8>> {
    bytes.chunks(CHUNK_BYTES).map(|piece| PADDED.encode(piece).into_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_read() {
        let good: [(&str, &[u8]); 12] = [
            ("", b""),
            ("YQ==", b"a"),
            ("YQ", b"a"),
            ("YR==", b"a"),
            ("+/8=", b"\xfb\xff"),
            ("+/8", b"\xfb\xff"),
            ("-_8=", b"\xfb\xff"),
            ("-_8", b"\xfb\xff"),
            ("YWJj", b"abc"),
            ("YWJj\n", b"abc"),
            ("YW\nJj", b"abc"),
            ("YW\r\nI", b"ab"),
        ];
        for (text, bytes) in good {
            assert_eq!(Bytes::from_text(text), Some(bytes.into()), "{text:?}");
        }
        let bad =
            ["+_8=", "+/8==", "+\n/8=", " +/8=", "+/8= ", "***", "A", "AB=C", "YQ=", "====", "é"];
        for text in bad {
            assert_eq!(Bytes::from_text(text), None, "{text:?}");
        }
    }

    #[test]
    fn pieces_are_one_string() {
        for len in [0, 1, CHUNK_BYTES - 1, CHUNK_BYTES, CHUNK_BYTES + 1, 3 * CHUNK_BYTES + 2] {
            let bytes: Vec<u8> = (0..len).map(|index| (index * 7) as u8).collect();
            let (mut whole, pieces) =
                (Vec::new(), base64_pieces(&bytes).collect::<Vec<_>>().concat());
            base64(&mut whole, &bytes);
            assert!(pieces == whole[1..whole.len() - 1], "{len}");
        }
    }

    #[test]
    fn every_length_comes_back() {
        for len in 0..1030 {
            let bytes: Vec<u8> = (0..len).map(|index| (index * 7) as u8).collect();
            let mut text = Vec::new();
            base64(&mut text, &bytes);
            let text = std::str::from_utf8(&text).unwrap();
            assert_eq!(Bytes::from_text(&text[1..text.len() - 1]), Some(bytes.into()), "{len}");
        }
    }
}
