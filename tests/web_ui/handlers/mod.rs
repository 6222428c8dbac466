//! The web UI, tested without a browser.

mod keys;
mod login;
mod static_files;

use serde_json::Value;

/// The header that a browser sends when it loads a page.
const ACCEPT_HTML: &str = "Accept: text/html,application/xhtml+xml,*/*;q=0.8";

/// Encodes a key for the routes below `/page/`.
fn hex(key: &str) -> String {
    key.bytes().map(|byte| format!("{byte:02x}")).collect()
}

/// Returns the header with the CSRF token from the `hello` event in `events`.
/// `events` is text from `/page/events`, the UI's stream of server-sent events. Each request that
/// changes data must have this header.
fn csrf_header_from(events: &str) -> String {
    let (_, data) = events.split_once("event: hello\ndata: ").expect(events);
    let hello: Value = serde_json::from_str(data.lines().next().unwrap()).unwrap();
    format!("Solder-Token: {}", hello["token"].as_str().unwrap())
}
