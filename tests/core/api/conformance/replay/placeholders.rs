//! Expands the placeholders in a conformance case, a JSON file of requests and responses that were
//! recorded from etcd. The placeholders let a case run on a store that is not empty.
//!
//! | Placeholder | Expands to |
//! |---|---|
//! | `{{p}}` | A random key prefix for this case |
//! | `{{rev}}`, `{{rev+2}}` | The store's revision at the start of the case, plus an offset |
//! | `{{L1}}`, `{{L2}}` | Random lease IDs, in ascending order |
//! | `{{v:NAME}}` | The value that an earlier step has captured as `NAME` |
//! | `{{L1:x}}`, `{{v:NAME:x}}` | The same number in hexadecimal |
//! | `{"$b64": TEXT}` | The text, in base64 |
//! | `{"$hex": DIGITS}` | The bytes, in base64 |
//! | `{"$pend": PREFIX}` | The end of the prefix's key range, in base64 |
//! | `{"$rep": [TEXT, COUNT]}` | The repeated text, in base64 |
//!
//! Wildcards such as `{{any}}` are left for `compare`.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use serde_json::{Map, Value};
use test_support::client::{b64, prefix_end};

/// These IDs all have 19 decimal and 16 hexadecimal digits, so they sort alike as numbers and as
/// text.
const LEASE_IDS: Range<i64> = 0x1000_0000_0000_0000..0x2000_0000_0000_0000;

const LEASES_PER_CASE_MAX: i64 = 1000;

/// The values of one case's placeholders.
pub(super) struct Placeholders {
    key_prefix: String,
    start_revision: i64,
    /// `{{L1}}` is this number plus 1.
    lease_id_base: i64,
    /// The lease IDs that were expanded so far. The runner revokes them after the case.
    used_lease_ids: BTreeSet<i64>,
    /// The values for `{{v:NAME}}`, by name.
    captured: BTreeMap<String, Value>,
}

impl Placeholders {
    pub(super) fn new(start_revision: i64) -> Placeholders {
        Placeholders {
            key_prefix: format!("q{:07x}/", fastrand::u32(..0x1000_0000)),
            start_revision,
            lease_id_base: fastrand::i64(LEASE_IDS.start..LEASE_IDS.end - LEASES_PER_CASE_MAX),
            used_lease_ids: BTreeSet::new(),
            captured: BTreeMap::new(),
        }
    }

    pub(super) fn key_prefix(&self) -> &str {
        &self.key_prefix
    }

    pub(super) fn capture(&mut self, name: &str, value: Value) {
        self.captured.insert(name.to_owned(), value);
    }

    /// Returns all leases that the case may have created. If the server chooses an ID, the case
    /// captures it under a name that starts with `lease`.
    pub(super) fn lease_ids(&self) -> Vec<String> {
        let mut ids: Vec<String> = self.used_lease_ids.iter().map(i64::to_string).collect();
        for (name, value) in &self.captured {
            if name.starts_with("lease")
                && let Some(id) = value.as_str()
            {
                ids.push(id.to_owned());
            }
        }
        ids
    }

    /// Expands all placeholders in a JSON value.
    pub(super) fn expand(&mut self, value: &Value) -> Value {
        match value {
            Value::String(text) => self.expand_text(text).into(),
            Value::Array(items) => items.iter().map(|item| self.expand(item)).collect(),
            Value::Object(fields) => match self.expand_bytes(fields) {
                Some(bytes) => b64(&bytes).into(),
                None => fields.iter().map(|(name, value)| (name, self.expand(value))).collect(),
            },
            _ => value.clone(),
        }
    }

    /// Expands an object such as `{"$b64": TEXT}`. Returns `None` for any other object.
    fn expand_bytes(&mut self, fields: &Map<String, Value>) -> Option<Vec<u8>> {
        if fields.len() != 1 {
            return None;
        }
        let (name, argument) = fields.iter().next()?;
        match name.as_str() {
            "$b64" => Some(self.expand_text(argument.as_str().unwrap()).into_bytes()),
            "$hex" => Some(decode_hex(argument.as_str().unwrap())),
            "$pend" => Some(prefix_end(self.expand_text(argument.as_str().unwrap()).as_bytes())),
            "$rep" => {
                let text = self.expand_text(argument[0].as_str().unwrap());
                let count = argument[1].as_u64().unwrap();
                Some(text.repeat(count as usize).into_bytes())
            }
            _ => None,
        }
    }

    /// Expands each `{{NAME}}` in a text. Unknown names are left as they are.
    pub(super) fn expand_text(&mut self, text: &str) -> String {
        let mut expanded = String::new();
        let mut rest = text;
        while let Some((before, after_open)) = rest.split_once("{{")
            && let Some((name, after_close)) = after_open.split_once("}}")
        {
            expanded += before;
            expanded += &self.lookup(name).unwrap_or_else(|| ["{{", name, "}}"].concat());
            rest = after_close;
        }
        expanded + rest
    }

    fn lookup(&mut self, name: &str) -> Option<String> {
        if let Some(name) = name.strip_suffix(":x") {
            let decimal = self.lookup(name)?;
            return Some(decimal.parse::<u64>().map_or(decimal, |number| format!("{number:x}")));
        }
        if name == "p" {
            return Some(self.key_prefix.clone());
        }
        if let Some(offset) = name.strip_prefix("rev") {
            let offset: i64 = if offset.is_empty() { 0 } else { offset.parse().ok()? };
            return Some((self.start_revision + offset).to_string());
        }
        if let Some(number) = name.strip_prefix('L') {
            let id = self.lease_id_base + number.parse::<i64>().ok()?;
            self.used_lease_ids.insert(id);
            return Some(id.to_string());
        }

        let name = name.strip_prefix("v:")?;
        Some(match self.captured.get(name) {
            Some(Value::String(text)) => text.clone(),
            Some(value) => value.to_string(),
            // The step that should have captured the value has failed.
            None => format!("unset-{name}"),
        })
    }
}

fn decode_hex(digits: &str) -> Vec<u8> {
    let starts = (0..digits.len()).step_by(2);
    starts.map(|start| u8::from_str_radix(&digits[start..start + 2], 16).unwrap()).collect()
}
