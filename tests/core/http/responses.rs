//! The exact bytes that the server sends in response to valid requests.
//!
//! The test handler returns the request body at `/echo`, and does not read the body at `/ignore`.
//! For an unknown path, it returns the method, path, query and `X-Test` header that it received.
//!
//! It has further paths for special cases. `/chunks` streams `one`, an empty chunk, `two` and 5000
//! (hex 1388) bytes. `/empty` returns 204, and `/split` puts line breaks into a header value.
//! `/silent` never starts its response, and `/unfinished` never ends it. `/watch` sends `watching`,
//! waits until the client disconnects, notifies `server.disconnects`, and sends `closed`.
//!
//! `round_trip` sends its bytes on a new connection, shuts down the sending side, and returns
//! everything that the server sends. So it also returns after a keep-alive response.

use std::net::Shutdown;
use std::thread;
use std::time::Duration;

use solder_http::Listener;
use test_support::{assert_contains, golden, wait};

use super::fixture::{GET_IGNORE, HttpFixture, without_cors};

const CHUNKED_HEAD: &str =
    "HTTP/1.1 200 OK\r\nContent-Type: text/plain\r\nTransfer-Encoding: chunked\r\n\r\n";

/// Returns a successful response with this body.
fn ok(body: &str) -> String {
    format!(
        "HTTP/1.1 200 OK\r\nContent-Type: text/plain\r\nContent-Length: {}\r\n\r\n{body}",
        body.len()
    )
}

/// Returns a response that closes the connection.
fn closing(status: &str, body: &str) -> String {
    let length = body.len();
    format!(
        "HTTP/1.1 {status}\r\nContent-Type: text/plain\r\nContent-Length: {length}\r\nConnection: close\r\n\r\n{body}"
    )
}

/// Sends each request on its own connection, and compares everything that the server sends back.
fn assert_responses(cases: &[(&str, String)]) {
    let server = HttpFixture::start();
    for (request, expected) in cases {
        assert_eq!(&without_cors(&server.round_trip(request)), expected, "{request}");
    }
}

#[test]
fn sends_cors_and_content_headers() {
    let server = HttpFixture::start();

    let response =
        server.round_trip(b"GET /a%20b?c=d HTTP/1.1\r\nHost: localhost\r\nx-test: 1\r\n\r\n");

    let body = "GET /a%20b Some(\"c=d\") Some(\"1\")\n";
    let expected = format!(
        "HTTP/1.1 200 OK\r\n\
        Access-Control-Allow-Headers: accept, content-type, authorization\r\n\
        Access-Control-Allow-Methods: POST, GET, OPTIONS, PUT, DELETE\r\n\
        Access-Control-Allow-Origin: *\r\n\
        Content-Type: text/plain\r\n\
        Content-Length: {}\r\n\r\n{body}",
        body.len()
    );
    assert_eq!(response, expected);
}

#[test]
fn sends_chunks_only_to_http_1_1_clients() {
    let long = "x".repeat(5000);
    let chunks = format!("4\r\none\n\r\n4\r\ntwo\n\r\n1388\r\n{long}\r\n0\r\n\r\n");

    assert_responses(&[
        // Chunks are sent one by one.
        ("GET /chunks HTTP/1.1\r\nHost: localhost\r\n\r\n", format!("{CHUNKED_HEAD}{chunks}")),
        // HTTP/1.0 clients get the plain body, up to the end of the connection.
        (
            "GET /chunks HTTP/1.0\r\n\r\n",
            format!(
                "HTTP/1.1 200 OK\r\nContent-Type: text/plain\r\nConnection: close\r\n\r\none\ntwo\n{long}"
            ),
        ),
    ]);
}

#[test]
fn head_and_options_responses_have_no_body() {
    assert_responses(&[
        ("HEAD /chunks HTTP/1.1\r\nHost: localhost\r\n\r\n", CHUNKED_HEAD.into()),
        // HEAD gets the headers of GET, and the next request is read correctly.
        (
            "HEAD /ignore HTTP/1.1\r\nHost: localhost\r\n\r\nGET /ignore HTTP/1.1\r\nHost: localhost\r\n\r\n",
            format!("{}{}", ok("ignored\n").trim_end_matches("ignored\n"), ok("ignored\n")),
        ),
        (
            "OPTIONS /v3/kv/put HTTP/1.1\r\nHost: localhost\r\n\r\n",
            "HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n".into(),
        ),
        (
            "OPTIONS * HTTP/1.1\r\nHost: localhost\r\n\r\n",
            "HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n".into(),
        ),
    ]);
}

#[test]
fn follows_the_connection_header() {
    assert_responses(&[
        // HTTP/1.0 closes the connection by default.
        (
            "GET /ignore HTTP/1.0\r\n\r\nGET /ignore HTTP/1.0\r\n\r\n",
            closing("200 OK", "ignored\n"),
        ),
        (
            "GET /ignore HTTP/1.0\r\nConnection: Keep-Alive\r\n\r\nGET /ignore HTTP/1.0\r\n\r\n",
            ok("ignored\n").replace("\r\n\r\n", "\r\nConnection: keep-alive\r\n\r\n")
                + &closing("200 OK", "ignored\n"),
        ),
        (
            "GET /ignore HTTP/1.1\r\nHost: localhost\r\nConnection: foo, Close\r\n\r\nGET / HTTP/1.1\r\n\r\n",
            closing("200 OK", "ignored\n"),
        ),
    ]);
}

