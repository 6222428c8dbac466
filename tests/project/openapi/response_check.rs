//! The tests' HTTP client panics if a response contradicts `docs/openapi.json`. These tests send it
//! valid and invalid responses from a mock server, and check when it panics.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::thread;

use test_support::http::{Connection, Request, Stream};
use test_support::{golden, openapi, require};

const RANGE_REQUEST: &str = "POST /v3/kv/range";

// The status and the headers of mock responses.
const JSON_OK: &str = "200 OK\r\nContent-Type: application/json";
const JSON_ERROR: &str = "400 Bad Request\r\nContent-Type: application/json";
const JSON_LINES_OK: &str = "200 OK\r\nContent-Type: application/x-ndjson";

/// The client checks responses only for the binary that Cargo builds.
fn require_response_check() {
    if !openapi::is_enabled() {
        require::missing("the binary that Cargo builds", "Unset SOLDER_UNDER_TEST");
    }
}

/// Runs `client` against the mock server, which responds with `head` (the status and the headers)
/// and `body`. If the client panics, returns the start of the message.
fn panic_message_of_client(
    head: &str,
    body: &str,
    client: impl FnOnce(Connection) + Send,
) -> Option<String> {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let connection = Connection::open(listener.local_addr().unwrap()).unwrap();
    let (mut socket, _) = listener.accept().unwrap();

    let result = thread::scope(|scope| {
        let client_thread = scope.spawn(|| client(connection));

        // An empty line ends the request.
        let mut lines = BufReader::new(&socket).lines();
        while !lines.next().unwrap().unwrap().is_empty() {}
        write!(socket, "HTTP/1.1 {head}\r\nContent-Length: {}\r\n\r\n{body}", body.len()).unwrap();

        client_thread.join()
    });

    let message = result.err()?.downcast::<String>().unwrap();
    // Leave out the advice in later lines, and the schema, which changes with the API.
    let first_line = message.lines().next()?;
    first_line.split(", which does not match").next().map(str::to_owned)
}

/// Sends a request such as `GET /version`, and returns why the client rejects the response.
fn validation_error(request: &str, head: &str, body: &str) -> Option<String> {
    let (method, path) = request.split_once(' ').unwrap();
    panic_message_of_client(head, body, |mut connection| {
        connection.send(method, path, &[], b"");
    })
}

#[test]
fn accepts_responses_that_match_the_description() {
    require_response_check();

    // In this API, keys are base64 and 64-bit integers are strings.
    let keys = r#"{"kvs":[{"key":"YQ==","version":"1"}],"count":"1"}"#;
    assert_eq!(validation_error(RANGE_REQUEST, JSON_OK, keys), None);
    assert_eq!(
        validation_error(RANGE_REQUEST, JSON_ERROR, r#"{"code":3,"message":"no key"}"#),
        None
    );
}

#[test]
fn ignores_etcd_and_undescribed_paths() {
    require_response_check();

    // Only etcd sends a `Date` header.
    // The client does not check etcd's responses, so it accepts the unknown field `colour`.
    let from_etcd = format!("{JSON_OK}\r\nDate: Thu, 01 Jan 2026 00:00:00 GMT");
    assert_eq!(validation_error(RANGE_REQUEST, &from_etcd, r#"{"colour":"red"}"#), None);
    assert_eq!(validation_error("GET /undescribed", "418 Teapot", ""), None);
}

#[test]
fn rejects_json_that_contradicts_its_schema() {
    require_response_check();

    for (mistake, request, body) in [
        ("unknown field", RANGE_REQUEST, r#"{"kvs":[{"colour":"red"}]}"#),
        ("int64 as a number", RANGE_REQUEST, r#"{"count":1}"#),
        ("int64 as a word", RANGE_REQUEST, r#"{"count":"many"}"#),
        ("invalid base64", RANGE_REQUEST, r#"{"kvs":[{"key":"a b!"}]}"#),
        ("invalid JSON", RANGE_REQUEST, "{"),
        (
            "two variants",
            "POST /v3/kv/txn",
            r#"{"responses":[{"response_put":{},"response_txn":{}}]}"#,
        ),
        ("unknown enum value", "POST /v3/maintenance/alarm", r#"{"alarms":[{"alarm":"FIRE"}]}"#),
        ("missing field", "GET /devices/hall/lamp", "{}"),
        ("list in a map", "GET /services/web", r#"{"hall":[]}"#),
    ] {
        golden::assert_message(mistake, &validation_error(request, JSON_OK, body).expect(mistake));
    }
}

#[test]
fn rejects_wrong_statuses_headers_errors_and_lines() {
    require_response_check();

    // The second line lacks the required field `rev`.
    let lines = "{\"key\":\"a\",\"rev\":1}\n{\"key\":\"b\"}\n";
    for (mistake, request, head, body) in [
        ("unknown status", RANGE_REQUEST, "418 Teapot", ""),
        ("wrong content type", RANGE_REQUEST, "200 OK\r\nContent-Type: text/html", ""),
        ("error without a code", RANGE_REQUEST, JSON_ERROR, r#"{"message":"no key"}"#),
        // A successful PUT must have an `ETag`.
        ("missing header", "PUT /kv/a/b", "200 OK", ""),
        ("invalid second line", "GET /kv/?prefix", JSON_LINES_OK, lines),
    ] {
        golden::assert_message(mistake, &validation_error(request, head, body).expect(mistake));
    }
}

#[test]
fn checks_every_message_of_a_stream() {
    require_response_check();
    let messages = "{\"result\":{\"created\":true}}\n{\"result\":{\"created\":1}}\n";

    let panic = panic_message_of_client(JSON_OK, messages, |connection| {
        let mut stream = Stream::open(connection, &Request::post("/v3/watch", b"")).unwrap();
        while stream.message().unwrap().is_some() {}
    });

    golden::assert_message("number for a boolean", &panic.unwrap());
}
