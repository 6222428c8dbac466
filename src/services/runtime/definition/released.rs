//! Reads a definition from a `services` table, which versions before 0.5 wrote to `services.toml`.
//!
//! That form has one string for each key, and no ID. Every comma outside quotes separates two
//! `meta` pairs.

use std::collections::BTreeMap;

use solder_base::input;

use super::lists::split_outside_quotes;
use super::{Definition, DefinitionError};

impl Definition {
    pub(crate) fn from_released_pairs(
        name: &str,
        pairs: &BTreeMap<String, String>,
    ) -> Result<Definition, DefinitionError> {
        let mut fields = Vec::new();
        for (key, text) in pairs {
            if key == "meta" {
                let pieces = split_outside_quotes(input::unquote(text));
                fields.extend(pieces.map(|pair| (key.clone(), pair.to_owned())));
            } else {
                fields.push((key.clone(), text.clone()));
            }
        }
        Definition::from_pairs(name, &fields)
    }
}
