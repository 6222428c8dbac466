//! Describes `/kv/{key}`, which reads and writes raw values.
//!
//! This file has no tests. It builds a part of `docs/openapi.json`, the OpenAPI description of the
//! HTTP API, against which the tests' HTTP client checks responses. The last argument of a builder
//! such as `string` is the description, and `object` takes the required fields first.

use serde_json::{Value, json};

use super::text_operation;
use crate::api::openapi::builders::{
    BINARY, JSON, base64, described, flag, header, integer, multi_segment, object, parameter,
    query, response, schema_ref, string, text_response,
};

pub(super) fn add_paths(paths: &mut Value) {
    let key = multi_segment("key", "The key, percent-encoded. Solder does not normalize it.");
    paths["/kv/{key}"] =
        json!({"parameters": [key], "get": get_key(), "put": put_key(), "delete": delete_key()});
}

fn get_key() -> Value {
    let parameters = json!([
        flag("prefix", "Selects all keys that start with `key`."),
        flag("watch", "Streams changes as server-sent events."),
        parameter("query", "rev", integer(""), "With `watch`: the first revision to report."),
        header(
            "Last-Event-ID",
            "With `watch`: resumes after this revision. It takes precedence over `rev`."
        ),
        header(
            "If-None-Match",
            "For a single value: returns 304 if the key has one of these entity tags."
        ),
    ]);

    let events = "The events `put` and `delete` have a `KeyLine` as their data. The last event \
        of a revision has the revision as its ID. The event `compacted` ends the stream, and its \
        data has the oldest available revision in `rev`.";
    let responses = json!({
        "200": {
            "description": "The value. With `prefix`, one line of JSON for each key. With \
                `watch`, a stream of events.",
            "headers": {"ETag": etag_header()},
            "content": {
                BINARY: {},
                "application/x-ndjson": {"schema": schema_ref("KeyLine"), "x-stream": "lines"},
                "text/event-stream": {"schema": string(events)},
            },
        },
        "304": {"description": "The key has not changed.", "headers": required_etag()},
    });
    text_operation("Keys_Get", "Reads, lists or watches keys", parameters, responses)
}

fn put_key() -> Value {
    let ttl = query(
        "ttl",
        "Deletes the key after this time, such as `10s` or `5min`. A plain number is in seconds.",
    );
    let responses = json!({
        "200": {"description": "The value is stored.", "headers": required_etag()},
        "202": text_response("There is no quorum, but the key commands an output of this board, \
            which has executed the command."),
        "412": precondition_failed(),
    });
    let mut put = text_operation("Keys_Put", "Stores a value", with_preconditions(ttl), responses);
    put["requestBody"] =
        json!({"description": "The value. The content type is ignored.", "content": {BINARY: {}}});
    put
}

fn delete_key() -> Value {
    let prefix = flag("prefix", "Deletes all keys that start with `key`.");
    let count = object(&["deleted"], json!({"deleted": integer("The number of deleted keys.")}));
    let mut deleted = response("Deleted. The response has a body only with `prefix`.", JSON, count);
    // This extension tells the tests' HTTP client to accept an empty body too.
    deleted["x-optional-body"] = true.into();
    let responses = json!({"200": deleted, "412": precondition_failed()});
    text_operation(
        "Keys_Delete",
        "Deletes a key or a prefix",
        with_preconditions(prefix),
        responses,
    )
}

/// Returns `parameter` and the headers for a conditional write.
fn with_preconditions(parameter: Value) -> Value {
    json!([
        parameter,
        header(
            "If-Match",
            "Requires that the key has one of these entity tags, such as `\"7\"`. `*` requires \
                that it exists."
        ),
        header(
            "If-None-Match",
            "`*` requires that the key does not exist. Do not combine it with `If-Match`."
        ),
    ])
}

fn precondition_failed() -> Value {
    text_response("The key does not meet the condition of `If-Match` or `If-None-Match`.")
}

fn etag_header() -> Value {
    let description = "The revision of the key's last change, in double quotes.";
    json!({"description": description, "required": false, "schema": string("")})
}

/// The headers of a response that always has an `ETag`.
fn required_etag() -> Value {
    let mut etag = etag_header();
    etag["required"] = true.into();
    json!({"ETag": etag})
}

/// The schema of one key in a listing or a watch event.
pub(super) fn key_line() -> Value {
    let properties = json!({
        "key": string("The key, if it is UTF-8."),
        "key_b64": described(base64(), "The key, if it is not UTF-8."),
        "value": string("The value, if it is UTF-8. A deletion has no value."),
        "value_b64": described(base64(), "The value, if it is not UTF-8."),
        "rev": integer("The revision of the key's last change."),
    });
    object(&["rev"], properties)
}
