//! Generates `docs/openapi.json`, and checks that it is current and complete.
//!
//! `document` assembles the description from `calls` (the `/v3/` API) and `rest` (other routes).
//! The tests' HTTP client checks every response against the published file.

mod builders;
mod calls;
mod completeness;
mod document;
mod errors;
mod pretty;
mod response_check;
mod rest;

use test_support::golden;

#[test]
fn the_published_description_is_current() {
    let text = pretty::format(&document::DOCUMENT) + "\n";

    let advice = "Run `UPDATE_GOLDENFILES=1 cargo test --test integration api::openapi`.";
    golden::assert_file("docs/openapi.json", &text, advice);
}
