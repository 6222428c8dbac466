//! Finds a value in JSON by its *field*: a path of keys and array indexes, separated by dots.

use serde_json::Value;

/// Errors are stored in the device's report, so they quote only this much of a value or a field.
const EXCERPT_CHARS_MAX: usize = 40;
const LISTED_FIELDS_MAX: usize = 8;

/// What precedes a path in openHAB, JSONPath, Home Assistant and Node-RED.
const FOREIGN_PREFIXES: [&str; 4] = ["JSONPATH:$", "$", "value_json", "msg.payload"];

/// A value, and where it was found.
pub(super) struct Found<'a> {
    pub(super) value: &'a Value,
    /// The last part of the field.
    pub(super) key: &'a str,
    /// The objects and arrays that contain the value, innermost first.
    pub(super) parents: Vec<&'a Value>,
}

/// The field leads through a value that has no parts.
pub(super) struct NotNested<'a> {
    pub(super) value: &'a Value,
    /// What remains of the field.
    pub(super) rest: &'a str,
}

/// A key can contain dots, so this tries each dot as the end of the first key, beginning with the
/// longest key.
pub(super) fn find<'a>(
    json: &'a Value,
    field: &'a str,
) -> Result<Option<Found<'a>>, NotNested<'a>> {
    if !json.is_object() && !json.is_array() {
        return Err(NotNested { value: json, rest: field });
    }
    if let Some(value) = child(json, field) {
        return Ok(Some(Found { value, key: field, parents: vec![json] }));
    }

    for (dot, _) in field.rmatch_indices('.') {
        if let Some(parent) = child(json, &field[..dot])
            && let Some(mut found) = find(parent, &field[dot + 1..])?
        {
            found.parents.push(json);
            return Ok(Some(found));
        }
    }
    Ok(None)
}

fn child<'a>(json: &'a Value, key: &str) -> Option<&'a Value> {
    match json {
        Value::Array(items) => items.get(key.parse::<usize>().ok()?),
        _ => json.get(key),
    }
}

/// Returns Solder's spelling of a field that is written for another tool, such as `$.a[0]`. It is
/// empty if the field stands for the whole payload.
pub fn respell_field(field: &str) -> Option<String> {
    let mut path = field.strip_prefix("{{").map_or(field, path_in_template);

    let is_path = |rest: &&str| rest.starts_with(['.', '[']);
    if let Some(rest) = FOREIGN_PREFIXES.iter().find_map(|it| path.strip_prefix(it).filter(is_path))
    {
        path = rest;
    }

    let dotted = match path.strip_prefix('/') {
        Some(json_pointer) => json_pointer.replace('/', "."),
        None => replace_tasmota_separators(&replace_brackets(path)),
    };
    // A path of jq begins with a dot.
    let respelled = dotted.trim_start_matches('.');
    (respelled != field).then(|| respelled.to_owned())
}

/// Returns the first path in a template of Home Assistant, without the operators and filters around it.
fn path_in_template(template: &str) -> &str {
    let Some(start) = template.find("value_json") else { return "" };
    let path = &template[start..];

    let mut is_in_brackets = false;
    let end = path.find(|char: char| {
        is_in_brackets = char == '[' || (is_in_brackets && char != ']');
        !is_in_brackets && !char.is_alphanumeric() && !"._]".contains(char)
    });
    &path[..end.unwrap_or(path.len())]
}

/// Replaces `[0]` and `['key']`. Other brackets belong to a key, as in `temperature [C]`.
fn replace_brackets(path: &str) -> String {
    let mut parts = path.split('[');
    let mut dotted = parts.next().unwrap_or_default().to_owned();

    for part in parts {
        let subscript = part
            .split_once(']')
            .filter(|(key, _)| key.parse::<usize>().is_ok() || key.starts_with(['\'', '"']));
        dotted += &match subscript {
            Some((key, rest)) => format!(".{}{rest}", key.trim_matches(['\'', '"'])),
            None => format!("[{part}"),
        };
    }
    dotted
}

/// Tasmota's rules write `DS18B20#Temperature`. In `probe #2`, the sign belongs to the key.
fn replace_tasmota_separators(path: &str) -> String {
    let mut keys = path.split('#').skip(1);
    if keys.any(|key| key.starts_with(char::is_alphabetic)) {
        path.replace('#', ".")
    } else {
        path.to_owned()
    }
}

/// Lists the first fields of the values in `json`, for an error message.
pub(super) fn list_fields(json: &Value) -> String {
    let mut paths = Vec::new();
    collect_paths(json, "", &mut paths);

    if paths.is_empty() {
        return "(none)".to_owned();
    }
    if let Some(surplus) = paths.get_mut(LISTED_FIELDS_MAX) {
        "..".clone_into(surplus);
    }
    paths.join(", ")
}

/// Stops after one more path than is listed. The JSON parser limits the depth.
fn collect_paths(json: &Value, prefix: &str, paths: &mut Vec<String>) {
    let mut visit = |key: &str, value: &Value| {
        if paths.len() > LISTED_FIELDS_MAX {
            return;
        }

        let path = excerpt(&format!("{prefix}{key}"));
        if value.is_object() || value.is_array() {
            collect_paths(value, &format!("{path}."), paths);
        } else {
            paths.push(format!("{path:?}"));
        }
    };

    match json {
        Value::Object(fields) => {
            for (key, value) in fields {
                visit(key, value);
            }
        }
        Value::Array(items) => {
            for (index, value) in items.iter().enumerate() {
                visit(&index.to_string(), value);
            }
        }
        _ => {}
    }
}

pub(super) fn excerpt(text: &str) -> String {
    match text.char_indices().nth(EXCERPT_CHARS_MAX) {
        Some((end, _)) => format!("{}..", &text[..end]),
        None => text.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn respells_the_notations_of_other_tools() {
        for (foreign, own) in [
            ("$.ENERGY.Power", "ENERGY.Power"),
            ("JSONPATH:$.a", "a"),
            ("$['DS18B20-1'].Temperature", "DS18B20-1.Temperature"),
            ("value_json.temperature", "temperature"),
            ("{{ value_json.a.b | float(0) }}", "a.b"),
            (r#"{{value_json["a"]["PM2.5"]}}"#, "a.PM2.5"),
            ("{{ not value_json['a b'].c/10 }}", "a b.c"),
            ("{{ value }}", ""),
            ("msg.payload.a", "a"),
            (".a.b", "a.b"),
            ("/a/0", "a.0"),
            ("ENERGY.Power[1]", "ENERGY.Power.1"),
            ("ZbReceived#0xB2A2#Temperature", "ZbReceived.0xB2A2.Temperature"),
        ] {
            assert_eq!(respell_field(foreign).as_deref(), Some(own), "{foreign}");
            assert_eq!(respell_field(own), None, "{own}");
        }

        for own in ["$state", "payload.a", "value_jsonl", "temperature [C]", "probe #2", "km/h"] {
            assert_eq!(respell_field(own), None, "{own}");
        }
    }
}
