//! Reads the small files of versions before 0.5, which have no `checksum_line`.
//!
//! `check` rewrites each such file at startup. Until then, the file is converted whenever it is
//! read. So a power cut between two files is harmless, and `solder fail-safe`, a restore and a
//! board with a read-only disk need no conversion of their own.

use std::path::{Path, PathBuf};

use serde::de::IgnoredAny;
use serde_json::json;
use solder_base::tls::sha256;
use solder_base::types::from_hex;

use crate::board::record::{CheckedFile, EXPIRED, WEAR};

/// The current and the former path of each file that has moved.
const MOVED: [(&str, &str); 2] =
    [(EXPIRED.path, "tls/expired-tokens"), (WEAR.path, "db/wear.json")];

/// Returns where the file `path` is, which is its former place until `check` has moved it.
pub(crate) fn locate(data_dir: &Path, path: &str) -> PathBuf {
    let moved = MOVED.iter().find(|(new, old)| *new == path && data_dir.join(old).exists());
    data_dir.join(moved.map_or(path, |(_, old)| old))
}

/// Returns the body in the current format. Returns `None` if no version can have written `bytes`,
/// for example because they are a current file whose first line is damaged.
pub(crate) fn convert(file: &CheckedFile, bytes: &[u8]) -> Option<String> {
    let text =
        str::from_utf8(bytes).ok().filter(|text| !text.is_empty() && !text.starts_with('#'))?;

    let body = match file.path().file_name()?.to_str()? {
        "rules.json" => {
            let (checksum, json) = text.split_once('\n')?;
            let expected = u32::from_be_bytes(*sha256(json.as_bytes()).first_chunk()?);
            (checksum.parse() == Ok(expected)).then(|| json.to_owned())?
        }
        "expired-tokens" => {
            let is_valid = text.lines().all(|line| from_hex::<32>(line).is_some());
            is_valid.then(|| json!(Vec::from_iter(text.lines())).to_string())?
        }
        "devices.live" => text.lines().next()?.to_owned(),
        name if name.ends_with(".renamed") && !text.contains(char::is_control) => {
            json!(text).to_string()
        }
        _ => text.to_owned(),
    };

    let is_valid = if file.is_toml() {
        toml::from_str::<IgnoredAny>(&body).is_ok()
    } else {
        serde_json::from_str::<IgnoredAny>(&body).is_ok()
    };
    is_valid.then_some(body)
}
