//! The server rejects requests that a proxy could parse differently, to prevent request smuggling.
//!
//! Each test sends a valid request right after the malformed one. The server must close the
//! connection without serving it. The cases are grouped by defect, and the golden file has the
//! error message for each defect.
//!
//! `HttpFixture` runs the HTTP server with a test handler in place of Solder's API. The path
//! `/echo` reads the request's body, and `/ignore` responds without reading it.

use test_support::{assert_contains, golden};

use super::fixture::{HttpFixture, assert_served, body_of};

/// Header lines to add to a valid request, by defect. `\n` stands for CR LF.
const MALFORMED_HEADERS: &[(&str, &[&str])] = &[
    (
        "length and encoding",
        &[
            "Content-Length: 5\nTransfer-Encoding: chunked",
            "Transfer-Encoding: chunked\nContent-Length: 5",
        ],
    ),
    (
        "duplicate length",
        &["Content-Length: 5\nContent-Length: 5", "Content-Length: 5\ncontent-length: 6"],
    ),
    (
        "invalid length",
        &[
            "Content-Length: 5, 5",
            "Content-Length: +5",
            "Content-Length: -5",
            "Content-Length: 0x5",
            "Content-Length: 5 5",
            "Content-Length: 5_0",
            "Content-Length: 1e1",
            "Content-Length: 5.0",
            "Content-Length: \u{b2}",
            "Content-Length:",
            "Content-Length: 18446744073709551616",
            "Content-Length: 99999999999999999999999999",
        ],
    ),
    (
        "invalid header value",
        &[
            "Content-Length: \u{b}5",
            "Transfer-Encoding:\u{b}chunked",
            "X: \0",
            "X: a\u{7f}",
            "X: a\rb",
            "X: a\rContent-Length: 5",
            "X: a\r\r",
        ],
    ),
    (
        "invalid header name",
        &[
            "Content-Length:\n 5",
            "Transfer-Encoding:\n\tchunked",
            "Transfer-Encoding : chunked",
            "Transfer-Encoding\t: chunked",
            " Transfer-Encoding: chunked",
            "X: y\n Transfer-Encoding: chunked",
            "X: y\n\tfolded",
            "X",
            ": x",
            "X\0: y",
            "\u{e4}: b",
        ],
    ),
    (
        "unsupported encoding",
        &[
            "Transfer-Encoding: gzip",
            "Transfer-Encoding: gzip, chunked",
            "Transfer-Encoding: chunked, identity",
            "Transfer-Encoding: identity",
            "Transfer-Encoding: identity, chunked",
            "Transfer-Encoding: chunked,",
            "Transfer-Encoding: ,chunked",
            "Transfer-Encoding: xchunked",
            "Transfer-Encoding: chunked;q=1",
            "Transfer-Encoding: \"chunked\"",
            "Transfer-Encoding: chunked\nTransfer-Encoding: chunked",
            "Transfer-Encoding: chunked\nTransfer-Encoding: x",
            "Transfer-Encoding: x\nTransfer-Encoding: chunked",
            "Transfer-Encoding:",
        ],
    ),
    ("duplicate host", &["Host: localhost", "Host: other"]),
    ("duplicate origin", &["Origin: http://a\nOrigin: http://a"]),
];

/// Complete requests, by defect.
const MALFORMED_REQUESTS: &[(&str, &[&str])] = &[
    ("missing host", &["GET / HTTP/1.1\r\n\r\n"]),
    (
        "invalid host",
        &[
            "GET / HTTP/1.1\r\nHost: a b\r\n\r\n",
            "GET / HTTP/1.1\r\nHost: a@b\r\n\r\n",
            "GET / HTTP/1.1\r\nHost: a,b\r\n\r\n",
            "GET / HTTP/1.1\r\nHost: a/b\r\n\r\n",
        ],
    ),
    ("chunked HTTP/1.0", &["GET / HTTP/1.0\r\nTransfer-Encoding: chunked\r\n\r\n"]),
    (
        "invalid line ending",
        &[
            "GET / HTTP/1.1\nHost: localhost\n\n",
            "GET / HTTP/1.1\r\nHost: localhost\r\nX: y\n\r\n",
            "GET / HTTP/1.1\r\nHost: localhost\r\n\n",
            "\nGET / HTTP/1.1\r\nHost: localhost\r\n\r\n",
            "GET / HTTP/1.1\rHost: localhost\r\n\r\n",
            "GET / HTTP/1.1\r\nHost: localhost\r\n\rX",
        ],
    ),
    (
        "invalid request line",
        &[
            "GET  / HTTP/1.1\r\nHost: localhost\r\n\r\n",
            "GET\t/ HTTP/1.1\r\nHost: localhost\r\n\r\n",
            " GET / HTTP/1.1\r\nHost: localhost\r\n\r\n",
            "G\0T / HTTP/1.1\r\nHost: localhost\r\n\r\n",
            "GET /\0 HTTP/1.1\r\nHost: localhost\r\n\r\n",
            "GET /\r HTTP/1.1\r\nHost: localhost\r\n\r\n",
            "GET /\r\nHost: localhost\r\n\r\n",
            // The start of a TLS handshake.
            "\u{16}\u{3}\u{1}\u{2}",
        ],
    ),
    (
        "unsupported version",
        &[
            "GET /a b HTTP/1.1\r\nHost: localhost\r\n\r\n",
            "GET / HTTP/3.0\r\nHost: localhost\r\n\r\n",
            "GET / HTTP/1.2\r\nHost: localhost\r\n\r\n",
            "GET / http/1.1\r\nHost: localhost\r\n\r\n",
        ],
    ),
    (
        "invalid target",
        &[
            "GET a HTTP/1.1\r\nHost: localhost\r\n\r\n",
            "GET * HTTP/1.1\r\nHost: localhost\r\n\r\n",
            "CONNECT localhost:1 HTTP/1.1\r\nHost: localhost\r\n\r\n",
            "GET ftp://localhost/ HTTP/1.1\r\nHost: localhost\r\n\r\n",
        ],
    ),
    (
        "host mismatch",
        &[
            "GET http://other/ HTTP/1.1\r\nHost: localhost\r\n\r\n",
            "GET http:///a HTTP/1.1\r\nHost: localhost\r\n\r\n",
        ],
    ),
    ("unsupported expectation", &["GET / HTTP/1.1\r\nHost: localhost\r\nExpect: 200-ok\r\n\r\n"]),
];

