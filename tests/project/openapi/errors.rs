//! Builds the error responses of `docs/openapi.json`. Many operations share them, so each is
//! defined once under a name such as `Json404`: its format and its status. Operations refer to
//! these names.

use serde_json::{Value, json};
use solder_client::internal::schema::Schema;
use solder_client::rpc;

use super::builders::{
    Annotate as _, JSON, TEXT, reference, response, schema_ref, string, text_response,
};
use super::calls::message_schema;

/// The error statuses of request handlers.
const HANDLER_ERRORS: [(u16, &str); 10] = [
    (400, "The request is invalid, or cannot be executed in the current state."),
    (401, "The credential is missing, wrong or revoked."),
    (403, "The client lacks the permission, or the `Host` or `Origin` header is not allowed."),
    (404, "The requested item does not exist, or this address does not serve the path."),
    (
        429,
        "A limit was reached, such as the request size, the store's quota or the number of \
            requests.",
    ),
    (499, "The request was cancelled."),
    (
        500,
        "The request failed for another reason, such as corrupt data or an error of a lock or \
            election.",
    ),
    (501, "This server does not implement the request."),
    (
        503,
        "The board is not ready, has no leader or is overloaded. A write that timed out may have \
            been applied.",
    ),
    (504, "The deadline has passed. A write may have been applied."),
];

/// With these statuses, a JSON API may also respond with a line of text. That happens if the
/// request is not valid HTTP, or if the address does not serve the route, as before a board has
/// joined its cluster.
const MAY_BE_TEXT: [u16; 4] = [400, 403, 404, 503];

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

/// Returns the errors that any operation with a handler can return.
pub(super) fn error_responses(format: ErrorFormat) -> Value {
    let mut responses = protocol_errors();
    for (status, _) in HANDLER_ERRORS {
        responses[status.to_string()] = error_reference(format, status);
    }
    responses
}

/// Returns these errors and the protocol errors, all as text.
pub(super) fn text_errors(statuses: &[u16]) -> Value {
    let mut responses = protocol_errors();
    for &status in statuses {
        responses[status.to_string()] = error_reference(ErrorFormat::Text, status);
    }
    responses
}

fn protocol_errors() -> Value {
    let mut responses = json!({});
    for (status, _) in PROTOCOL_ERRORS {
        responses[status.to_string()] = error_reference(ErrorFormat::Text, status);
    }
    responses
}

fn error_reference(format: ErrorFormat, status: u16) -> Value {
    reference("responses", &format!("{format:?}{status}"))
}

/// Returns `components.responses`, which the operations refer to.
pub(super) fn shared_responses() -> Value {
    let mut responses = json!({
        "WebSocket": {"description": "The request was a WebSocket handshake."},
        "WebSocketVersion": text_response("The WebSocket version is not 13."),
    });
    for (status, description) in PROTOCOL_ERRORS {
        responses[format!("Text{status}")] = text_response(description);
    }

    for (status, description) in HANDLER_ERRORS {
        let stream_error = json!({"anyOf": [schema_ref("StreamError"), schema_ref("Error")]});
        responses[format!("Text{status}")] = text_response(description);
        responses[format!("Json{status}")] = json_error(status, description, schema_ref("Error"));
        responses[format!("Stream{status}")] = json_error(status, description, stream_error);
    }

    for name in ["Text401", "Json401", "Stream401"] {
        responses[name]["headers"] = json!({"WWW-Authenticate": {"schema": {"type": "string"}}});
    }
    responses
}

fn json_error(status: u16, description: &str, body: Value) -> Value {
    let mut error = response(description, JSON, body);
    if MAY_BE_TEXT.contains(&status) {
        error["content"][TEXT] = json!({"schema": string()});
    }
    error
}

/// Adds the schemas `Error` and `StreamError`.
pub(super) fn add_schemas(schemas: &mut Value) {
    let Schema::Object(failure) = <rpc::Failure as rpc::Value>::api_schema() else {
        panic!("`Failure` is not a message")
    };
    let mut error = message_schema(failure, schemas);
    error["required"] = json!(["code"]);
    // The server appends this field to the message.
    error["properties"]["explanation"] =
        string().doc("The cause and the fix, for people. The wording may change.");

    schemas["Error"] = error;
    schemas["StreamError"] = json!({
        "type": "object", "required": ["error"], "properties": {"error": schema_ref("Error")},
    });
}
