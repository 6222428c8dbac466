//! Encodes messages as JSON, directly into a byte vector.

use super::{Form, Value};

/// Encodes a message as one line of compact JSON, without a trailing newline.
pub fn encode(message: &impl Value) -> Vec<u8> {
    let mut out = Vec::new();
    message.write(&mut out);
    out
}

/// Like `encode`, but uses the JSON style `F` instead of the gateway's.
pub fn encode_as<F: Form>(message: &impl Value) -> Vec<u8> {
    let mut out = Vec::new();
    message.put::<F>(&mut out);
    out
}

/// Like `encode`, but appends to `out`.
pub fn encode_into(message: &impl Value, out: &mut Vec<u8>) {
    message.write(out);
}

/// Writes one field of an object, unless it is absent. `key` is the name with quotes and colon.
pub fn member(out: &mut Vec<u8>, key: &str, value: &impl Value) {
    if !value.is_absent() {
        self::key(out, key);
        value.write(out);
    }
}

/// Writes the name of a field, after a comma unless it is the object's first.
pub fn key(out: &mut Vec<u8>, key: &str) {
    if out.last() != Some(&b'{') {
        out.push(b',');
    }
    out.extend_from_slice(key.as_bytes());
}

/// Writes an integer in decimal.
pub fn integer(out: &mut Vec<u8>, negative: bool, magnitude: u64) {
    if negative {
        out.push(b'-');
    }
    out.extend_from_slice(itoa::Buffer::new().format(magnitude).as_bytes());
}

/// Writes a quoted and escaped JSON string.
pub fn text(out: &mut Vec<u8>, text: &str) {
    serde_json::to_writer(out, text).expect("writing to a Vec cannot fail");
}
