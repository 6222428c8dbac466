//! Encodes and decodes `bytes` fields, which are base64 strings in JSON.
//!
//! The encoder always writes the standard alphabet with padding. Like etcd, the decoder also
//! accepts the URL-safe alphabet and missing padding.

use ::base64::Engine;
use ::base64::alphabet::{Alphabet, STANDARD, URL_SAFE};
use ::base64::engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig};
use solder_client_base::types::Bytes;

use super::Form;
use super::proto::{Malformed, Wire};
use super::scalar::{self, Scalar};

/// The longest base64 text that is decoded on the stack. Most keys and values are shorter.
const SHORT_TEXT_BYTES_MAX: usize = 512;

/// Four base64 characters hold three bytes.
const SHORT_DECODED_BYTES_MAX: usize = SHORT_TEXT_BYTES_MAX / 4 * 3;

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

    /// Decodes as protobuf-go does. Like Go's base64 decoder, it skips newlines.
    fn from_text(text: &str) -> Option<Bytes> {
        let bytes = text.as_bytes();
        // Nearly all clients send this form. Trying it first saves two passes over the text.
        if let Some(decoded) = decode(&PADDED, bytes) {
            return Some(decoded);
        }

        let engine = detect_engine(bytes);
        let has_newlines = bytes.iter().any(|byte| matches!(byte, b'\n' | b'\r'));
        if has_newlines {
            let single_line = text.replace(['\n', '\r'], "");
            return decode(engine, single_line.as_bytes());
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

/// Infers the alphabet and the padding from the text, by protobuf-go's rules.
fn detect_engine(text: &[u8]) -> &'static GeneralPurpose {
    let is_url_safe = text.iter().any(|byte| matches!(byte, b'-' | b'_'));
    let is_padded = text.len().is_multiple_of(4);

    if is_url_safe && is_padded {
        &URL_PADDED
    } else if is_url_safe {
        &URL_UNPADDED
    } else if is_padded {
        &PADDED
    } else {
        &UNPADDED
    }
}

/// Decodes short strings, the common case, on the stack so that only the result is allocated.
fn decode(engine: &GeneralPurpose, text: &[u8]) -> Option<Bytes> {
    if text.len() > SHORT_TEXT_BYTES_MAX {
        return engine.decode(text).ok().map(Bytes::from);
    }

    let mut buffer = [0; SHORT_DECODED_BYTES_MAX];
    let len = engine.decode_slice_unchecked(text, &mut buffer).ok()?;
    Some(buffer[..len].into())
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

    fn sample_bytes(len: usize) -> Vec<u8> {
        (0..len).map(|index| (index * 7) as u8).collect()
    }

    fn encode_unquoted(bytes: &[u8]) -> String {
        let mut quoted = Vec::new();
        base64(&mut quoted, bytes);
        String::from_utf8(quoted[1..quoted.len() - 1].to_vec()).unwrap()
    }

    #[test]
    fn decodes_every_form_that_etcd_accepts() {
        let cases: [(&str, &[u8]); 12] = [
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

        for (text, bytes) in cases {
            assert_eq!(Bytes::from_text(text), Some(bytes.into()), "{text:?}");
        }
    }

    #[test]
    fn rejects_invalid_base64() {
        let cases =
            ["+_8=", "+/8==", "+\n/8=", " +/8=", "+/8= ", "***", "A", "AB=C", "YQ=", "====", "é"];

        for text in cases {
            assert_eq!(Bytes::from_text(text), None, "{text:?}");
        }
    }

    #[test]
    fn chunks_concatenate_to_the_whole_encoding() {
        for len in [0, 1, CHUNK_BYTES - 1, CHUNK_BYTES, CHUNK_BYTES + 1, 3 * CHUNK_BYTES + 2] {
            let bytes = sample_bytes(len);

            let concatenated: Vec<u8> = base64_pieces(&bytes).flatten().collect();

            assert!(concatenated == encode_unquoted(&bytes).as_bytes(), "{len}");
        }
    }

    #[test]
    fn round_trips_short_and_long_values() {
        for len in 0..1030 {
            let bytes = sample_bytes(len);

            let decoded = Bytes::from_text(&encode_unquoted(&bytes));

            assert_eq!(decoded, Some(bytes.into()), "{len}");
        }
    }
}