#[test]
fn reads_plain_and_chunked_bodies() {
    assert_responses(&[
        ("POST /echo HTTP/1.1\r\nHost: localhost\r\nContent-Length: 5\r\n\r\nhello", ok("hello")),
        ("POST /echo HTTP/1.1\r\nHost: localhost\r\nContent-Length: 0\r\n\r\n", ok("")),
        ("POST /echo HTTP/1.1\r\nHost: localhost\r\n\r\n", ok("")),
        (
            "POST /echo HTTP/1.1\r\nHost: localhost\r\nTransfer-Encoding: chunked\r\n\r\n\
            3;a=\"b\";c\r\nabc\r\n00A\r\n0123456789\r\n0;last\r\nTrailer: dropped\r\nB:\r\n\r\n\
            GET /ignore HTTP/1.1\r\nHost: localhost\r\n\r\n",
            ok("abc0123456789") + &ok("ignored\n"),
        ),
        (
            "POST /echo HTTP/1.1\r\nHost: localhost\r\ntransfer-encoding: CHUNKED\r\n\r\n0\r\n\r\n",
            ok(""),
        ),
        // There is no `100 Continue` if the body has already arrived.
        (
            "POST /echo HTTP/1.1\r\nHost: localhost\r\nExpect: 100-continue\r\nContent-Length: 2\r\n\r\nab",
            ok("ab"),
        ),
    ]);
}

#[test]
fn skips_a_body_that_the_handler_does_not_read() {
    assert_responses(&[
        (
            "POST /ignore HTTP/1.1\r\nHost: localhost\r\nContent-Length: 2\r\n\r\nabGET /ignore HTTP/1.1\r\nHost: localhost\r\n\r\n",
            ok("ignored\n") + &ok("ignored\n"),
        ),
        (
            "POST /ignore HTTP/1.1\r\nHost: localhost\r\nTransfer-Encoding: chunked\r\n\r\n2\r\nab\r\n0\r\n\r\n\
            GET /ignore HTTP/1.1\r\nHost: localhost\r\n\r\n",
            ok("ignored\n") + &ok("ignored\n"),
        ),
    ]);
}

#[test]
fn passes_the_target_and_headers_to_the_handler() {
    assert_responses(&[
        // The path is not normalized.
        (
            "GET //kv//a/../b HTTP/1.1\r\nHost: localhost\r\n\r\n",
            ok("GET //kv//a/../b None None\n"),
        ),
        (
            "GET http://LocalHost:1/a?b HTTP/1.1\r\nHost: localhost:1\r\n\r\n",
            ok("GET /a Some(\"b\") None\n"),
        ),
        ("GET http://localhost HTTP/1.1\r\nHost: localhost\r\n\r\n", ok("GET / None None\n")),
        (
            "GET http://localhost?q HTTP/1.1\r\nHost: localhost\r\n\r\n",
            ok("GET / Some(\"q\") None\n"),
        ),
        // Some clients send an extra CR LF after a body, so a leading empty line is ignored.
        (
            "\r\nGET /a HTTP/1.1\r\nHost: localhost\r\nX-Test: \t b \r\n\r\n",
            ok("GET /a None Some(\"b\")\n"),
        ),
    ]);
}

#[test]
fn no_content_has_no_length() {
    assert_responses(&[(
        "GET /empty HTTP/1.1\r\nHost: localhost\r\n\r\n",
        "HTTP/1.1 204 No Content\r\nContent-Type: text/plain\r\n\r\n".into(),
    )]);
}

#[test]
fn replaces_line_breaks_in_header_values() {
    assert_responses(&[
        (
            "GET /split HTTP/1.1\r\nHost: localhost\r\n\r\n",
            "HTTP/1.1 301 Moved Permanently\r\nLocation: /  Set-Cookie: a=b    HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n"
                .into(),
        ),
    ]);
}

#[test]
fn a_handler_that_sends_nothing_causes_a_500() {
    let expected =
        "HTTP/1.1 500 Internal Server Error\r\nContent-Length: 0\r\nConnection: close\r\n\r\n";
    assert_responses(&[("GET /silent HTTP/1.1\r\nHost: localhost\r\n\r\n", expected.into())]);
}

#[test]
fn an_unfinished_response_has_no_last_chunk() {
    assert_responses(&[(
        "GET /unfinished HTTP/1.1\r\nHost: localhost\r\n\r\n",
        CHUNKED_HEAD.into(),
    )]);
}

#[test]
fn responds_to_pipelined_requests_in_order() {
    let mut requests = String::new();
    let mut responses = String::new();
    for number in 0..100 {
        requests += &format!("GET /{number} HTTP/1.1\r\nHost: localhost\r\n\r\n");
        responses += &ok(&format!("GET /{number} None None\n"));
    }

    assert_responses(&[(&requests, responses)]);
}

