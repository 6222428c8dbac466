//! Converts the tables that versions before 0.5 wrote to `services.toml`:
//!
//! ```toml
//! [services.web]
//! port = "8080"
//! meta = "path=/shop, version=2"
//! ```
//!
//! Such a table has one string for each key, and no ID. Every comma outside quotes separates two
//! `meta` pairs. If an instance also has a table in `instances`, that table takes precedence.

use std::collections::BTreeMap;

use serde::Deserialize;
use solder_base::input;

use crate::definition::split_outside_quotes;
use crate::{Definition, DefinitionError};

pub(super) const SECTION: &str = "services";

/// The tables of any release in one entry of the file, by instance ID.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct Definitions {
    services: BTreeMap<String, BTreeMap<String, String>>,
    instances: BTreeMap<String, Definition>,
}

impl Definitions {
    /// Returns `None` if no table has this ID.
    pub(super) fn take(mut self, id: &str) -> Result<Option<Definition>, DefinitionError> {
        if let Some(definition) = self.instances.remove(id) {
            return Ok(Some(definition));
        }
        self.services.get(id).map(|pairs| convert(id, pairs)).transpose()
    }
}

fn convert(name: &str, pairs: &BTreeMap<String, String>) -> Result<Definition, DefinitionError> {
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
