//! Generates the OpenAPI description of the HTTP API, which is published as `docs/openapi.json`.
//!
//! The `/v3/` calls come from the server's call table and the declarations of their messages. The
//! other routes are described by hand in `rest`. `openapi_check` compares the responses
//! that tests receive with the result.

use std::sync::LazyLock;

use serde_json::{Map, Value, json};
use solder_client::rpc::schema::{ObjectSchema, Schema};
use solder_client::rpc::{self, Kind};
use solder_server::api::{self, CallInfo};

use super::rest;

pub(super) static DOCUMENT: LazyLock<Value> = LazyLock::new(document);

const INTRODUCTION: &str = "Solder's HTTP API: etcd's v3 calls as JSON, raw values, devices, services and monitoring.

Under `/v3/`, 64-bit integers are decimal strings, and keys and values are base64. Responses omit fields that are zero, \
false or empty. Requests may also give integers as JSON numbers, and field names in lowerCamelCase. Every `/v3/` path \
also accepts a WebSocket, with one JSON message in each text message.

Plain HTTP needs no credential, unless users are enabled or the request comes through a proxy. HTTPS needs an access \
token, a user's login or a client certificate.

Later versions may add fields to responses. A response with `x-stream: lines` has one JSON document on each line, and \
its schema describes one line. A path parameter with `x-multi-segment` may contain unescaped slashes.";

/// The error statuses of handlers. The flag is true if a `/v3/` path can also return the status
/// with a line of text, which happens if the request is rejected before it reaches the call.
const ERRORS: [(u16, bool, &str); 10] = [
    (400, true, "The request is invalid, or cannot be executed in the current state."),
    (401, true, "The credential is missing, wrong or revoked."),
    (
        403,
        true,
        "The client lacks the permission, or the `Host` or `Origin` header is not allowed.",
    ),
    (404, true, "The requested item does not exist, or this address does not serve the path."),
    (
        429,
        false,
        "A limit was reached, such as the request size, the store's quota or the number of requests.",
    ),
    (499, false, "The request was cancelled."),
    (
        500,
        false,
        "The request failed for another reason, such as corrupt data or an error of a lock or election.",
    ),
    (501, false, "This server does not implement the request."),
    (
        503,
        true,
        "The board is not ready, has no leader or is overloaded. A write that timed out may have been applied.",
    ),
    (504, false, "The deadline has passed. A write may have been applied."),
];

/// The statuses with which the HTTP server rejects a request on any path.
const PROTOCOL_ERRORS: [(u16, &str); 3] = [
    (417, "The `Expect` header is not `100-continue`."),
    (431, "The request line and headers are too large."),
    (505, "The HTTP version is not supported."),
];

/// The format of an operation's errors.
#[derive(Clone, Copy, Debug)]
pub(super) enum ErrorFormat {
    Text,
    Json,
    /// Like `Json`, or a stream's last message.
    Stream,
}

fn document() -> Value {
    let mut schemas = rest::schemas();
    let mut paths = rest::paths();
    for call in api::calls().filter(|call| !call.target.path.is_empty()) {
        let mut operation = call_operation(&call, &mut schemas);
        paths[call.target.path] = json!({"post": operation});
        if let Some(alias) = call.old_path {
            operation["operationId"] = format!("{}_Alias", operation_id(&call)).into();
            operation["deprecated"] = true.into();
            operation["description"] = format!("An older path for `{}`.", call.target.path).into();
            paths[alias] = json!({"post": operation});
        }
    }
    add_error_schemas(&mut schemas);
    json!({
        "openapi": "3.1.0",
        "info": {
            "title": "Solder",
            // The API's version. Solder's own version would make each release change this file.
            "version": "3",
            "description": INTRODUCTION,
            "license": {"name": "Apache 2.0", "identifier": "Apache-2.0"},
        },
        "servers": [{"url": "http://localhost:2379"}],
        "security": [{}, {"basic": []}, {"bearer": []}, {"etcdToken": []}, {"clientCertificate": []}],
        "paths": paths,
        "components": {
            "schemas": schemas,
            "responses": shared_responses(),
            "parameters": call_headers(),
            "securitySchemes": security_schemes(),
        },
    })
}

fn security_schemes() -> Value {
    json!({
        "basic": {
            "type": "http", "scheme": "basic",
            "description": "The name and secret of an access token, or the name and password of a user.",
        },
        "bearer": {
            "type": "http", "scheme": "bearer",
            "description": "An access token as `NAME.SECRET`, or a login token from `/v3/auth/authenticate`. \
                The word `Bearer` is optional. A WebSocket may send `Sec-WebSocket-Protocol: Bearer, TOKEN` instead.",
        },
        "etcdToken": {
            "type": "apiKey", "in": "header", "name": "Grpc-Metadata-Token",
            "description": "The same tokens as for `bearer`, in the header that etcd's clients use.",
        },
        "clientCertificate": {
            "type": "mutualTLS",
            "description": "A certificate that `--trusted-ca-file` covers. If users are enabled, its common name is the user.",
        },
    })
}

