//! Constructors for the JSON objects of an OpenAPI document: schemas, responses and parameters.
//!
//! For example, `integer().doc("A port.")` is a schema with a description.

use serde_json::{Value, json};

pub(super) const JSON: &str = "application/json";
pub(super) const TEXT: &str = "text/plain";
pub(super) const BINARY: &str = "application/octet-stream";

/// Sets the optional fields of an OpenAPI object.
pub(super) trait Annotate {
    /// Sets the description, unless it is empty.
    fn doc(self, description: &str) -> Value;

    /// Names the properties that an object must have.
    fn required(self, properties: &[&str]) -> Value;

    /// Allows a query parameter without a value, as in `?prefix`.
    fn allow_empty(self) -> Value;
}

impl Annotate for Value {
    fn doc(mut self, description: &str) -> Value {
        if !description.is_empty() {
            self["description"] = description.into();
        }
        self
    }

    fn required(mut self, properties: &[&str]) -> Value {
        self["required"] = json!(properties);
        self
    }

    fn allow_empty(mut self) -> Value {
        self["allowEmptyValue"] = true.into();
        self
    }
}

/// Refers to an item in a section of `components`.
pub(super) fn reference(section: &str, name: &str) -> Value {
    json!({"$ref": format!("#/components/{section}/{name}")})
}

pub(super) fn schema_ref(name: &str) -> Value {
    reference("schemas", name)
}

// Schemas.

pub(super) fn string() -> Value {
    json!({"type": "string"})
}

pub(super) fn nullable_string() -> Value {
    json!({"anyOf": [string(), {"type": "null"}]})
}

pub(super) fn boolean() -> Value {
    json!({"type": "boolean"})
}

pub(super) fn integer() -> Value {
    json!({"type": "integer", "format": "int64"})
}

pub(super) fn base64() -> Value {
    json!({"type": "string", "format": "byte", "contentEncoding": "base64"})
}

/// A body of raw bytes.
pub(super) fn binary() -> Value {
    json!({"type": "string", "format": "binary"})
}

pub(super) fn string_enum(names: &[&str]) -> Value {
    json!({"type": "string", "enum": names})
}

pub(super) fn array_of(item: Value) -> Value {
    json!({"type": "array", "items": item})
}

/// An object with arbitrary field names, whose values all have one schema.
pub(super) fn map_of(value: Value) -> Value {
    json!({"type": "object", "additionalProperties": value})
}

/// An object whose properties are all optional, until [`Annotate::required`] names some.
pub(super) fn object(properties: Value) -> Value {
    json!({"type": "object", "required": [], "properties": properties})
}

// Responses.

pub(super) fn response(description: &str, content_type: &str, schema: Value) -> Value {
    json!({"description": description, "content": {content_type: {"schema": schema}}})
}

pub(super) fn text_response(description: &str) -> Value {
    response(description, TEXT, string())
}

// Parameters.

pub(super) fn query_parameter(name: &str, schema: Value) -> Value {
    json!({"name": name, "in": "query", "schema": schema})
}

/// A boolean query parameter that is also true without a value.
pub(super) fn query_flag(name: &str) -> Value {
    query_parameter(name, boolean()).allow_empty()
}

pub(super) fn header_parameter(name: &str) -> Value {
    json!({"name": name, "in": "header", "schema": string()})
}

pub(super) fn path_parameter(name: &str) -> Value {
    json!({"name": name, "in": "path", "schema": string(), "required": true})
}

pub(super) fn path_parameter_with_slashes(name: &str) -> Value {
    let mut parameter = path_parameter(name);
    parameter["x-multi-segment"] = true.into();
    parameter
}
