//! Parses the output of `consul kv export`, or of Consul's `/v1/kv/?recurse`.

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use serde::Deserialize;
use serde_json::Value;

use super::{Keys, PlainError};
use crate::export::count;

#[derive(Deserialize)]
struct ConsulKey {
    #[serde(alias = "Key")]
    key: String,
    #[serde(default, alias = "Flags")]
    flags: Value,
    /// In base64. The API sends an empty value as null.
    #[serde(alias = "Value", deserialize_with = "Option::deserialize")]
    value: Option<String>,
}

pub(super) fn parse(text: &str, keys: &mut Keys) -> Result<(), PlainError> {
    keys.limit.check_tokens(text)?;
    let mut items: Vec<ConsulKey> =
        serde_json::from_str(text).map_err(|_| PlainError::NotAnObject)?;

    // Consul's UI stores a folder as an empty key.
    items.retain(|item| {
        !item.key.ends_with('/') || item.value.as_ref().is_some_and(|value| !value.is_empty())
    });

    // An export of `app/` has that prefix in every key, and nobody wants `app/app/`.
    let has_prefix = items.iter().all(|item| item.key.as_bytes().starts_with(&keys.prefix));
    let name_start = if has_prefix { keys.prefix.len() } else { 0 };

    for ConsulKey { key, value, .. } in &items {
        let Ok(value) = BASE64_STANDARD.decode(value.as_deref().unwrap_or_default()) else {
            return Err(PlainError::ConsulValue { key: key.clone() });
        };
        keys.add(&key.as_bytes()[name_start..], &value, None)?;
    }

    let flagged =
        items.iter().filter(|item| item.flags.as_u64().is_some_and(|flags| flags != 0)).count();
    if flagged > 0 {
        keys.notes.push(format!("left out Consul's flags of {}", count(flagged, "key")));
    }
    Ok(())
}
