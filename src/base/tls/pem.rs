//! PEM, the text form of keys and certificates (RFC 7468).

use base64::Engine;
use base64::prelude::BASE64_STANDARD;

const LINE_BYTES: usize = 64;

/// Encodes DER as PEM. `label` is the type of the content, such as `CERTIFICATE`.
pub fn pem(label: &str, der: &[u8]) -> String {
    let text = BASE64_STANDARD.encode(der);
    let lines = text.as_bytes().chunks(LINE_BYTES).map(String::from_utf8_lossy);
    let lines: String = lines.flat_map(|line| [line, "\n".into()]).collect();
    format!("-----BEGIN {label}-----\n{lines}-----END {label}-----\n")
}
