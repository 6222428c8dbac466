//! The file that `export` writes and `import` reads. It is TOML, with the keys in byte order:
//!
//! ```text
//!   format = 1
//!   prefix = "site/"
//!
//!   [keys]
//!   "site/interval" = "30"
//!   "site/logo" = { base64 = "iVBORw==" }       a value that is not UTF-8
//!   "site/motd" = """
//!   Two
//!   lines"""
//!
//!   [base64-keys]                               keys that are not UTF-8, if there are any
//!   "c2l0ZS//" = "value"
//!
//!   [end]
//! ```
//!
//! Most truncated TOML files are still valid, so the last table is `[end]`. It holds no count or
//! checksum, which would prevent editing and merging. With `-w json`, the file is one object with
//! the same fields except `end`.

mod pasted;
mod read;
mod write;

use std::collections::BTreeMap;
use std::fmt;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use serde::de::value::MapAccessDeserializer;
use serde::de::{self, MapAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use solder_base::types::Bytes;

pub(super) use self::pasted::{clean as without_comments, compact};
pub(super) use self::read::{
    Entry, LineIndex, ParseError, ParsedFile, SizeLimit, clean, decode, parse,
};

/// The format that is written. Raise it for any change that a reader of this format would misread.
const FORMAT: u32 = 1;

pub(super) struct ExportFile {
    pub(super) prefix: Bytes,
    pub(super) keys: BTreeMap<Bytes, Bytes>,
}

/// Bytes that are serialized as a string if they are UTF-8, and otherwise as `Base64`.
pub(super) struct TextOrBase64(pub(super) Bytes);

#[derive(Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
struct Base64 {
    base64: String,
}

impl Serialize for TextOrBase64 {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match str::from_utf8(&self.0) {
            Ok(text) => serializer.serialize_str(text),
            Err(_) => Base64 { base64: BASE64_STANDARD.encode(&self.0) }.serialize(serializer),
        }
    }
}

impl<'de> Deserialize<'de> for TextOrBase64 {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(TextOrBase64Visitor).map(TextOrBase64)
    }
}

struct TextOrBase64Visitor;

impl<'de> Visitor<'de> for TextOrBase64Visitor {
    type Value = Bytes;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("text in quotes")
    }

    fn visit_str<E: de::Error>(self, text: &str) -> Result<Bytes, E> {
        Ok(text.into())
    }

    fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<Bytes, A::Error> {
        let Ok(Base64 { base64 }) = Base64::deserialize(MapAccessDeserializer::new(map)) else {
            return Err(de::Error::custom(
                "write the key and the value in quotes. A binary value has only the field `base64`",
            ));
        };
        decode_base64(&base64).map_err(de::Error::custom)
    }
}

fn decode_base64(text: &str) -> Result<Bytes, String> {
    match BASE64_STANDARD.decode(text) {
        Ok(bytes) => Ok(bytes.into()),
        Err(error) => Err(format!("invalid base64: {error}")),
    }
}
