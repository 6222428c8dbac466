//! Decodes the fields of an [`Instance`](crate::Instance) that was stored before version 0.3. A
//! client's key may have no lease, and a board's key returns with any backup.

use serde::de::DeserializeOwned;
use serde::{Deserialize as _, Deserializer};
use solder_base::logging::hide_secrets;

/// Ignores a value of the wrong type. Those versions do not know the field, so a client's key may
/// use its name for something else.
pub(super) fn or_default<'de, D: Deserializer<'de>, T: DeserializeOwned + Default>(
    field: D,
) -> Result<T, D::Error> {
    let value = serde_json::Value::deserialize(field)?;
    Ok(serde_json::from_value(value).unwrap_or_default())
}

/// Those versions publish the whole URL of a failed check, including its query.
pub(super) fn without_secrets<'de, D: Deserializer<'de>>(field: D) -> Result<String, D::Error> {
    Ok(hide_secrets(&String::deserialize(field)?))
}
