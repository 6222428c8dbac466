//! Builds the part of `docs/openapi.json` that describes `/kv/{key}`, which reads and writes raw
//! values.

use serde_json::{Value, json};

use super::operation::Operation;
use crate::project::openapi::builders::{
    Annotate as _, BINARY, base64, binary, header_parameter, integer, object,
    path_parameter_with_slashes, query_flag, query_parameter, schema_ref, string, text_response,
};

pub(super) fn add_paths(paths: &mut Value) {
    let key = path_parameter_with_slashes("key")
        .doc("The key, percent-encoded. Solder does not normalize it.");
    paths["/kv/{key}"] =
        json!({"parameters": [key], "get": get_key(), "put": put_key(), "delete": delete_key()});
}

fn get_key() -> Value {
    let parameters = [
        query_flag("prefix").doc("Selects all keys that start with `key`."),
        query_flag("serializable").doc(
            "Without `watch`: reads the board's own copy, which needs no quorum and may be out of date.",
        ),
        query_flag("watch").doc("Streams changes as server-sent events."),
        query_flag("now").doc(
            "With `watch`: sends the current values first, and then every later change. A client \
                that reconnects gets the current values again. If the board has no quorum, they \
                come from its local copy.",
        ),
        query_parameter("rev", integer()).doc(
            "With `watch`, and without `now`: the first revision to report. For a single key, its \
                `ETag` plus one works as long as the key is unchanged, even after a compaction.",
        ),
        header_parameter("Last-Event-ID").doc(
            "With `watch`: resumes after this revision. It takes precedence over `rev`, and `now` \
                ignores it.",
        ),
        header_parameter("If-None-Match")
            .doc("For a single value: returns 304 if the key has one of these entity tags."),
    ];
    let unchanged = json!({"description": "The key has not changed.", "headers": required_etag()});

    Operation::new("Keys_Get", "Reads, lists or watches keys")
        .parameters(parameters)
        .response(200, value_list_or_events())
        .response(304, unchanged)
        .build()
}

/// The successful response to a GET, whose content type depends on the parameters.
fn value_list_or_events() -> Value {
    let events = "The events `put` and `delete` have a `KeyLine` as their data. The last event \
        of a revision has the revision as its ID. The event `compacted` ends the stream, and its \
        data has the oldest available revision in `rev`.\n\n\
        With `now`, a single key starts with a `put`, or with a `delete` if it does not exist. A \
        prefix starts with `reset`, a `put` for each key, and `synced`. On `reset`, forget all \
        keys. The data of `reset` and `synced` has the revision of the values in `rev`. Instead \
        of `compacted`, the stream starts again with the current values.";
    json!({
        "description": "The value. With `prefix`, one line of JSON for each key. With `watch`, a \
            stream of events.",
        "headers": {"ETag": etag_header()},
        "content": {
            BINARY: {"schema": binary()},
            "application/x-ndjson": {"schema": schema_ref("KeyLine"), "x-stream": "lines"},
            "text/event-stream": {"schema": string().doc(events)},
        },
    })
}

fn put_key() -> Value {
    let ttl = query_parameter("ttl", string()).doc(
        "Deletes the key after this time, such as `10s` or `5min`. A plain number is in seconds.",
    );
    let stored = json!({"description": "The value is stored.", "headers": required_etag()});
    let executed_locally = "There is no quorum, but the key commands an output of this board, \
        which has executed the command.";

    Operation::new("Keys_Put", "Stores a value")
        .parameters([ttl, if_match(), if_none_match()])
        .request_body("The value. The content type is ignored.", BINARY, binary())
        .response(200, stored)
        .response(202, text_response(executed_locally))
        .response(412, precondition_failed())
        .build()
}

fn delete_key() -> Value {
    let prefix = query_flag("prefix").doc("Deletes all keys that start with `key`.");

    let properties = json!({"deleted": integer().doc("The number of deleted keys.")});
    let count = object(properties).required(&["deleted"]);

    Operation::new("Keys_Delete", "Deletes a key or a prefix")
        .parameters([prefix, if_match(), if_none_match()])
        .returns_json(count)
        .response(412, precondition_failed())
        .build()
}

fn if_match() -> Value {
    header_parameter("If-Match").doc(
        "Requires that the key has one of these entity tags, such as `\"7\"`. `*` requires that it \
            exists.",
    )
}

fn if_none_match() -> Value {
    header_parameter("If-None-Match")
        .doc("`*` requires that the key does not exist. Do not combine it with `If-Match`.")
}

fn precondition_failed() -> Value {
    text_response("The key does not meet the condition of `If-Match` or `If-None-Match`.")
}

fn etag_header() -> Value {
    let description = "The revision of the key's last change, in double quotes.";
    json!({"description": description, "required": false, "schema": string()})
}

/// The headers of a response that always has an `ETag`.
fn required_etag() -> Value {
    let mut etag = etag_header();
    etag["required"] = true.into();
    json!({"ETag": etag})
}

/// The schema of one key in a listing or a watch event.
pub(super) fn key_line_schema() -> Value {
    let properties = json!({
        "key": string().doc("The key, if it is UTF-8."),
        "key_b64": base64().doc("The key, if it is not UTF-8."),
        "value": string().doc("The value, if it is UTF-8. A deletion has no value."),
        "value_b64": base64().doc("The value, if it is not UTF-8."),
        "rev": integer().doc("The revision of the key's last change."),
    });
    object(properties).required(&["rev"])
}
