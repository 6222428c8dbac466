//! Validates JSON against a schema of the OpenAPI description.
//!
//! It implements only the JSON Schema keywords that the description uses. Unlike the standard, it
//! rejects a field that the schema does not describe.
//!
//! An error starts with the path of the wrong value, as in `.kvs[0].key is missing`. Each object or
//! array adds its part of the path in front.

use serde_json::{Map, Value};

use crate::openapi::DOCUMENT;

/// Only the beginning of a base64 string is checked for invalid characters.
const BASE64_CHARS_MAX: usize = 256;

/// If `value` is a reference such as `{"$ref": "#/components/schemas/Put"}`, returns its target.
pub(crate) fn resolve(value: &'static Value) -> &'static Value {
    let Some(reference) = value["$ref"].as_str() else { return value };

    // Much faster than `Value::pointer`, which allocates for each step.
    let mut target = &*DOCUMENT;
    for name in reference.split('/').skip(1) {
        target = target.get(name).unwrap_or_else(|| panic!("{reference} does not exist"));
    }
    target
}

pub(crate) fn validate(schema: &'static Value, value: &Value) -> Result<(), String> {
    let schema = resolve(schema);
    if let Some(choices) = schema["anyOf"].as_array() {
        return validate_any_of(choices, value);
    }
    let Some(kind) = schema["type"].as_str() else { return Ok(()) };

    let format = schema["format"].as_str().unwrap_or_default();
    let is_valid = match (kind, value) {
        ("object", Value::Object(fields)) => return validate_object(schema, fields),
        ("array", Value::Array(items)) => return validate_items(&schema["items"], items),
        ("string", Value::String(text)) => {
            let is_in_enum = schema["enum"].as_array().is_none_or(|names| names.contains(value));
            has_format(format, text) && is_in_enum
        }
        ("integer", Value::Number(number)) => has_format(format, &number.to_string()),
        ("number", Value::Number(_)) | ("boolean", Value::Bool(_)) | ("null", Value::Null) => true,
        _ => false,
    };
    if !is_valid {
        return Err(format!(" is {:.80}, which does not match {schema}", value.to_string()));
    }
    Ok(())
}

fn validate_any_of(choices: &'static [Value], value: &Value) -> Result<(), String> {
    let mut problems = Vec::new();
    for choice in choices {
        match validate(choice, value) {
            Ok(()) => return Ok(()),
            Err(problem) => problems.push(problem),
        }
    }
    Err(problems.join(", or"))
}

fn validate_items(item_schema: &'static Value, items: &[Value]) -> Result<(), String> {
    for (index, item) in items.iter().enumerate() {
        validate(item_schema, item).map_err(|problem| format!("[{index}]{problem}"))?;
    }
    Ok(())
}

fn validate_object(schema: &'static Value, fields: &Map<String, Value>) -> Result<(), String> {
    let required = schema["required"].as_array().into_iter().flatten();
    for name in required.filter_map(Value::as_str) {
        if !fields.contains_key(name) {
            return Err(format!(".{name} is missing"));
        }
    }
    if schema["maxProperties"].as_u64().is_some_and(|max| fields.len() as u64 > max) {
        return Err(" has too many fields".to_owned());
    }

    for (name, field) in fields {
        let field_schema =
            schema["properties"].get(name).or_else(|| schema.get("additionalProperties"));
        let Some(field_schema) = field_schema else {
            return Err(format!(".{name} is not described"));
        };
        validate(field_schema, field).map_err(|problem| format!(".{name}{problem}"))?;
    }
    Ok(())
}

fn has_format(format: &str, text: &str) -> bool {
    match format {
        "" => true,
        "int32" => text.parse::<i32>().is_ok(),
        "uint32" => text.parse::<u32>().is_ok(),
        "int64" => text.parse::<i64>().is_ok(),
        "uint64" => text.parse::<u64>().is_ok(),
        "byte" => is_base64(text),
        _ => panic!("the check does not know the format {format}"),
    }
}

fn is_base64(text: &str) -> bool {
    let is_digit = |byte: u8| byte.is_ascii_alphanumeric() || b"+/".contains(&byte);
    let without_padding = text.trim_end_matches('=');
    text.len().is_multiple_of(4) && without_padding.bytes().take(BASE64_CHARS_MAX).all(is_digit)
}