#[test]
fn responses_do_not_depend_on_how_requests_are_split_into_packets() {
    let server = HttpFixture::start();
    // A plain body, a chunked body, and an invalid request that closes the connection.
    let requests = b"POST /echo HTTP/1.1\r\nHost: localhost\r\nContent-Length: 3\r\n\r\nabc\
        POST /echo HTTP/1.1\r\nHost: localhost\r\nTransfer-Encoding: chunked\r\n\r\n2;x\r\nde\r\n1\r\nf\r\n0\r\n\r\n\
        GET / HTTP/1.1\r\nHost: localhost\r\nContent-Length: +1\r\n\r\n";
    let expected = server.round_trip(requests);
    for part in ["abc", "def", "400 Bad Request"] {
        assert_contains(&expected, part);
    }

    for offset in 1..requests.len() {
        let mut client = server.connect_and_send(&requests[..offset]);
        // The pause makes it likely that the server reads the first part alone.
        thread::sleep(Duration::from_micros(300));
        client.write(&requests[offset..]);
        assert_eq!(client.read_to_end(), expected, "split at {offset}");
    }

    let mut client = server.connect();
    for byte in requests {
        client.write(&[*byte]);
    }
    assert_eq!(client.read_to_end(), expected, "byte by byte");
}

#[test]
fn sends_100_continue_once_and_only_for_a_body_that_it_will_read() {
    let server = HttpFixture::start();
    let head = "POST /echo HTTP/1.1\r\nHost: localhost\r\nExpect: 100-Continue\r\n";

    let mut client = server.connect_and_send(format!("{head}Transfer-Encoding: chunked\r\n\r\n"));
    assert_eq!(client.read_until("\r\n\r\n"), "HTTP/1.1 100 Continue\r\n\r\n");
    client.write(b"2\r\nab\r\n");
    client.write(b"0\r\n\r\n");
    assert_eq!(without_cors(&client.read_raw_response()), ok("ab"));

    // Without `100 Continue`, the server cannot know if a body follows, so it closes the
    // connection.
    client.write(format!("{head}Content-Length: 2000000\r\n\r\n").as_bytes());
    let too_large = closing("413 Content Too Large", "the body has more than 1048576 bytes\n");
    assert_eq!(without_cors(&client.read_to_end()), too_large);

    let unread = "POST /ignore HTTP/1.1\r\nHost: localhost\r\nExpect: 100-continue\r\nContent-Length: 2\r\n\r\n";
    assert_eq!(without_cors(&server.round_trip(unread)), closing("200 OK", "ignored\n"));
}

#[test]
fn echoes_large_bodies_on_one_connection() {
    let server = HttpFixture::start();
    let mut client = server.connect();
    let body: String = ('a'..='w').cycle().take(1 << 20).collect();
    let head = "POST /echo HTTP/1.1\r\nHost: localhost\r\n";

    for _ in 0..2 {
        client.write(format!("{head}Content-Length: {}\r\n\r\n{body}", body.len()).as_bytes());
        assert!(without_cors(&client.read_raw_response()) == ok(&body), "with Content-Length");
    }

    for chunk_bytes in [1000, 4096, 100_000] {
        client.write(format!("{head}Transfer-Encoding: chunked\r\n\r\n").as_bytes());
        for chunk in body.as_bytes().chunks(chunk_bytes) {
            client.write(format!("{:x}\r\n", chunk.len()).as_bytes());
            client.write(chunk);
            client.write(b"\r\n");
        }
        client.write(b"0\r\n\r\n");
        assert!(without_cors(&client.read_raw_response()) == ok(&body), "chunks of {chunk_bytes}");
    }
}

#[test]
fn a_streaming_handler_notices_a_disconnect_but_not_a_pipelined_request() {
    let server = HttpFixture::start();
    let watch = b"GET /watch HTTP/1.1\r\nHost: localhost\r\n\r\n";
    let mut client = server.connect_and_send([watch, GET_IGNORE].concat());
    client.read_until("watching\n\r\n");
    assert!(server.disconnects.recv_timeout(Duration::from_millis(50)).is_err());

    client.socket().shutdown(Shutdown::Write).unwrap();

    server.disconnects.recv_timeout(wait::TIMEOUT).unwrap();
    assert_eq!(client.read_to_end(), "7\r\nclosed\n\r\n0\r\n\r\n");
}

#[test]
fn bind_errors_explain_the_cause() {
    let requires_tls = false;
    let bind_error = |address| Listener::bind(address, requires_tls).err().unwrap().to_string();

    let listener = Listener::bind(([127, 0, 0, 1], 0).into(), requires_tls).unwrap();
    let address = listener.address().tcp().unwrap();
    golden::assert_message(
        "port in use",
        &bind_error(address).replace(&address.to_string(), "<address>"),
    );

    // This address is reserved for documentation, so no machine has it.
    golden::assert_message("foreign address", &bind_error(([192, 0, 2, 1], 0).into()));
}
