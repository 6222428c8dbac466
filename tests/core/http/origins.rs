//! Checks of the `Host` and `Origin` headers. They keep a foreign web page from reaching the board
//! through a browser, by DNS rebinding or by a cross-origin request.
//!
//! `HttpFixture` runs the HTTP server with a test handler, and `assert_served` checks that a
//! request has reached that handler. The server recognizes a browser by its `User-Agent`.

use solder_http::Options;
use test_support::assert_contains;

use super::fixture::{HttpFixture, assert_served, assert_status};

const ALLOWED_ORIGIN: &str = "http://friend:8080";

const CURL: &str = "User-Agent: curl/8";
const BROWSER: &str = "User-Agent: Mozilla/5.0 (X11; Linux x86_64) Gecko/20100101";

fn server_with_cors() -> HttpFixture {
    HttpFixture::with_options(Options { cors: vec![ALLOWED_ORIGIN.into()], ..Options::default() })
}

fn send(server: &HttpFixture, method: &str, headers: &[&str]) -> String {
    server.round_trip(format!("{method} /ignore HTTP/1.1\r\n{}\r\n\r\n", headers.join("\r\n")))
}

#[test]
fn rejects_unknown_host_names() {
    let server = server_with_cors();

    let response = send(&server, "GET", &["Host: evil.example:2379"]);

    assert_status(&response, "403 Forbidden");
    assert_contains(&response, "\"evil.example\"");
    assert_contains(&response, "--host-whitelist");
}

#[test]
fn accepts_the_boards_own_names_and_addresses() {
    let server = HttpFixture::start();
    let hostname = rustix::system::uname().nodename().to_string_lossy().into_owned();
    let absolute_hostname = format!("{hostname}.");

    // The test handler declares the names `kitchen` and `board.example`.
    let hosts = [
        "kitchen",
        "Kitchen.local.:2379",
        "board.example",
        "127.0.0.1",
        &hostname,
        &absolute_hostname,
    ];
    for host in hosts {
        for user_agent in [CURL, BROWSER] {
            assert_served(&send(&server, "GET", &[&format!("Host: {host}"), user_agent]));
        }
    }
}

#[test]
fn rejects_a_foreign_ip_address_only_from_browsers() {
    let server = HttpFixture::start();
    // This address is reserved for documentation, so no board has it.
    let host = "Host: 192.0.2.1";

    assert_served(&send(&server, "GET", &[host, CURL]));

    let response = send(&server, "GET", &[host, "User-Agent: Mozilla/5.0"]);
    assert_status(&response, "403 Forbidden");
    assert_contains(&response, "\"192.0.2.1\"");
}

#[test]
fn accepts_only_its_own_and_configured_origins() {
    let server = server_with_cors();

    let foreign = ["Host: localhost", "Origin: http://evil.example"];
    let response = send(&server, "GET", &foreign);
    assert_status(&response, "403 Forbidden");
    assert_contains(&response, "--cors");
    assert_status(&send(&server, "OPTIONS", &foreign), "403 Forbidden");

    assert_served(&send(
        &server,
        "GET",
        &["Host: localhost", &format!("Origin: {ALLOWED_ORIGIN}")],
    ));
    assert_served(&send(&server, "GET", &["Host: localhost:1", "Origin: http://localhost:1"]));
}

/// A web page needs these headers to send back an ETag that it has read.
#[test]
fn preflight_allows_the_headers_of_conditional_requests() {
    let server = server_with_cors();
    let preflight = [
        "Host: localhost",
        &format!("Origin: {ALLOWED_ORIGIN}"),
        "Access-Control-Request-Method: PUT",
        "Access-Control-Request-Headers: if-match",
    ];

    let response = send(&server, "OPTIONS", &preflight);

    assert_status(&response, "200 OK");
    let allowed: Vec<&str> = response
        .lines()
        .filter_map(|line| line.strip_prefix("Access-Control-Allow-Headers: "))
        .flat_map(|names| names.split(", "))
        .collect();
    for name in ["if-match", "if-none-match", "content-type"] {
        assert!(allowed.contains(&name), "{name} is not in {allowed:?}");
    }
}
