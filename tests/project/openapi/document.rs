//! Assembles the OpenAPI description of the HTTP API, which is published as `docs/openapi.json`.
//!
//! `rest` describes the routes outside `/v3/`, `calls` the `/v3/` calls, and `errors` the shared
//! error responses. A test in `mod.rs` compares the result with the published file.

use std::sync::LazyLock;

use serde_json::{Value, json};

use super::{calls, errors, rest};

pub(super) static DOCUMENT: LazyLock<Value> = LazyLock::new(document);

const INTRODUCTION: &str = "\
Solder's HTTP API: etcd's v3 calls as JSON, raw values, devices, services and monitoring.

Under `/v3/`, 64-bit integers are decimal strings, and keys and values are base64. Responses omit \
fields that are zero, false or empty. Requests may also give integers as JSON numbers, and field \
names in lowerCamelCase. Every `/v3/` path also accepts a WebSocket, with one JSON message in each \
text message.

Plain HTTP needs no credential, unless users are enabled or the request comes through a proxy. \
HTTPS needs an access token, a user's login or a client certificate.

Later versions may add fields to responses. A response with `x-stream: lines` has one JSON \
document on each line, and its schema describes one line. A path parameter with `x-multi-segment` \
may contain slashes, percent-encoded or not.";

fn document() -> Value {
    let mut paths = rest::paths();
    let mut schemas = rest::schemas();
    calls::add_calls(&mut paths, &mut schemas);
    errors::add_schemas(&mut schemas);

    json!({
        "openapi": "3.1.0",
        "info": {
            "title": "Solder",
            // The API's version. Solder's own version would make each release change this file.
            "version": "3",
            "description": INTRODUCTION,
            "license": {"name": "Apache 2.0", "identifier": "Apache-2.0"},
        },
        "servers": [
            {"url": "http://localhost:2379"},
            {"url": "/", "description": "The board that served this document."},
        ],
        "security": [
            // Any one of these is enough. The empty entry means no credential.
            {}, {"basic": []}, {"bearer": []}, {"etcdToken": []}, {"clientCertificate": []},
        ],
        "paths": paths,
        "components": {
            "schemas": schemas,
            "responses": errors::shared_responses(),
            "parameters": calls::shared_headers(),
            "securitySchemes": security_schemes(),
        },
    })
}

fn security_schemes() -> Value {
    json!({
        "basic": {
            "type": "http", "scheme": "basic",
            "description": "The name and secret of an access token, or the name and password of \
                a user.",
        },
        "bearer": {
            "type": "http", "scheme": "bearer",
            "description": "An access token as `NAME.SECRET`, or a login token from \
                `/v3/auth/authenticate`. The word `Bearer` is optional. A WebSocket may send \
                `Sec-WebSocket-Protocol: Bearer, TOKEN` instead.",
        },
        "etcdToken": {
            "type": "apiKey", "in": "header", "name": "Grpc-Metadata-Token",
            "description": "The same tokens as for `bearer`, in the header that etcd's clients \
                use.",
        },
        "clientCertificate": {
            "type": "mutualTLS",
            "description": "A certificate that `--trusted-ca-file` covers. If users are enabled, \
                its common name is the user.",
        },
    })
}
