//! Generates `docs/openapi.json`, and checks that it is current and complete.
//!
//! `document` assembles the description from `calls` (the `/v3/` API) and `rest` (other routes).
//! The tests' HTTP client checks every response against the published file.

mod builders;
mod calls;
mod completeness;
mod document;
mod errors;
mod generators;
mod pretty;
mod response_check;
mod rest;

use std::fs;

use test_support::http::Connection;
use test_support::{Server, golden, repo_path, require};

#[test]
fn the_published_description_is_current() {
    let text = pretty::format(&document::DOCUMENT) + "\n";

    let advice = "Run `UPDATE_GOLDENFILES=1 cargo test --test integration project::openapi`.";
    golden::assert_file("docs/openapi.json", &text, advice);
}

#[test]
fn a_board_serves_the_published_description() {
    require::solder();
    let server = Server::new().started();
    let published = fs::read_to_string(repo_path("docs/openapi.json")).unwrap();

    let mut connection = Connection::open(server.address()).unwrap();
    let response = connection.send("GET", "/openapi.json", &[], b"");

    assert_eq!(response.status, 200);
    assert_eq!(response.header("content-type"), Some("application/json"));
    assert!(response.text() == published, "the binary has another version of docs/openapi.json");
}
