//! Builds the part of `docs/openapi.json` that describes the `/v3/` calls, which are etcd's gRPC
//! methods served as JSON.
//!
//! The calls come from the server's own table. Each request and response type has a `Schema` that
//! lists its fields and doc comments, and this file converts that to JSON Schema.

use serde_json::{Map, Value, json};
use solder_api::CallInfo;
use solder_client::internal::schema::{ObjectSchema, Schema};
use solder_client::rpc::Kind;

use super::builders::{Annotate as _, JSON, base64, reference, response, schema_ref};
use super::errors::{ErrorFormat, error_responses};

/// Adds each call that has an HTTP path to `paths`, and its message types to `schemas`.
pub(super) fn add_calls(paths: &mut Value, schemas: &mut Value) {
    // A call with an empty path has no HTTP route.
    for call in solder_api::calls().filter(|call| !call.target.path.is_empty()) {
        let mut operation = call_operation(&call, schemas);
        paths[call.target.path] = json!({"post": operation});

        if let Some(alias) = call.old_path {
            operation["operationId"] = format!("{}_Alias", operation_id(&call)).into();
            operation["deprecated"] = true.into();
            operation["description"] = format!("An older path for `{}`.", call.target.path).into();
            paths[alias] = json!({"post": operation});
        }
    }
}

/// The request headers that every call accepts.
pub(super) fn shared_headers() -> Value {
    json!({
        "Timeout": {
            "name": "Grpc-Timeout", "in": "header", "schema": {"type": "string"}, "example": "5S",
            "description": "Fails the request with status 504 after this time. The units are \
                `H`, `M`, `S`, `m`, `u` and `n`.",
        },
        "RequireLeader": {
            "name": "Grpc-Metadata-hasleader", "in": "header", "schema": {"type": "boolean"},
            "description": "Rejects the request, or ends the stream, if the member has no leader.",
        },
    })
}

fn operation_id(call: &CallInfo) -> String {
    format!("{}_{}", service_name(call), call.target.method)
}

fn service_name(call: &CallInfo) -> &'static str {
    call.target.service.rsplit('.').next().unwrap()
}

fn call_operation(call: &CallInfo, schemas: &mut Value) -> Value {
    let Schema::Object(request) = call.request else {
        panic!("{}: the request is not a message", call.target.path)
    };
    let doc = first_paragraph(request.doc);
    assert!(!doc.is_empty(), "{} needs a doc comment for {}", request.name, call.target.path);
    let (summary, details) = doc.split_once(". ").unwrap_or((doc.trim_end_matches('.'), ""));

    let mut body = json!({"content": {JSON: {"schema": json_schema(call.request, schemas)}}});
    // An empty body is one empty request, but in a stream of requests it is none.
    if matches!(call.target.kind, Kind::BidiStream) {
        body["required"] = true.into();
    }

    json!({
        "operationId": operation_id(call),
        "tags": [service_name(call)],
        "summary": summary,
        "description": format!("{details} {}", usage_note(call)).trim_start(),
        "parameters": [
            reference("parameters", "Timeout"),
            reference("parameters", "RequireLeader"),
        ],
        "requestBody": body,
        "responses": call_responses(call, schemas),
    })
}

fn usage_note(call: &CallInfo) -> &'static str {
    match call.target.kind {
        Kind::Read => "This call is safe to retry.",
        Kind::Write => "This call may have taken effect even if no response arrives.",
        Kind::ServerStream => "The response is a stream of messages.",
        Kind::BidiStream => {
            "The response is a stream of messages. The body may hold several requests, one after \
                another. To send more requests later, use a WebSocket."
        }
    }
}

fn call_responses(call: &CallInfo, schemas: &mut Value) -> Value {
    let message = json_schema(call.response, schemas);
    let (error_format, success) = match call.target.kind {
        Kind::Read | Kind::Write => (ErrorFormat::Json, response("Success.", JSON, message)),
        Kind::ServerStream | Kind::BidiStream => (ErrorFormat::Stream, stream_response(message)),
    };

    let mut responses = error_responses(error_format);
    responses["200"] = success;
    // Every call also accepts a WebSocket handshake, which has these two statuses.
    responses["101"] = reference("responses", "WebSocket");
    responses["426"] = reference("responses", "WebSocketVersion");
    responses
}

fn stream_response(message: Value) -> Value {
    let line = json!({
        "type": "object", "maxProperties": 1,
        "properties": {"result": message, "error": schema_ref("Error")},
    });
    json!({
        "description": "One message on each line. If the stream fails, its last message has \
            `error` instead of `result`.",
        "content": {JSON: {"schema": line, "x-stream": "lines"}},
    })
}

/// Converts the schema of a Rust type. Messages are added to `schemas`, and returned as references.
fn json_schema(rust_type: Schema, schemas: &mut Value) -> Value {
    match rust_type {
        Schema::Scalar("bool") => json!({"type": "boolean"}),
        Schema::Scalar("string") => json!({"type": "string"}),
        Schema::Scalar("bytes") => base64(),
        Schema::Scalar(format @ ("int64" | "uint64")) => {
            json!({"type": "string", "format": format})
        }
        Schema::Scalar(format @ ("int32" | "uint32")) => {
            json!({"type": "integer", "format": format})
        }
        // A value without a name is written as its number.
        Schema::Enum(names) => {
            let number = json!({"type": "integer", "format": "int32"});
            json!({"anyOf": [{"type": "string", "enum": names}, number]})
        }
        Schema::List(item) => json!({"type": "array", "items": json_schema(item(), schemas)}),
        Schema::Object(message) => {
            if schemas.get(message.name).is_none() {
                // Reserve the name first, because a transaction contains transactions.
                schemas[message.name] = Value::Null;
                schemas[message.name] = message_schema(message, schemas);
            }
            schema_ref(message.name)
        }
        Schema::Scalar(_) | Schema::Inline(_) | Schema::Opaque => {
            panic!("no JSON schema for {rust_type:?}")
        }
    }
}

pub(super) fn message_schema(message: ObjectSchema, schemas: &mut Value) -> Value {
    let mut properties = Map::new();
    for field in message.fields {
        match (field.schema)() {
            Schema::Inline(oneof) => properties.extend(oneof_properties(oneof, schemas)),
            rust_type => {
                let schema = json_schema(rust_type, schemas).doc(&first_paragraph(field.doc));
                properties.insert(field.name.into(), schema);
            }
        }
    }

    let mut object = json!({"type": "object", "properties": properties});
    if message.is_oneof {
        object["maxProperties"] = 1.into();
    }
    object.doc(&first_paragraph(message.doc))
}

/// In JSON, each variant of a protobuf `oneof` is a field of the enclosing message.
fn oneof_properties(oneof: ObjectSchema, schemas: &mut Value) -> Map<String, Value> {
    let names: Vec<String> = oneof.fields.iter().map(|field| format!("`{}`", field.name)).collect();
    let description =
        format!("{} Set at most one of {}.", first_paragraph(oneof.doc), names.join(", "));

    let mut properties = Map::new();
    for variant in oneof.fields {
        let schema = json_schema((variant.schema)(), schemas);
        properties.insert(variant.name.into(), schema.doc(description.trim_start()));
    }
    properties
}

/// Returns the start of a doc comment. Its later paragraphs are for Rust programmers.
fn first_paragraph(doc: &str) -> String {
    doc.lines().map(str::trim).take_while(|line| !line.is_empty()).collect::<Vec<_>>().join(" ")
}
