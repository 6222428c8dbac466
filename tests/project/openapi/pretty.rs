//! Formats the OpenAPI document for readers: short values stay on one line, and introductory fields
//! come first.

use serde_json::{Value, json};

/// Marks the content type that comes first. Some generators parse every body as the first type.
pub(super) const PREFERRED: &str = "x-preferred";

const INLINE_BYTES_MAX: usize = 100;

/// These fields come first, in this order.
const LEADING_FIELDS: [&str; 8] =
    ["openapi", "info", "servers", "security", "paths", "operationId", "summary", "description"];

pub(super) fn format(value: &Value) -> String {
    let compact = value.to_string();
    if compact.len() <= INLINE_BYTES_MAX && !compact.contains(PREFERRED) {
        return compact;
    }

    match value {
        Value::Array(items) => {
            let items: Vec<String> = items.iter().map(format).collect();
            format!("[\n{}\n]", indent(&items))
        }
        Value::Object(object) => {
            let mut names: Vec<&String> = object.keys().collect();
            names.sort_by_key(|&name| (object[name][PREFERRED] != true, rank(name)));

            let mut fields = Vec::new();
            for name in names {
                fields.push(format!("{}: {}", json!(name), format(&object[name])));
            }
            format!("{{\n{}\n}}", indent(&fields))
        }
        _ => compact,
    }
}

fn rank(field: &str) -> usize {
    LEADING_FIELDS.iter().position(|&leading| leading == field).unwrap_or(LEADING_FIELDS.len())
}

/// Joins formatted values with commas, and indents all their lines by one level.
fn indent(values: &[String]) -> String {
    format!("  {}", values.join(",\n").replace('\n', "\n  "))
}
