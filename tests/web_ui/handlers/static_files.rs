//! The web UI's HTML and scripts, and the security headers that come with them.
//!
//! `ApiFixture` runs a server in the test's process. It serves the HTML at `/` to clients that
//! accept HTML, and the other files below `/page/`. The HTML and the scripts arrive compressed with
//! gzip.

use std::collections::BTreeSet;
use std::io::Read as _;

use flate2::read::GzDecoder;
use test_support::assert_contains;
use test_support::http::Response;

use super::ACCEPT_HTML;
use crate::api::handlers::fixture::ApiFixture;

fn gunzip(response: &Response) -> String {
    assert_eq!(response.header("content-encoding"), Some("gzip"));
    let mut text = String::new();
    GzDecoder::new(&*response.body).read_to_string(&mut text).unwrap();
    text
}

#[test]
fn clients_that_do_not_accept_html_get_the_404_of_etcd() {
    let server = ApiFixture::start();

    for header in ["Accept: */*", "Accept: application/json", "X-None: 1"] {
        let response = server.send("GET", "/", &[header], "");
        assert_eq!(response.status, 404, "{header}");
        assert_eq!(response.text(), "404 page not found\n");
    }
}

#[test]
fn serves_html_with_a_strict_content_security_policy() {
    let server = ApiFixture::start();

    let page = server.send("GET", "/", &[ACCEPT_HTML], "");

    assert_eq!(page.status, 200);
    assert_eq!(page.header("content-type"), Some("text/html; charset=utf-8"));
    let policy = page.header("content-security-policy").unwrap();
    for rule in
        ["default-src 'none'", "script-src 'self'", "frame-ancestors 'none'", "base-uri 'none'"]
    {
        assert_contains(policy, rule);
    }
    assert!(!policy.contains("unsafe"), "{policy}");
}

#[test]
fn serves_every_file_that_the_html_references() {
    let server = ApiFixture::start();
    let html = gunzip(&server.send("GET", "/", &[ACCEPT_HTML], ""));
    let paths: Vec<&str> = html.split('"').filter(|text| text.starts_with("/page/")).collect();
    assert!(paths.len() > 3, "{html}");

    for path in paths {
        let response = server.get(path);
        assert_eq!(response.status, 200, "{path}");
        assert_eq!(response.header("x-content-type-options"), Some("nosniff"), "{path}");

        let if_none_match = format!("If-None-Match: {}", response.header("etag").unwrap());
        assert_eq!(server.send("GET", path, &[&if_none_match], "").status, 304, "{path}");
    }
    assert_eq!(server.get("/page/nothing").status, 404);
}

#[test]
fn serves_every_module_that_a_script_imports() {
    let server = ApiFixture::start();
    let mut pending = vec!["main.js".to_owned()];
    let mut loaded = BTreeSet::new();

    while let Some(name) = pending.pop() {
        if !loaded.insert(name.clone()) {
            continue;
        }

        let response = server.get(&format!("/page/{name}"));
        assert_eq!(response.status, 200, "{name}");
        assert_eq!(response.header("content-type"), Some("text/javascript; charset=utf-8"));

        let script = gunzip(&response);
        let imports = script.split('"').filter_map(|literal| literal.strip_prefix("./"));
        pending.extend(imports.map(str::to_owned));
    }

    assert!(loaded.contains("plot.js"), "an indirect import is missing from {loaded:?}");
}

#[test]
fn browsers_cannot_execute_stored_values() {
    let server = ApiFixture::start();
    server.send_ok("PUT", "/kv/a", "<script>alert(1)</script>");

    for path in ["/kv/a", "/kv/?prefix"] {
        let response = server.send("GET", path, &[ACCEPT_HTML], "");
        assert_eq!(response.header("content-security-policy"), Some("sandbox"), "{path}");
        assert_eq!(response.header("x-content-type-options"), Some("nosniff"), "{path}");
        assert_ne!(response.header("content-type"), Some("text/html"), "{path}");
    }
}