fn call_headers() -> Value {
    json!({
        "Timeout": {
            "name": "Grpc-Timeout", "in": "header", "schema": {"type": "string"}, "example": "5S",
            "description": "Fails the request with status 504 after this time. The units are `H`, `M`, `S`, `m`, `u` and `n`.",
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
    call.target.service.rsplit('.').next().expect("a service has a name")
}

fn call_operation(call: &CallInfo, schemas: &mut Value) -> Value {
    let Schema::Object(request) = call.request else {
        panic!("{}: the request is no message", call.target.path)
    };
    let text = first_paragraph(request.doc);
    assert!(
        !text.is_empty(),
        "{} needs a doc comment, which describes {}",
        request.name,
        call.target.path
    );
    let (summary, details) = text.split_once(". ").unwrap_or((text.trim_end_matches('.'), ""));
    let behaviour = match call.target.kind {
        Kind::Read => "This call is safe to retry.",
        Kind::Write => "This call may have taken effect even if no response arrives.",
        Kind::ServerStream => "The response is a stream of messages.",
        Kind::BidiStream => {
            "The response is a stream of messages. The body may hold several requests, one after another. \
             To send more requests later, use a WebSocket."
        }
    };
    let response = json_schema(call.response, schemas);
    let (errors, success) = match call.target.kind {
        Kind::Read | Kind::Write => (ErrorFormat::Json, self::response("Success.", JSON, response)),
        Kind::ServerStream | Kind::BidiStream => (ErrorFormat::Stream, stream_response(response)),
    };
    let mut responses = error_responses(errors);
    responses["200"] = success;
    responses["101"] = reference("responses", "WebSocket");
    responses["426"] = reference("responses", "WebSocketVersion");
    json!({
        "operationId": operation_id(call),
        "tags": [service_name(call)],
        "summary": summary,
        "description": format!("{details} {behaviour}").trim_start(),
        "parameters": [reference("parameters", "Timeout"), reference("parameters", "RequireLeader")],
        "requestBody": {"content": {JSON: {"schema": json_schema(call.request, schemas)}}},
        "responses": responses,
    })
}

fn stream_response(message: Value) -> Value {
    let line = json!({
        "type": "object", "maxProperties": 1,
        "properties": {"result": message, "error": schema("Error")},
    });
    json!({
        "description": "One message on each line. If the stream fails, its last message has `error` instead of `result`.",
        "content": {JSON: {"schema": line, "x-stream": "lines"}},
    })
}

/// Converts the schema of a Rust type. Messages are added to `schemas`, and returned as references.
fn json_schema(of: Schema, schemas: &mut Value) -> Value {
    match of {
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
            json!({"anyOf": [{"type": "string", "enum": names}, {"type": "integer", "format": "int32"}]})
        }
        Schema::List(item) => json!({"type": "array", "items": json_schema(item(), schemas)}),
        Schema::Object(message) => {
            if schemas.get(message.name).is_none() {
                // Reserve the name first, because a transaction contains transactions.
                schemas[message.name] = Value::Null;
                schemas[message.name] = message_schema(message, schemas);
            }
            schema(message.name)
        }
        Schema::Scalar(_) | Schema::Inline(_) | Schema::Opaque => {
            panic!("no JSON schema for {of:?}")
        }
    }
}

fn message_schema(message: ObjectSchema, schemas: &mut Value) -> Value {
    let mut properties = Map::new();
    for field in message.fields {
        if let Schema::Inline(oneof) = (field.schema)() {
            let names: Vec<String> =
                oneof.fields.iter().map(|variant| format!("`{}`", variant.name)).collect();
            let text =
                format!("{} Set at most one of {}.", first_paragraph(oneof.doc), names.join(", "));
            for variant in oneof.fields {
                let variant_schema = json_schema((variant.schema)(), schemas);
                properties
                    .insert(variant.name.into(), described(variant_schema, text.trim_start()));
            }
        } else {
            let field_schema = json_schema((field.schema)(), schemas);
            properties
                .insert(field.name.into(), described(field_schema, &first_paragraph(field.doc)));
        }
    }
    let mut object = json!({"type": "object", "properties": properties});
    if message.is_oneof {
        object["maxProperties"] = 1.into();
    }
    described(object, &first_paragraph(message.doc))
}

/// Later paragraphs of a doc comment are for Rust programmers.
fn first_paragraph(doc: &str) -> String {
    doc.lines().map(str::trim).take_while(|line| !line.is_empty()).collect::<Vec<_>>().join(" ")
}

fn add_error_schemas(schemas: &mut Value) {
    let Schema::Object(failure) = <rpc::Failure as rpc::Value>::api_schema() else {
        panic!("`Failure` is a message")
    };
    let mut error = message_schema(failure, schemas);
    // The server appends this field to the message.
    error["properties"]["explanation"] = json!({"type": "string", "description": "The cause and the fix, for people. The wording may change."});
    error["required"] = json!(["code"]);
    schemas["Error"] = error;
    schemas["StreamError"] =
        json!({"type": "object", "required": ["error"], "properties": {"error": schema("Error")}});
}

fn shared_responses() -> Value {
    let mut responses = json!({
        "WebSocket": {"description": "The request was a WebSocket handshake."},
        "WebSocketVersion": text_response("The WebSocket version is not 13."),
    });
    for (status, description) in PROTOCOL_ERRORS {
        responses[format!("Text{status}")] = text_response(description);
    }
    for (status, may_be_text, description) in ERRORS {
        responses[format!("Text{status}")] = text_response(description);
        let stream_error = json!({"anyOf": [schema("StreamError"), schema("Error")]});
        for (format, body) in
            [(ErrorFormat::Json, schema("Error")), (ErrorFormat::Stream, stream_error)]
        {
            let mut error = response(description, JSON, body);
            if may_be_text {
                error["content"][TEXT] = json!({"schema": {"type": "string"}});
            }
            responses[format!("{format:?}{status}")] = error;
        }
    }
    for name in ["Text401", "Json401", "Stream401"] {
        responses[name]["headers"] = json!({"WWW-Authenticate": {"schema": {"type": "string"}}});
    }
    responses
}

/// The errors that any operation with a handler can return.
pub(super) fn error_responses(format: ErrorFormat) -> Value {
    let mut responses = text_errors(&[]);
    for (status, ..) in ERRORS {
        responses[status.to_string()] = reference("responses", &format!("{format:?}{status}"));
    }
    responses
}

/// These errors and those of the HTTP server, as text.
pub(super) fn text_errors(statuses: &[u16]) -> Value {
    let all = statuses.iter().copied().chain(PROTOCOL_ERRORS.map(|(status, _)| status));
    all.map(|status| (status.to_string(), reference("responses", &format!("Text{status}"))))
        .collect()
}

pub(super) const JSON: &str = "application/json";
pub(super) const TEXT: &str = "text/plain";

fn reference(section: &str, name: &str) -> Value {
    json!({"$ref": format!("#/components/{section}/{name}")})
}

pub(super) fn schema(name: &str) -> Value {
    reference("schemas", name)
}

pub(super) fn base64() -> Value {
    json!({"type": "string", "format": "byte", "contentEncoding": "base64"})
}

pub(super) fn described(mut schema: Value, description: &str) -> Value {
    if !description.is_empty() {
        schema["description"] = description.into();
    }
    schema
}

pub(super) fn response(description: &str, content_type: &str, schema: Value) -> Value {
    json!({"description": description, "content": {content_type: {"schema": schema}}})
}

pub(super) fn text_response(description: &str) -> Value {
    response(description, TEXT, json!({"type": "string"}))
}

/// The text of `docs/openapi.json`.
pub(super) fn text() -> String {
    format!("{}\n", pretty(&DOCUMENT, 0))
}

/// Formats JSON with short values on one line, and with introductory fields first.
fn pretty(value: &Value, depth: usize) -> String {
    const LINE_CHARS_MAX: usize = 100;
    const FIRST: [&str; 8] = [
        "openapi",
        "info",
        "servers",
        "security",
        "paths",
        "operationId",
        "summary",
        "description",
    ];
    let compact = value.to_string();
    let (open, close, items): (_, _, Vec<String>) = match value {
        _ if compact.len() <= LINE_CHARS_MAX => return compact,
        Value::Array(items) => {
            ('[', ']', items.iter().map(|item| pretty(item, depth + 1)).collect())
        }
        Value::Object(fields) => {
            let mut fields: Vec<_> = fields.iter().collect();
            fields.sort_by_key(|(name, _)| {
                FIRST.iter().position(|first| first == name).unwrap_or(FIRST.len())
            });
            let field = |(name, value): (&String, _)| {
                format!("{}: {}", json!(name), pretty(value, depth + 1))
            };
            ('{', '}', fields.into_iter().map(field).collect())
        }
        _ => return compact,
    };
    let indent = "  ".repeat(depth);
    format!("{open}\n{indent}  {}\n{indent}{close}", items.join(&format!(",\n{indent}  ")))
}
