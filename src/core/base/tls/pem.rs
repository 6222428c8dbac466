//! PEM, the text form of keys and certificates (RFC 7468).

use base64::Engine;
use base64::prelude::BASE64_STANDARD;

/// A line has 64 characters of Base64, which encode this many bytes.
const BYTES_PER_LINE: usize = 48;

/// Encodes DER as PEM. `label` is the type of the content, such as `CERTIFICATE`.
pub fn pem(label: &str, der: &[u8]) -> String {
    let mut lines = String::new();
    for chunk in der.chunks(BYTES_PER_LINE) {
        BASE64_STANDARD.encode_string(chunk, &mut lines);
        lines.push('\n');
    }

    format!("-----BEGIN {label}-----\n{lines}-----END {label}-----\n")
}
