//! A JSON object with an entry for each device. A change encodes only its own entry again.

use std::collections::BTreeMap;

use serde::Serialize;
use solder_device_logic::controller::Changes;

#[derive(Clone, Default, PartialEq)]
pub(super) struct EncodedMap {
    /// `"name":value`, by name.
    entries: BTreeMap<String, String>,
}

impl EncodedMap {
    /// Applies changes. `value_of` returns `None` for a device that has no entry. Returns whether
    /// the object has changed.
    pub(super) fn update<T, V: Serialize>(
        &mut self,
        changes: &Changes<T>,
        value_of: impl Fn(&T) -> Option<&V>,
    ) -> bool {
        let count_before = self.entries.len();
        if changes.is_complete {
            self.entries.retain(|name, _| changes.entries.contains_key(name));
        }
        let mut has_changed = self.entries.len() != count_before;

        for (name, change) in &changes.entries {
            let entry = value_of(change).map(|value| format!("{}:{}", json(name), json(value)));
            has_changed |= self.entries.remove(name) != entry;
            self.entries.extend(entry.map(|entry| (name.clone(), entry)));
        }
        has_changed
    }

    pub(super) fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    pub(super) fn to_json(&self) -> String {
        let entries: Vec<&str> = self.entries.values().map(String::as_str).collect();
        format!("{{{}}}", entries.join(","))
    }
}

/// Encodes `file`, whose `field` must be an empty map, with `object` in place of that map.
pub(super) fn json_with(file: &impl Serialize, field: &str, object: &str) -> String {
    let text = json(file);
    let (before, after) = text.split_once(&format!("\"{field}\":{{}}")).expect("an empty map");
    format!("{before}\"{field}\":{object}{after}")
}

fn json(value: &impl Serialize) -> String {
    serde_json::to_string(value).expect("strings and numbers always serialize")
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn follows_changes_and_removals() {
        let mut map = EncodedMap::default();
        let mut update = |entries: &[(&str, Option<u32>)], is_complete| {
            let entries = entries.iter().map(|&(name, value)| (name.to_owned(), value)).collect();
            let has_changed = map.update(&Changes { entries, is_complete }, Option::as_ref);

            let file = json!({ "a": "\"outputs\":{}", "outputs": {} });
            let text = json_with(&file, "outputs", &map.to_json());
            (has_changed, serde_json::from_str::<Value>(&text).unwrap()["outputs"].take())
        };

        let both = [("lamp \"1\"", Some(1)), ("pump", Some(2))];
        assert_eq!(update(&both, true), (true, json!({ "lamp \"1\"": 1, "pump": 2 })));
        assert!(!update(&both[1..], false).0);
        assert_eq!(update(&both[1..], true), (true, json!({ "pump": 2 })));
        assert_eq!(update(&[("pump", Some(3))], false), (true, json!({ "pump": 3 })));
        assert_eq!(update(&[("pump", None)], false), (true, json!({})));
    }
}