const MALFORMED_CHUNKED_BODIES: &[&str] = &[
    "\r\n",
    "g\r\n",
    "+1\r\na\r\n0\r\n\r\n",
    "-1\r\n",
    "0x1\r\na\r\n0\r\n\r\n",
    " 1\r\na\r\n0\r\n\r\n",
    "1 \r\na\r\n0\r\n\r\n",
    "1\na\r\n0\r\n\r\n",
    "1\r\na\n0\r\n\r\n",
    "1\r\nab\r\n0\r\n\r\n",
    "1\r\na0\r\n\r\n",
    "1\r\na\r\r\n0\r\n\r\n",
    "1;\n\r\na\r\n0\r\n\r\n",
    "1;\0\r\na\r\n0\r\n\r\n",
    "1;a\rb\r\na\r\n0\r\n\r\n",
    ";\r\na\r\n0\r\n\r\n",
    "0\r\n\n",
    "0\r\n a: b\r\n\r\n",
    "0\r\na: b\n\r\n",
    "0\r\n: b\r\n\r\n",
    // Two sizes that overflow a `u64`, and a small size with too many digits.
    "10000000000000000\r\na",
    "ffffffffffffffff1\r\na",
    "0000000000000001\r\na\r\n0\r\n\r\n",
];

/// Sends `request` followed by a second request, which must not be served. Returns the response.
fn send_with_smuggled_request(server: &HttpFixture, request: &str) -> String {
    let mut client = server.connect_and_send(request);
    client.write(b"GET /smuggled HTTP/1.1\r\nHost: localhost\r\n\r\n");

    // The test handler would echo the path.
    let response = client.read_to_end();
    assert!(!response.contains("smuggled"), "{request:?}: {response}");
    response
}

fn assert_rejected(server: &HttpFixture, request: &str, defect: &str) {
    println!("request: {request:.200?}");
    let response = send_with_smuggled_request(server, request);

    let status = response.split(' ').nth(1);
    assert!(matches!(status, Some("400" | "417" | "505")), "{response}");
    assert_contains(&response, "\r\nConnection: close\r\n");
    golden::assert_message(defect, body_of(&response));
}

#[test]
fn rejects_malformed_headers() {
    let server = HttpFixture::start();

    for (defect, cases) in MALFORMED_HEADERS {
        for lines in *cases {
            let lines = lines.replace('\n', "\r\n");
            let after_host = format!("Host: localhost\r\n{lines}");
            let before_host = format!("{lines}\r\nHost: localhost");
            for headers in [after_host, before_host] {
                // The body is valid in both framings: it has five bytes, and it is an empty chunked
                // body.
                let request = format!("POST /echo HTTP/1.1\r\n{headers}\r\n\r\n0\r\n\r\n");
                assert_rejected(&server, &request, defect);
            }
        }
    }
}

#[test]
fn rejects_malformed_requests() {
    let server = HttpFixture::start();

    for (defect, requests) in MALFORMED_REQUESTS {
        for request in *requests {
            assert_rejected(&server, request, defect);
        }
    }
}

#[test]
fn rejects_malformed_chunked_bodies() {
    let server = HttpFixture::start();
    let long_extension = format!("1;{}\r\na\r\n0\r\n\r\n", "x".repeat(20_000));
    let many_trailers = format!("0\r\n{}\r\n", "a: b\r\n".repeat(5000));
    let bodies = [MALFORMED_CHUNKED_BODIES, &[&long_extension, &many_trailers]].concat();

    for body in bodies {
        let request = format!(
            "POST /echo HTTP/1.1\r\nHost: localhost\r\nTransfer-Encoding: chunked\r\n\r\n{body}"
        );
        assert_rejected(&server, &request, "invalid chunk");

        // A handler that does not read the body responds normally, but the connection still closes.
        let request = request.replace("/echo", "/ignore");
        assert_served(&send_with_smuggled_request(&server, &request));
    }
}

#[test]
fn does_not_serve_an_http1_request_after_the_http2_preface() {
    let server = HttpFixture::start();

    send_with_smuggled_request(&server, "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n");
}
