//! The framing that commands and member rows share: one version byte, followed by fields in
//! postcard's encoding.

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::{Bytes, DecodeError};

pub(super) fn encode(version: u8, fields: &impl Serialize) -> Bytes {
    postcard::serialize_with_flavor(fields, vec![version])
        .expect("writing to a Vec cannot fail")
        .into()
}

/// Returns the version and the bytes after it. Fails unless the version is from 1 to `newest`.
pub(super) fn split_version(bytes: &[u8], newest: u8) -> Result<(u8, &[u8]), DecodeError> {
    let (&version, fields) = bytes.split_first().ok_or(DecodeError::Empty)?;
    if !(1..=newest).contains(&version) {
        return Err(DecodeError::Version(version));
    }
    Ok((version, fields))
}

/// Decodes the bytes after the version. Fails if any are left over.
pub(super) fn decode<T: DeserializeOwned>(fields: &[u8]) -> Result<T, DecodeError> {
    let (value, rest) = postcard::take_from_bytes(fields).map_err(DecodeError::Malformed)?;
    if !rest.is_empty() {
        return Err(DecodeError::Trailing);
    }
    Ok(value)
}
