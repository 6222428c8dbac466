//! Small constructors for the parts of an OpenAPI document: schemas, responses and parameters. An
//! empty description is left out.
//!
//! The other modules in this directory use them to generate `docs/openapi.json`.

use serde_json::{Value, json};

pub(super) const JSON: &str = "application/json";
pub(super) const TEXT: &str = "text/plain";
pub(super) const BINARY: &str = "application/octet-stream";

pub(super) fn described(mut schema: Value, description: &str) -> Value {
    if !description.is_empty() {
        schema["description"] = description.into();
    }
    schema
}

/// Refers to an item in a section of `components`.
pub(super) fn reference(section: &str, name: &str) -> Value {
    json!({"$ref": format!("#/components/{section}/{name}")})
}

pub(super) fn schema_ref(name: &str) -> Value {
    reference("schemas", name)
}

// Schemas.

pub(super) fn string(description: &str) -> Value {
    described(json!({"type": "string"}), description)
}

pub(super) fn nullable_string(description: &str) -> Value {
    described(json!({"anyOf": [string(""), {"type": "null"}]}), description)
}

pub(super) fn boolean(description: &str) -> Value {
    described(json!({"type": "boolean"}), description)
}

pub(super) fn integer(description: &str) -> Value {
    described(json!({"type": "integer", "format": "int64"}), description)
}

pub(super) fn base64() -> Value {
    json!({"type": "string", "format": "byte", "contentEncoding": "base64"})
}

pub(super) fn enumeration(names: &[&str], description: &str) -> Value {
    described(json!({"type": "string", "enum": names}), description)
}

pub(super) fn list(item: Value, description: &str) -> Value {
    described(json!({"type": "array", "items": item}), description)
}

/// An object with arbitrary field names, whose values all have one schema.
pub(super) fn map(value: Value, description: &str) -> Value {
    described(json!({"type": "object", "additionalProperties": value}), description)
}

pub(super) fn object(required: &[&str], properties: Value) -> Value {
    json!({"type": "object", "required": required, "properties": properties})
}

// Responses.

pub(super) fn response(description: &str, content_type: &str, schema: Value) -> Value {
    json!({"description": description, "content": {content_type: {"schema": schema}}})
}

pub(super) fn text_response(description: &str) -> Value {
    response(description, TEXT, json!({"type": "string"}))
}

// Parameters.

pub(super) fn parameter(location: &str, name: &str, schema: Value, description: &str) -> Value {
    json!({"name": name, "in": location, "schema": schema, "description": description})
}

pub(super) fn query(name: &str, description: &str) -> Value {
    parameter("query", name, string(""), description)
}

/// A boolean parameter that is also true without a value, as in `?prefix`.
pub(super) fn flag(name: &str, description: &str) -> Value {
    let mut flag = parameter("query", name, boolean(""), description);
    flag["allowEmptyValue"] = true.into();
    flag
}

pub(super) fn header(name: &str, description: &str) -> Value {
    parameter("header", name, string(""), description)
}

/// A parameter in the path, such as `{name}`.
pub(super) fn segment(name: &str, description: &str) -> Value {
    let mut segment = parameter("path", name, string(""), description);
    segment["required"] = true.into();
    segment
}

/// A parameter in the path that may contain slashes.
pub(super) fn multi_segment(name: &str, description: &str) -> Value {
    let mut segment = segment(name, description);
    segment["x-multi-segment"] = true.into();
    segment
}
